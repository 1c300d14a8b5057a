//! Sentences and key hints, with their important words highlighted.

use raftdeck_text::tone::Tone;

use super::canvas::{Line, Span};
use crate::style::theme::Skin;

/// Styles a sentence, colouring each mention of a Raft term (such as `term 7`) by that term. A warning or an error
/// keeps one colour throughout.
pub(in crate::views) fn sentence(skin: &Skin, tone: Tone, text: &str) -> Line<'static> {
    // The prefix `YOU` marks an event that this console's user caused.
    if let Some(action) = text.strip_prefix("YOU ") {
        return Line::from(vec![skin.span(Tone::You, "You "), Span::raw(action.to_owned())]);
    }
    let mut line = Line::default();
    let mut rest = text;
    while !matches!(tone, Tone::Warn | Tone::Bad)
        && let Some((start, end, term)) = find_term(rest)
    {
        line.push_span(skin.span(tone, rest[..start].to_owned()));
        line.push_span(skin.span(Tone::Term(term), rest[start..end].to_owned()));
        rest = &rest[end..];
    }
    line.push_span(skin.span(tone, rest.to_owned()));
    line
}

/// Finds the first `term 7`. Returns where it begins and ends, and its number.
fn find_term(text: &str) -> Option<(usize, usize, u64)> {
    let mut found = text.match_indices("term ").filter_map(|(start, word)| {
        let number = &text[start + word.len()..];
        let digits = number.find(|character: char| !character.is_alphanumeric()).unwrap_or(number.len());
        Some((start, start + word.len() + digits, number[..digits].parse().ok()?))
    });
    found.next()
}

pub(in crate::views) fn key_hint(skin: &Skin, key: &str, action: &str) -> Line<'static> {
    Line::from(vec![skin.span(Tone::Key, key.to_owned()), skin.span(Tone::Dim, format!(" {action}"))])
}
