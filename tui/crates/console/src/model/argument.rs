//! Turns what is typed for a task's declared argument into JSON.

/// How the text of an argument's box is read. Workers declare types in their own language.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ArgumentType {
    Text,
    Date,
    WholeNumber,
    Number,
    Boolean,
    /// Any other type, or none. The operator then writes the JSON.
    Json,
}

impl ArgumentType {
    pub(crate) fn of(declared: &str) -> ArgumentType {
        let wrapped = |start, end| declared.strip_prefix(start)?.strip_suffix(end);
        let name = declared.strip_suffix(" | None").or(wrapped("Optional[", "]")).or(wrapped("Option<", ">"));
        match name.unwrap_or(declared) {
            "str" | "String" | "string" => ArgumentType::Text,
            "datetime" | "datetime.datetime" | "UUID" | "uuid.UUID" | "Decimal" | "decimal.Decimal" => {
                ArgumentType::Text
            }
            name if name.trim_start_matches("typing.").starts_with("Literal['") => ArgumentType::Text,
            "date" | "datetime.date" => ArgumentType::Date,
            "int" | "i8" | "i16" | "i32" | "i64" | "u8" | "u16" | "u32" | "u64" | "usize" => ArgumentType::WholeNumber,
            "float" | "f32" | "f64" => ArgumentType::Number,
            "bool" => ArgumentType::Boolean,
            _ => ArgumentType::Json,
        }
    }

    /// Says what the box takes.
    pub(crate) fn hint(self, declared: &str) -> String {
        match self {
            ArgumentType::Text => format!("text ({declared})"),
            ArgumentType::Date => "a date, such as 2027-01-31".into(),
            ArgumentType::WholeNumber => "a whole number".into(),
            ArgumentType::Number => "a number".into(),
            ArgumentType::Boolean => "true or false".into(),
            ArgumentType::Json if declared.is_empty() => "JSON, such as \"text\" or 12".into(),
            ArgumentType::Json => format!("JSON for {declared}"),
        }
    }

    /// Returns the JSON for a text, or `None` if the text does not fit. Numbers keep all their digits.
    pub(crate) fn to_json(self, text: &str) -> Option<String> {
        let quoted = || serde_json::Value::from(text).to_string();
        let parsed = serde_json::from_str::<serde_json::Value>(text).ok();
        let fits = match self {
            ArgumentType::Text => return Some(quoted()),
            ArgumentType::Date => return raftdeck_text::is_day(text).then(quoted),
            ArgumentType::WholeNumber => parsed?.is_number() && !text.contains(['.', 'e', 'E']),
            ArgumentType::Number => parsed?.is_number(),
            ArgumentType::Boolean => parsed?.is_boolean(),
            ArgumentType::Json => parsed.is_some(),
        };
        fits.then(|| text.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_declared_type_decides_what_a_text_means() {
        for (declared, text, expected) in [
            ("str", "12", Some(r#""12""#)),
            ("str | None", r#"a "b""#, Some(r#""a \"b\"""#)),
            ("int", "123456789012345678901234567890", Some("123456789012345678901234567890")),
            ("Optional[int]", "-3", Some("-3")),
            ("u64", "79.90", None),
            ("int", "1e3", None),
            ("float", "79.90", Some("79.90")),
            ("float", "NaN", None),
            ("bool", "yes", None),
            ("Literal['a', 'b']", "b", Some(r#""b""#)),
            ("datetime.date", "2027-01-31", Some(r#""2027-01-31""#)),
            ("date", "2027-02-30", None),
            ("list[int]", "[1, 2]", Some("[1, 2]")),
            ("", "hello", None),
            ("", r#"1, "other": 2"#, None),
        ] {
            assert_eq!(ArgumentType::of(declared).to_json(text).as_deref(), expected, "{declared}: {text}");
        }
    }
}
