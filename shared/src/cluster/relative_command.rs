//! Resolves a handler's program or script relative to the file that defines the handler.
//!
//! Without a `working_directory`, a program starts in an empty directory, so a relative path to it could never work.
//! Other arguments are left alone, because they may refer to files that the program creates in that directory.

use std::{
    env,
    path::{self, Path},
};

use super::Handler;

/// Programs that take a script as their first argument, without any version suffix.
const INTERPRETERS: [&str; 10] = ["sh", "bash", "dash", "zsh", "python", "node", "java", "ruby", "perl", "php"];

const SCRIPT_EXTENSIONS: [&str; 11] = ["sh", "py", "js", "mjs", "cjs", "ts", "jar", "java", "rb", "pl", "php"];

impl Handler {
    /// Makes the paths of the program and of an interpreter's script absolute. `file` is where the handler is defined.
    #[doc(hidden)]
    pub fn resolve_command(&mut self, file: &Path) {
        if self.working_directory.is_some() || self.command.is_empty() {
            return;
        }
        let is_shell = self.command[0].ends_with("sh");
        for index in [0].into_iter().chain(self.script_place()) {
            let name = &self.command[index];
            let Ok(resolved) = path::absolute(file.with_file_name(name)) else { continue };
            // A bare program name is looked up in PATH, and so is a shell's script. We leave such a name alone, unless
            // the file exists next to the handler's file and is not in PATH.
            let is_searched = !name.contains('/') && (index == 0 || is_shell);
            let is_left_to_search = is_searched && (!resolved.is_file() || self.is_in_search_path(name));
            if name.starts_with('/') || is_left_to_search {
                continue;
            }
            self.command[index] = resolved.to_string_lossy().into_owned();
        }
    }

    /// Returns the index of the script in a command such as `["python3", "-u", "report.py"]`.
    #[doc(hidden)]
    #[must_use]
    pub fn script_place(&self) -> Option<usize> {
        let program = self.command.first()?.rsplit('/').next()?;
        if !INTERPRETERS.contains(&program.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.')) {
            return None;
        }
        // Only skip known options. After others, such as `-c`, the next argument may not be a file.
        let precedes_script =
            |word: &str| matches!(word, "-u" | "-jar") || word.starts_with("-X") || word.starts_with("-D");
        let (index, word) = self.command.iter().enumerate().skip(1).find(|(_, word)| !precedes_script(word))?;
        let (_, extension) = word.rsplit_once('.')?;
        (!word.starts_with('-') && SCRIPT_EXTENSIONS.contains(&extension)).then_some(index)
    }

    fn is_in_search_path(&self, name: &str) -> bool {
        let handler_path = self.env.get("PATH").and_then(|text| text.read().ok());
        let search_path = handler_path.or_else(|| env::var("PATH").ok()).unwrap_or_default();
        env::split_paths(&search_path).any(|directory| directory.is_absolute() && directory.join(name).is_file())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_runs_is_found_beside_the_file() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["a.sh", "cat"] {
            std::fs::write(directory.path().join(name), "").unwrap();
        }
        let file = directory.path().join("handlers.toml");
        for (given, resolved) in [
            ("./a.sh ./a.sh", "DIR/a.sh ./a.sh"),
            ("a.sh", "DIR/a.sh"),
            ("bin/missing", "DIR/bin/missing"),
            ("missing", "missing"),
            ("cat a.sh", "cat a.sh"),
            ("/bin/sh a.sh", "/bin/sh DIR/a.sh"),
            ("bash in-path.sh", "bash in-path.sh"),
            ("sh -c a.sh", "sh -c a.sh"),
            ("venv/bin/python3.12 -u a.py b.py", "DIR/venv/bin/python3.12 -u DIR/a.py b.py"),
            ("java -Xmx1g -jar a.jar", "java -Xmx1g -jar DIR/a.jar"),
            ("java com.shop.Main", "java com.shop.Main"),
        ] {
            let mut handler = Handler { command: given.split(' ').map(Into::into).collect(), ..Handler::default() };
            let mut with_directory = Handler { working_directory: Some("/srv".into()), ..handler.clone() };
            handler.resolve_command(&file);
            assert_eq!(handler.command.join(" "), resolved.replace("DIR", directory.path().to_str().unwrap()));
            with_directory.resolve_command(&file);
            assert_eq!(with_directory.command.join(" "), given);
        }
    }
}
