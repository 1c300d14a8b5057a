//! Fuzzy matching: how well typed letters fit a name. The letters must be in order; they score more at the start of words and
//! next to each other.
//!
//! The crate that editors use for this has a licence that this project does not accept, and it is made for a million paths;
//! here are about fifty names.

/// Returns the score, higher for a better match; none if the name does not have all letters in this order.
pub(crate) fn score(typed: &str, name: &str) -> Option<i32> {
    let name: Vec<char> = name.to_lowercase().chars().collect();
    let (mut total, mut from, mut before) = (0, 0, None);
    for c in typed.to_lowercase().chars().filter(|c| !c.is_whitespace()) {
        let starts = |at: usize| at == 0 || !name[at - 1].is_alphanumeric();
        // Prefer the place next to the last letter, then the start of a word, then the first place.
        let places = || (from..name.len()).filter(|at| name[*at] == c);
        let at = places().find(|at| before == at.checked_sub(1) && *at > 0).or_else(|| places().find(|at| starts(*at)));
        let at = at.or_else(|| places().next())?;
        total += 1;
        if starts(at) {
            total += 4;
        }
        if before.is_some() && before == at.checked_sub(1) {
            total += 5;
        }
        (from, before) = (at + 1, Some(at));
    }
    Some(total * 16 - i32::try_from(name.len().min(256)).unwrap_or(256))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn starts_of_words_and_adjacent_letters_score_higher() {
        assert_eq!(score("xyz", "kill"), None);
        assert_eq!(score("lk", "kill"), None, "the letters must be in order");
        assert!(score("ki", "kill") > score("ki", "k in it"));
        assert!(score("eb", "event-back") > score("eb", "rebuild"));
        assert!(score("el", "election") > score("el", "cancel"));
        assert!(score("HEAL", "heal") > score("heal", "heal all faults"), "a shorter name scores higher");
        assert!(score("", "anything").is_some());
    }
}
