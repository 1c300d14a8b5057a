//! Scenario lines in command-line syntax, such as `cut n1,n2 / n3 --for 5s`.
//!
//! This module only recognises such lines. The command-line parser checks their arguments, and runs them on real nodes.

use crate::{action::ActionKind, words};

const BINARY: &str = "raftdeck";

const VERBS: [(&str, ActionKind); 10] = [
    ("kill", ActionKind::Kill),
    ("restart", ActionKind::Start),
    ("cut", ActionKind::Fault),
    ("link", ActionKind::Fault),
    ("disk", ActionKind::Fault),
    ("freeze", ActionKind::Fault),
    ("clock", ActionKind::Fault),
    ("timeout", ActionKind::Request),
    ("heal", ActionKind::Repair),
    ("submit", ActionKind::Request),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShellLine {
    /// The words of the line, starting with the verb.
    words: Vec<String>,
    pub action: ActionKind,
}

impl ShellLine {
    /// Parses a line, with or without the name of the program.
    pub(crate) fn parse(text: &str) -> Result<ShellLine, String> {
        let mut words = shlex::split(text).ok_or("a quote is not closed")?;
        if words.first().is_some_and(|first| first == BINARY) {
            words.remove(0);
        }
        let verb = words.first().map_or("", String::as_str);
        if verb.starts_with('-') {
            return Err(format!("leave {verb} out: a line acts on the cluster of its scenario"));
        }
        let Some((_, action)) = VERBS.into_iter().find(|(known, _)| *known == verb) else {
            return Err(format!("expected one of {}, got {verb:?}", VERBS.map(|(known, _)| known).join(", ")));
        };
        Ok(ShellLine { words, action })
    }

    #[must_use]
    pub fn verb(&self) -> &str {
        &self.words[0]
    }

    #[must_use]
    pub fn words(&self) -> Vec<&str> {
        self.words.iter().map(String::as_str).collect()
    }

    /// Returns whether the line is a client request, and so gets a client number.
    #[must_use]
    pub fn is_submit(&self) -> bool {
        self.verb() == "submit"
    }

    /// The value of an option, written as `--for 5s` or `--for=5s`.
    #[must_use]
    pub fn value(&self, option: &str) -> Option<&str> {
        let mut options = self.words.iter().enumerate().take_while(|(_, word)| *word != "--");
        options.find_map(|(at, word)| match word.strip_prefix(option)? {
            "" => self.words.get(at + 1).map(String::as_str),
            rest => rest.strip_prefix('='),
        })
    }
}

/// Returns whether a line that is not a valid statement was meant as command-line syntax. Some verbs exist in both
/// syntaxes, and a mistyped statement should get the statement parser's error.
pub(crate) fn looks_like_shell(words: &[&str]) -> bool {
    let is_shell_syntax = |word: &&str| word.starts_with("--") || word.contains(',') || *word == "leader";
    match words {
        [BINARY | "kill" | "restart" | "link" | "freeze" | "heal", ..] => true,
        ["submit", first, ..] => words::node(first).is_err(),
        // A `cut` statement has at most one slash, as a word of its own. Any other slash means command-line syntax.
        ["cut", sides @ ..] if sides.concat().matches('/').count() > usize::from(sides.contains(&"/")) => true,
        ["cut" | "disk" | "clock" | "timeout", rest @ ..] => rest.iter().any(is_shell_syntax),
        _ => false,
    }
}

/// Returns whether a line has shell quotes before its first `#`. If so, its braces and `#` may be part of a payload.
pub(crate) fn is_quoted(code: &str) -> bool {
    code.contains(['"', '\'']) && looks_like_shell(&Vec::from_iter(code.split_whitespace()))
}

#[cfg(test)]
mod tests {
    use crate::statement::{Scenario, Statement};

    /// Returns the words of the last line, if it is in command-line syntax.
    fn words(lines: &str) -> Option<String> {
        let line = Scenario::parse(&format!("cluster 3\n{lines}\n")).unwrap().lines.pop().unwrap();
        match line.fill(|_| Ok("n2".into())).unwrap().command {
            Some(Statement::Shell(line)) => Some(line.words().join("|")),
            _ => None,
        }
    }

    #[test]
    fn a_typed_line_keeps_its_words() {
        for (line, expected) in [
            ("kill leader", "kill|leader"),
            ("raftdeck kill {leader} # now", "kill|n2"),
            ("cut n1,n2 / n3", "cut|n1,n2|/|n3"),
            ("cut n1 / n2 / n3", "cut|n1|/|n2|/|n3"),
            ("cut n1/n2", "cut|n1/n2"),
            ("submit echo '{\"a\": \"#1\"}' --node n1 # it's one", "submit|echo|{\"a\": \"#1\"}|--node|n1"),
        ] {
            assert_eq!(words(line).as_deref(), Some(expected));
        }
    }

    #[test]
    fn a_released_line_keeps_its_meaning() {
        for lines in
            ["spawn lock leader@n1\nkill leader", "submit n1 3 # it's three", "cut n1 / n2", "heal", "disk n1 1s"]
        {
            assert_eq!(words(lines), None, "{lines}");
        }
    }

    #[test]
    fn an_indented_statement_gets_a_warning_and_a_transcript_none() {
        let warnings =
            Scenario::warnings("cluster 3\n       0.5 n1 started\n  # why\n  expect leader {old}\n    kill n1\n");
        assert_eq!(Vec::from_iter(warnings.iter().map(|warning| warning.line)), [4, 5]);
    }
}
