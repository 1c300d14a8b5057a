//! Accepts integers that are written with a fraction or exponent, such as `1500.0`. JSON Schema treats these as
//! integers but serde does not, so we rewrite them.

use std::{fmt, ops::Range};

use serde::de::{Deserializer as _, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

/// These fields are stored byte for byte, so we must not rewrite them.
const VERBATIM: [&str; 3] = ["payload", "result", "value"];

/// No request has numbers that are nested deeper than this.
const DEPTH_MAX: usize = 5;

/// The largest value up to which a float represents every integer exactly.
const EXACT_MAX: f64 = 9_007_199_254_740_991.0;

/// Rewrites such numbers as plain integers. Returns `None` if the body has none, or is not JSON.
pub(crate) fn rewrite_as_integers(body: &[u8]) -> Option<String> {
    let body = str::from_utf8(body).ok()?;
    let mut rewriter = Rewriter { body, copied: 0, depth: 0, output: String::new() };
    rewriter.visit(serde_json::from_str(body).ok()?);
    (rewriter.copied > 0).then(|| rewriter.output + &body[rewriter.copied..])
}

/// Walks a JSON body and copies it to `output`, rewriting numbers on the way.
struct Rewriter<'a> {
    body: &'a str,
    /// How many bytes of the body have been copied or rewritten into `output`.
    copied: usize,
    depth: usize,
    output: String,
}

impl<'a> Rewriter<'a> {
    /// Descends into an object or a list, or rewrites a whole number that has a fraction or an exponent.
    fn visit(&mut self, value: &'a RawValue) {
        let text = value.get();
        if text.starts_with(['{', '[']) && self.depth < DEPTH_MAX {
            self.depth += 1;
            // Ignore errors. The actual request parser will report them.
            let _ = value.deserialize_any(&mut *self);
            self.depth -= 1;
        } else if let Ok(number) = text.parse::<f64>()
            && text.contains(['.', 'e', 'E'])
            && number.fract() == 0.0
            && number.abs() <= EXACT_MAX
        {
            // Copy the text since the last rewritten number, and then the number as a plain integer.
            let Range { start, end } = self.range_in_body(text);
            self.output += &self.body[self.copied..start];
            self.output += &(number as i64).to_string();
            self.copied = end;
        }
    }

    /// Returns the position of a raw value, which is always a slice of the body.
    fn range_in_body(&self, part: &str) -> Range<usize> {
        let start = part.as_ptr().addr() - self.body.as_ptr().addr();
        start..start + part.len()
    }
}

impl<'a> Visitor<'a> for &mut Rewriter<'a> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or a list")
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut list: A) -> Result<(), A::Error> {
        while let Some(value) = list.next_element()? {
            self.visit(value);
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'a>>(self, mut object: A) -> Result<(), A::Error> {
        while let Some((name, value)) = object.next_entry::<String, &RawValue>()? {
            if !VERBATIM.contains(&name.as_str()) {
                self.visit(value);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::rewrite_as_integers;

    #[test]
    fn a_fraction_and_an_inexact_number_stay() {
        assert_eq!(rewrite_as_integers(br#"{"a": 1.5, "b": 1e300, "c": "1.0", "d": 7}"#), None);
    }

    proptest! {
        #[test]
        fn only_numbers_outside_of_payloads_change(number in 0..1_u64 << 53, ending in r"\.0{1,3}|[eE]\+?0", space in "[ \n]{0,2}") {
            let body = |own: &str| format!(r#"{space}{{"jobs":[{{"é":{space}{own}{space},"payload":[{number}{ending}],"after":[{{"job":{own}}}]}}]}}"#);
            prop_assert_eq!(rewrite_as_integers(body(&format!("{number}{ending}")).as_bytes()), Some(body(&number.to_string())));
        }
    }
}
