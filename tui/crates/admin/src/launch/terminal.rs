//! Detects the user's terminal, and controls it with the commands listed in [`terminals`](super::terminals).

use std::{
    io::{self, Read as _, Seek as _},
    os::unix::process::CommandExt as _,
    process::{Child, Command, Stdio},
    sync::MutexGuard,
    thread,
    time::{Duration, Instant},
};

use raftdeck_shared::system;
use raftdeck_text::shell_line;
use serde::{Deserialize, Serialize};

use super::terminals::{Address, Detection, KINDS, Kind, OWN_TMUX, OpenCommands, TEMPLATE};
use crate::terminal_input;

/// How long a terminal may take to open a tab. A graphical one may have to start first.
const OPEN_TIMEOUT: Duration = Duration::from_secs(15);

/// The column of node panes takes this many eighths of the width, but leaves the console its minimum if possible.
const NODE_EIGHTHS: u16 = 3;
const NODE_COLUMNS_MIN: u16 = 10;
const CONSOLE_COLUMNS_MIN: u16 = 60;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A running terminal, and whether to open tabs or panes in it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terminal {
    #[serde(with = "by_name")]
    kind: &'static Kind,
    shape: Shape,
    /// Identifies the terminal instance. Empty if no address is needed.
    address: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shape {
    Tab,
    Pane,
}

/// The values for the placeholders of a command.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Placeholders<'a> {
    pub(super) name: &'a str,
    pub(super) command: &'a [String],
    pub(super) id: &'a str,
    pub(super) column: Column<'a>,
}

/// The position of a new pane in the column of node panes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Column<'a> {
    /// The id of the lowest pane so far; empty if there is none.
    pub(super) above: &'a str,
    /// How many panes have yet to be opened, including this one.
    pub(super) remaining: usize,
}

type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

impl Terminal {
    /// Returns the terminal in which to open tabs or panes: the `named` one, or else the first usable one in the table
    /// that we are running in. Without a `shape`, only tmux is considered. Adds the reasons for skipping terminals to
    /// `notes`.
    pub fn find(
        named: Option<&str>,
        shape: Option<Shape>,
        cluster_id: &str,
        env: Environment<'_>,
        notes: &mut Vec<String>,
    ) -> Result<Option<Terminal>, String> {
        let new = |kind| Terminal::new(kind, shape.unwrap_or(Shape::Tab), cluster_id, env);
        match named {
            Some("background") => return Ok(None),
            Some(template) if template.contains("{command}") || template.contains("{line}") => {
                let terminal = Terminal { kind: &TEMPLATE, shape: Shape::Tab, address: template.to_owned() };
                terminal.words(template, Placeholders::default())?;
                return Ok(Some(terminal));
            }
            Some(name) => {
                let terminal = new(Kind::named(name)?);
                terminal.probe().map_err(|why| format!("{name} cannot be used: {why}"))?;
                return Ok(Some(terminal));
            }
            None => {}
        }
        let kinds = if shape.is_some() { &KINDS[..] } else { &KINDS[..1] };
        for kind in kinds {
            let skipped = match kind.detection {
                Detection::Variable(variable) if env(variable).is_some() => {
                    format!("{variable} is set, but {}", kind.name)
                }
                Detection::Ancestor(program) if has_ancestor(program) => kind.name.to_owned(),
                Detection::Variable(_) | Detection::Ancestor(_) => continue,
                Detection::Unneeded => String::new(),
            };
            let terminal = new(kind);
            let Err(why) = terminal.probe() else { return Ok(Some(terminal)) };
            notes.push(match kind.detection {
                Detection::Unneeded => format!("no terminal for tabs, and {why}: the nodes run in the background"),
                Detection::Variable(_) | Detection::Ancestor(_) => format!("{skipped} cannot be used: {why}"),
            });
        }
        Ok(None)
    }

