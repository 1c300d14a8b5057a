//! Quotes the commands that we print, so that the user can paste them into a shell.

/// Joins words into a shell command line, quoting them as needed.
pub fn shell_line(words: &[String]) -> String {
    let quoter = shlex::Quoter::new().allow_nul(true);
    let mut line = Vec::new();
    for word in words {
        // shlex would also quote `n1,n2` and `--loss=5%`, which no shell needs.
        let is_plain = !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:=@%+,".contains(c));
        line.push(if is_plain { word.into() } else { quoter.quote(word).expect("only a NUL is an error") });
    }
    line.join(" ")
}

/// Quotes a path as a single shell word.
#[must_use]
pub fn shell_path(path: &std::path::Path) -> String {
    shell_line(&[path.display().to_string()])
}
