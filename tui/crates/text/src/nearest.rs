//! Suggests the name that the user probably meant, when the given name matches nothing.

/// Longer names are not compared, because the work grows with the square of their length.
const NAME_CHARS_MAX: usize = 256;

const CHARS_PER_TYPO: usize = 3;

/// Returns a warning unless `name` is known. `kind` is a noun such as "queue".
pub fn unknown_name(kind: &str, name: &str, known: impl IntoIterator<Item = impl AsRef<str>>) -> Option<String> {
    match nearest(name, known) {
        Some(nearest) if nearest == name => None,
        Some(nearest) => Some(format!("no {kind} is named {name:?}; did you mean {nearest:?}?")),
        None => Some(format!("no {kind} is named {name:?}")),
    }
}

/// Returns the known name closest to `name`, if typos can explain the difference. The comparison ignores case.
pub fn nearest(name: &str, known: impl IntoIterator<Item = impl AsRef<str>>) -> Option<String> {
    let wanted = name.to_lowercase();
    let length = wanted.chars().count();
    let typos_max = length.div_ceil(CHARS_PER_TYPO);
    let mut best: Option<(usize, String)> = None;
    for candidate in known {
        let candidate = candidate.as_ref();
        if candidate == name {
            return Some(name.to_owned());
        }
        let lowercase = candidate.to_lowercase();
        if length > NAME_CHARS_MAX || lowercase.chars().count().abs_diff(length) > typos_max {
            continue;
        }
        let typos = strsim::osa_distance(&wanted, &lowercase);
        if typos <= typos_max && best.as_ref().is_none_or(|(fewest, _)| typos < *fewest) {
            best = Some((typos, candidate.to_owned()));
        }
    }
    best.map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typo_leads_to_the_nearest_name_and_another_word_to_none() {
        let known = ["mail", "email", "Alice", "alice", "ann"];
        for (typed, meant) in [("emial", "email"), ("mial", "mail"), ("ANN", "ann"), ("anne", "ann")] {
            assert_eq!(nearest(typed, known).as_deref(), Some(meant));
        }
        assert_eq!(nearest("", known), None);
        assert_eq!(unknown_name("user", "alice", known), None);
        assert_eq!(unknown_name("queue", "video", known).unwrap(), r#"no queue is named "video""#);
        assert_eq!(unknown_name("user", "an", known).unwrap(), r#"no user is named "an"; did you mean "ann"?"#);
    }
}