    fn new(kind: &'static Kind, shape: Shape, cluster_id: &str, env: Environment<'_>) -> Terminal {
        let value = |variable| env(variable).unwrap_or_default();
        let address = match kind.address {
            Address::Implied | Address::Template => String::new(),
            Address::Own => format!("raftdeck-{cluster_id}"),
            Address::Variable(variable) => value(variable),
            Address::FirstField(variable) => value(variable).split(',').next().unwrap_or_default().to_owned(),
        };
        Terminal { kind, shape, address }
    }

    /// Fails if the terminal does not answer, or cannot open this shape.
    fn probe(&self) -> Result<(), String> {
        if self.shape == Shape::Pane && self.kind.pane.is_none() {
            return Err("Raftdeck opens only tabs in it, and uses tmux for panes".into());
        }
        let Some(probe) = self.kind.probe else { return Ok(()) };
        self.run(probe, Placeholders::default()).map_err(|why| match self.kind.minimum_version {
            Some(version) => format!("expected a running {} {version} or newer ({why})", self.kind.name),
            None => why,
        })
    }

    pub fn name(&self) -> &'static str {
        self.kind.name
    }

    pub(super) fn shape(&self) -> Shape {
        self.shape
    }

    pub(super) fn with_shape(self, shape: Shape) -> Terminal {
        Terminal { shape, ..self }
    }

    pub(super) fn id_variable(&self) -> Option<&'static str> {
        self.kind.id_variable
    }

    /// Returns true if this is a tmux server started just for the cluster, which the user isn't attached to yet.
    pub fn is_own_tmux(&self) -> bool {
        *self.kind == OWN_TMUX
    }

    /// Returns the command that shows the tabs, if the operator can't already see them.
    pub fn attach(&self) -> Option<String> {
        self.is_own_tmux().then(|| format!("tmux -L {} attach", self.address))
    }

    /// Returns the commands for opening a tab or a pane, whichever we use.
    fn commands(&self) -> &'static OpenCommands {
        match (self.shape, &self.kind.pane) {
            (Shape::Pane, Some(pane)) => pane,
            _ => &self.kind.tab,
        }
    }

    /// Returns the commands that can open a tab or pane, in the order in which to try them.
    fn open_commands(&self) -> Vec<&str> {
        match self.kind.address {
            Address::Template => vec![&self.address],
            _ => self.commands().open.to_vec(),
        }
    }

    /// Opens a tab or pane that runs a command, and waits until `opened` reports that the command is running.
    pub(super) fn open<T>(&self, values: Placeholders<'_>, opened: impl Fn() -> Option<T>) -> Result<T, String> {
        let mut failures = Vec::new();
        for command in self.usable_commands(self.open_commands(), values)? {
            match self.open_with(command, values, &opened) {
                Ok(Some(found)) => return Ok(found),
                Ok(None) => return Err(format!("{} opened no tab within {} s", self.name(), OPEN_TIMEOUT.as_secs())),
                Err(why) => failures.push(why),
            }
        }
        Err(failures.join("; "))
    }

    /// Tries one open command. Returns `None` on timeout. We don't wait for it to exit, as it may become the terminal.
    fn open_with<T>(
        &self,
        command: &str,
        values: Placeholders<'_>,
        opened: impl Fn() -> Option<T>,
    ) -> Result<Option<T>, String> {
        let mut running = self.spawn(command, values)?;
        let deadline = Instant::now() + OPEN_TIMEOUT;
        loop {
            let found = opened();
            if found.is_some() || Instant::now() > deadline {
                running.detach();
                return Ok(found);
            }
            running.check()?;
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Runs the follow-up commands that arrange a newly opened tab.
    pub(super) fn arrange(&self, values: Placeholders<'_>) {
        for command in self.usable_commands(self.commands().then.to_vec(), values).unwrap_or_default() {
            let _ = self.run(command, values); // An older version may lack an option.
        }
    }

    /// Returns the command lines that open and arrange a tab. `is_first` means that there is no session with tabs yet.
    pub(super) fn plan(&self, values: Placeholders<'_>, is_first: bool) -> Result<Vec<Vec<String>>, String> {
        let alternatives = self.usable_commands(self.open_commands(), values)?;
        // The last alternative starts a new tmux session, which only the first node needs.
        let open = if is_first && self.is_own_tmux() { alternatives.last() } else { alternatives.first() };
        let then = self.usable_commands(self.commands().then.to_vec(), values)?;
        open.into_iter().chain(&then).map(|command| self.words(command, values)).collect()
    }

    /// Filters out commands with an empty placeholder. A user-provided template is always kept.
    fn usable_commands<'a>(&self, commands: Vec<&'a str>, values: Placeholders<'_>) -> Result<Vec<&'a str>, String> {
        let mut usable = Vec::new();
        for command in commands {
            if self.kind.address == Address::Template || !self.words(command, values)?.iter().any(String::is_empty) {
                usable.push(command);
            }
        }
        Ok(usable)
    }

    pub(super) fn focus(&self, values: Placeholders<'_>) -> Result<(), String> {
        if self.kind.focus.is_empty() {
            return Err(format!(
                "{} cannot switch tabs on request; select the tab {} yourself",
                self.name(),
                values.name
            ));
        }
        self.kind.focus.iter().try_for_each(|command| self.run(command, values))
    }

    /// Returns the words of a command, with its placeholders filled in.
    fn words(&self, command: &str, values: Placeholders<'_>) -> Result<Vec<String>, String> {
        let special = self.kind.special_characters();
        if let Some(path) = values.command.iter().find(|word| word.contains(|letter| special.contains(letter))) {
            return Err(format!("{} cannot run a command with one of {special} in a path: {path}", self.name()));
        }
        let template = format!("{} {command}", self.kind.program);
        let template = shlex::split(&template).ok_or_else(|| format!("a quote is not closed in {command:?}"))?;
        let line = shell_line(values.command);
        let caller = self.kind.id_variable.and_then(|variable| std::env::var(variable).ok()).unwrap_or_default();
        let Column { above, remaining } = values.column;
        // The new pane is split off the pane above. It takes enough height for all the remaining panes, so that the
        // panes end up equally tall.
        let rows = format!("{}%", 100 * remaining / (remaining + 1));
        let columns = if above.is_empty() { node_columns().to_string() } else { String::new() };
        let placeholders = [
            ("{name}", values.name),
            ("{line}", &line),
            ("{at}", &self.address),
            ("{id}", values.id),
            ("{caller}", &caller),
            ("{above}", above),
            ("{rows}", &rows),
            ("{columns}", &columns),
        ];
        let mut words = Vec::new();
        for word in template {
            if word == "{command}" {
                words.extend_from_slice(values.command);
            } else if word.contains("{command}") {
                return Err(format!("{{command}} must be a word of its own; within {word:?}, use {{line}}"));
            } else {
                words.push(substitute(&word, &placeholders));
            }
        }
        Ok(words)
    }

    fn run(&self, command: &str, values: Placeholders<'_>) -> Result<(), String> {
        let mut running = self.spawn(command, values)?;
        let _ = running.child.wait(); // `check` reports the result.
        running.check()
    }

    /// Starts a terminal command without waiting for it.
    fn spawn(&self, command: &str, values: Placeholders<'_>) -> Result<RunningCommand, String> {
        let words = self.words(command, values)?;
        let (program, arguments) = words.split_first().ok_or("the command for the terminal is empty")?;
        let cannot_run = |error: io::Error| match error.kind() {
            io::ErrorKind::NotFound => format!("{program} is not installed"),
            _ => format!("cannot run {program}: {error}"),
        };
        let mut command = Command::new(program);
        // Unset TMUX, or tmux would consider a new session to be nested.
        command.args(arguments).env_remove("TMUX");
        if let Address::Variable(variable) = self.kind.address
            && !self.address.is_empty()
        {
            command.env(variable, &self.address);
        }
        // Without a socket, kitty replies through the terminal, where the console would mistake the reply for keys.
        let reads_terminal = self.kind.name == "kitty" && self.address.is_empty();
        if !reads_terminal {
            // The program may become a new terminal, which must survive Ctrl-C in this one.
            command.process_group(0);
        } else if std::env::var_os(terminal_input::IN_CONSOLE_VARIABLE).is_some() {
            return Err("kitty has no socket: set listen_on in kitty.conf, or run this command in a shell".into());
        }
        let input = reads_terminal.then(terminal_input::lock);
        // Capture stderr in a file. A new terminal outlives this process, so its writes to a pipe would fail.
        let errors = tempfile::tempfile().map_err(|error| format!("cannot create a temporary file: {error}"))?;
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(errors.try_clone().map_err(cannot_run)?);
        let child = command.spawn().map_err(cannot_run)?;
        Ok(RunningCommand { program: program.clone(), child, errors, input })
    }
}

/// A running terminal command.
struct RunningCommand {
    program: String,
    child: Child,
    errors: std::fs::File,
    /// The terminal input lock, held if the command reads from our terminal.
    input: Option<MutexGuard<'static, ()>>,
}

impl RunningCommand {
    /// If the command has failed, returns the first line of its stderr as an error.
    fn check(&mut self) -> Result<(), String> {
        let status = match self.child.try_wait() {
            Ok(Some(status)) if !status.success() => status,
            _ => return Ok(()),
        };
        let mut errors = Vec::new();
        let _ = self.errors.rewind().and_then(|()| self.errors.read_to_end(&mut errors)); // We fall back to the status.
        let errors = String::from_utf8_lossy(&errors);
        let reason = errors.lines().map(str::trim).find(|line| !line.is_empty());
        Err(format!("{}: {}", self.program, reason.map_or_else(|| status.to_string(), str::to_owned)))
    }

    /// Leaves the command running in the background. If it reads from our terminal, waits for it to finish instead.
    fn detach(self) {
        let RunningCommand { mut child, input, .. } = self;
        if input.is_some() {
            let _ = child.wait();
        } else {
            thread::spawn(move || child.wait());
        }
    }
}

/// Replaces the placeholders in a word. Substituted values are not searched for further placeholders.
fn substitute(word: &str, placeholders: &[(&str, &str)]) -> String {
    let mut filled = String::new();
    for part in word.split_inclusive('}') {
        match placeholders.iter().find_map(|(placeholder, value)| Some((part.strip_suffix(placeholder)?, value))) {
            Some((before, value)) => filled.extend([before, value]),
            None => filled.push_str(part),
        }
    }
    filled
}

/// Returns the width of the column of node panes.
fn node_columns() -> u16 {
    let width = crossterm::terminal::size().map_or(0, |(columns, _)| columns);
    // One column is the border between the panes.
    (width / 8 * NODE_EIGHTHS).min(width.saturating_sub(CONSOLE_COLUMNS_MIN + 1)).max(NODE_COLUMNS_MIN)
}

fn has_ancestor(program: &str) -> bool {
    system::ancestors().into_iter().any(|pid| system::program(pid).as_deref() == Some(program))
}

/// Serialises a terminal kind as its name.
mod by_name {
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    use super::{Kind, TEMPLATE};

    pub(super) fn serialize<S: Serializer>(kind: &&Kind, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(kind.name)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<&'static Kind, D::Error> {
        let name = String::deserialize(deserializer)?;
        if name == TEMPLATE.name { Ok(&TEMPLATE) } else { Kind::named(&name).map_err(D::Error::custom) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planned(terminal: &Terminal, path: &str) -> Result<Vec<String>, String> {
        let command = ["raftdeck".to_owned(), path.to_owned()];
        Ok(terminal
            .plan(Placeholders { name: "n1", command: &command, id: "7", ..Placeholders::default() }, false)?
            .remove(0))
    }

    fn named(name: &str) -> Result<Terminal, String> {
        Ok(Terminal::find(Some(name), None, "x", &|_| None, &mut Vec::new())?.unwrap())
    }

    #[test]
    fn a_variable_of_an_ended_terminal_is_reported_and_skipped() {
        let env = |name: &str| (name == "TMUX").then(|| "/nonexistent/socket,1,0".to_owned());
        let mut notes = Vec::new();
        let found = Terminal::find(None, None, "x", &env, &mut notes).unwrap();
        assert_eq!(found, None, "no tabs were requested");
        assert_eq!(notes.len(), 1);
        assert!(notes[0].starts_with("TMUX is set, but tmux cannot be used: tmux"), "{notes:?}");
        let error = Terminal::find(Some("tmux"), None, "x", &env, &mut notes).unwrap_err();
        assert!(error.starts_with("tmux cannot be used: tmux"), "{error}");
        assert_eq!(Terminal::find(Some("background"), Some(Shape::Tab), "x", &env, &mut notes), Ok(None));
        assert_eq!(Terminal::find(None, None, "x", &|_| None, &mut notes), Ok(None));
        assert_eq!(notes.len(), 1, "{notes:?}");
    }

    #[test]
    fn every_terminal_gets_a_path_with_spaces_and_placeholders_unchanged() {
        let path = "/my {id}/n1";
        for kind in &KINDS {
            for shape in [Shape::Tab, Shape::Pane] {
                let terminal = Terminal { kind, shape, address: "AT".into() };
                let words = planned(&terminal, path).unwrap();
                let expected = if kind.name == "iterm2" { "raftdeck '/my {id}/n1'" } else { path };
                assert!(words.iter().any(|word| word == expected), "{words:?}");
                assert_eq!(
                    serde_json::from_str::<Terminal>(&serde_json::to_string(&terminal).unwrap()).unwrap(),
                    terminal
                );
            }
            assert_eq!(kind.focus.is_empty(), kind.id_variable.is_none(), "{}", kind.name);
        }
    }

    #[test]
    fn a_path_that_windows_would_split_is_refused() {
        let terminal =
            Terminal { kind: Kind::named("windows-terminal").unwrap(), shape: Shape::Tab, address: "D".into() };
        assert!(planned(&terminal, "/a&b/n1").unwrap_err().ends_with("in a path: /a&b/n1"));
    }

    #[test]
    fn a_template_is_split_into_words_and_its_mistakes_are_named() {
        let foot = named("foot --title 'node {name}' {command}").unwrap();
        assert_eq!(planned(&foot, "/a b").unwrap(), ["foot", "--title", "node n1", "raftdeck", "/a b"]);
        assert_eq!(planned(&named("tilix -e {line}").unwrap(), "/a b").unwrap(), ["tilix", "-e", "raftdeck '/a b'"]);
        let both = named("run '{name}: {line}'").unwrap();
        assert_eq!(planned(&both, "/{name}").unwrap(), ["run", "n1: raftdeck '/{name}'"]);
        assert!(named("foot '{command}").unwrap_err().starts_with("a quote is not closed"));
        assert!(named("foot --run={command}").unwrap_err().ends_with("use {line}"));
        assert!(named("foot").unwrap_err().ends_with("background, or a command with {command}"));
    }

    #[test]
    fn a_terminal_says_what_it_cannot_do() {
        let refusal = Terminal::find(Some("konsole"), Some(Shape::Pane), "x", &|_| None, &mut Vec::new());
        assert_eq!(
            refusal.unwrap_err(),
            "konsole cannot be used: Raftdeck opens only tabs in it, and uses tmux for panes"
        );
        let konsole = Terminal::new(Kind::named("konsole").unwrap(), Shape::Tab, "x", &|_| None);
        let refusal = konsole.focus(Placeholders { name: "n2", ..Placeholders::default() }).unwrap_err();
        assert_eq!(refusal, "konsole cannot switch tabs on request; select the tab n2 yourself");
    }
}
