//! Fuzzy matching of typed letters against a name. The letters must appear in order, and score higher when they are
//! adjacent or start a word.
//!
//! We do not use the crate that editors use for this: the project does not accept its licence, and it is built for a
//! million paths, whereas we have about fifty names.

const LETTER_SCORE: i32 = 1;
const WORD_START_BONUS: i32 = 4;
const ADJACENT_BONUS: i32 = 5;

/// Returns a score that is higher for a better match, or `None` if the name lacks the typed letters in this order.
pub(crate) fn score(typed: &str, name: &str) -> Option<i32> {
    let name: Vec<char> = name.to_lowercase().chars().collect();
    // `from` is where the search continues in the name, and `previous` is where the previous letter matched.
    let mut total = 0;
    let mut from = 0;
    let mut previous = None;
    for c in typed.to_lowercase().chars().filter(|c| !c.is_whitespace()) {
        let starts_word = |index: usize| index == 0 || !name[index - 1].is_alphanumeric();
        // Prefer a match right after the previous letter, then one at the start of a word, then the first one.
        let occurrences = || (from..name.len()).filter(|index| name[*index] == c);
        let index = occurrences()
            .find(|index| previous == index.checked_sub(1) && *index > 0)
            .or_else(|| occurrences().find(|index| starts_word(*index)));
        let index = index.or_else(|| occurrences().next())?;
        total += LETTER_SCORE;
        if starts_word(index) {
            total += WORD_START_BONUS;
        }
        if previous.is_some() && previous == index.checked_sub(1) {
            total += ADJACENT_BONUS;
        }
        from = index + 1;
        previous = Some(index);
    }
    // Subtract the length so that a shorter name wins among similar matches. The factor keeps that penalty small.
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
