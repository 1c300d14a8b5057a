//! Nodes in tabs and panes of a terminal, by the table in [`terminals`](super::terminals).
//!
//! A shell in the tab writes its pid to a file and then becomes the node. Another shell around it shows the exit status, and
//! waits for enter where the terminal would close the tab.
//!
//! Invariant: a node is never ended by closing its tab. Tabs are closed when their nodes have ended.

use std::{
    fmt, fs,
    path::PathBuf,
    process::{Command, Stdio},
    str::FromStr,
    thread,
    time::{Duration, Instant},
};

use super::terminals::{Address, Commands, KINDS, Kind};
use crate::terminal_input;

/// The shell in a new tab writes its pid within this time.
const START_TIMEOUT: Duration = Duration::from_secs(5);

const POLL_EVERY: Duration = Duration::from_millis(10);

/// Writes the pid to the first argument and becomes the rest.
const START: &str = "echo $$ > \"$0.new\" && mv \"$0.new\" \"$0\" && exec \"$@\"";

/// Runs a command, and says in the title that it has ended: a killed leader cannot remove its own star. An interrupt is for the
/// command.
const WATCH: &str = "trap : INT; \"$@\"; status=$?; \
    printf '\\r\\033[K%s ended with status %s\\033]2;%s down\\007' \"$0\" \"$status\" \"$0\"; \
    [ -z \"$TMUX\" ] || printf '\\033k%s down\\033\\\\' \"$0\"";

/// One of these follows [`WATCH`]. The first keeps a tab open that its terminal would close.
const KEEP: &str = "echo '; enter closes this'; read -r _";
const EXIT: &str = "echo; exit $status";

const NEW_ID: &str = "<ID>";

/// A running terminal, and what is opened in it for a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Terminal {
    kind: &'static Kind,
    pub shape: Shape,
    /// Empty where there is only one.
    address: String,
}

/// A tab or pane, recorded as `TERMINAL SHAPE ADDRESS ID`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tab {
    pub terminal: Terminal,
    id: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Tab,
    Pane,
}

#[derive(Clone, Debug)]
pub struct Run {
    pub name: String,
    pub dir: PathBuf,
    pub command: Vec<String>,
    /// File for the pid of the command.
    pub pid_file: PathBuf,
}

impl Terminal {
    /// Returns the terminal for new tabs or panes: the named one; else the first of the table that `up` runs in and that
    /// answers; else, if a `shape` is wanted, a new tmux. `notes` tell which terminals seem to be there and cannot be used.
    pub fn find(
        named: Option<&str>,
        shape: Option<Shape>,
        cluster_id: &str,
        env: &dyn Fn(&str) -> Option<String>,
        notes: &mut Vec<String>,
    ) -> Result<Option<Terminal>, String> {
        if named == Some("background") {
            return Ok(None);
        }
        let new = |kind| Terminal::new(kind, shape.unwrap_or(Shape::Tab), cluster_id, env);
        if let Some(name) = named {
            let terminal = new(Kind::named(name)?);
            return terminal.probe().map(|()| Some(terminal)).map_err(|why| format!("{name} cannot be used: {why}"));
        }
        // Unless tabs are wanted, only those of tmux are used.
        let kinds = if shape.is_some() { &KINDS[..] } else { &KINDS[..1] };
        for kind in kinds {
            if kind.variable.is_some_and(|variable| env(variable).is_none()) {
                continue;
            }
            let terminal = new(kind);
            match (terminal.probe(), kind.variable) {
                (Ok(()), _) => return Ok(Some(terminal)),
                (Err(why), Some(variable)) => {
                    notes.push(format!("{variable} is set, but {} cannot be used: {why}", kind.name));
                }
                (Err(why), None) => {
                    notes.push(format!("no terminal for tabs, and {why}: the nodes run in the background"));
                }
            }
        }
        Ok(None)
    }

    fn new(kind: &'static Kind, shape: Shape, cluster_id: &str, env: &dyn Fn(&str) -> Option<String>) -> Terminal {
        let value = |variable| env(variable).unwrap_or_default();
        let address = match kind.address {
            Address::Own => format!("raftdeck-{cluster_id}"),
            Address::Variable(variable) => value(variable),
            Address::Word(variable) => value(variable).split(',').next().unwrap_or_default().to_owned(),
        };
        Terminal { kind, shape, address }
    }

    /// Fails if the terminal does not answer.
    pub fn probe(&self) -> Result<(), String> {
        self.run(self.kind.probe, "", None).map(drop).map_err(|why| match self.kind.minimum_version {
            Some(version) => format!("expected a running {} {version} or newer ({why})", self.kind.name),
            None => why,
        })
    }

    pub fn name(&self) -> &'static str {
        self.kind.name
    }

    /// Returns the command that shows the tabs, if the operator does not see them already.
    pub fn attach(&self) -> Option<String> {
        (self.kind.address == Address::Own).then(|| format!("tmux -L {} attach", self.address))
    }

    /// Opens a tab or pane and starts the command in it.
    pub fn open(&self, run: &Run) -> Result<Tab, String> {
        let commands = self.commands();
        let (first, rest) = commands.open.split_first().ok_or("no command")?;
        let opened =
            self.run(first, "", Some(run)).or_else(|why| match commands.open_first.or(commands.open_in_older) {
                Some(first) => self.run(first, "", Some(run)),
                None => Err(why),
            })?;
        let id = opened.split_whitespace().last().map(str::to_owned);
        let id = id.ok_or_else(|| format!("{} printed no id for the tab of {}", self.name(), run.name))?;
        rest.iter().try_for_each(|command| self.run(command, &id, Some(run)).map(drop))?;
        Ok(Tab { terminal: self.clone(), id })
    }

    /// Returns the command lines of [`Terminal::open`]. `is_first`: there is no session with tabs yet.
    pub fn plan(&self, run: &Run, is_first: bool) -> Vec<Vec<String>> {
        let commands = self.commands();
        let mut open = commands.open.to_vec();
        if let Some(first) = commands.open_first.filter(|_| is_first) {
            open[0] = first;
        }
        open.into_iter().map(|command| self.words(command, NEW_ID, Some(run))).collect()
    }

    fn commands(&self) -> &'static Commands {
        match self.shape {
            Shape::Tab => &self.kind.tab,
            Shape::Pane => &self.kind.pane,
        }
    }

    /// Returns the words of a command of the table.
    fn words(&self, command: &str, id: &str, run: Option<&Run>) -> Vec<String> {
        let name = run.map_or("", |run| &run.name);
        let dir = run.map_or_else(String::new, |run| run.dir.display().to_string());
        // tmux expands formats in a directory.
        let is_tmux = self.kind.program.starts_with("tmux");
        let dir = if is_tmux { dir.replace('#', "##") } else { dir };
        let places = [("{name}", name), ("{dir}", &dir), ("{at}", &self.address), ("{id}", id)];
        let mut words = Vec::new();
        for word in self.kind.program.split(' ').chain(command.split(' ')) {
            match run {
                Some(run) if word == "{command}" => words.extend(self.wrapped(run)),
                // A word has at most one place, and what is filled in is not searched for another one.
                _ => words.push(match places.iter().find(|(place, _)| word.contains(place)) {
                    Some((place, value)) => word.replacen(place, value, 1),
                    None => word.to_owned(),
                }),
            }
        }
        // To tmux, a word that ends with a semicolon ends a command.
        for word in words.iter_mut().filter(|word| is_tmux && word.ends_with(';')) {
            word.insert(word.len() - 1, '\\');
        }
        words
    }

    /// Returns the node's command with the shells around it.
    fn wrapped(&self, run: &Run) -> Vec<String> {
        let sh = |script: &str, name: &str| ["sh", "-c", script, name].map(str::to_owned);
        let end = if self.kind.keeps_ended { EXIT } else { KEEP };
        let mut words = sh(&format!("{WATCH}; {end}"), &run.name).to_vec();
        words.extend(sh(START, &run.pid_file.display().to_string()));
        words.extend(run.command.iter().cloned());
        words
    }

    /// Runs a command of the table and returns its output.
    fn run(&self, command: &str, id: &str, run: Option<&Run>) -> Result<String, String> {
        let words = self.words(command, id, run);
        let program = &words[0];
        let mut command = Command::new(program);
        // Without TMUX, tmux does not take a new session for a nested one.
        command.args(&words[1..]).stdin(Stdio::null()).env_remove("TMUX");
        if let Address::Variable(variable) = self.kind.address
            && !self.address.is_empty()
        {
            command.env(variable, &self.address);
        }
        // Without a socket, kitty replies through the terminal, where the console would take the reply for keys.
        let reads_terminal = program == "kitty" && self.address.is_empty();
        if reads_terminal && std::env::var_os(terminal_input::TAKEN_VARIABLE).is_some() {
            return Err("kitty has no socket: set listen_on in kitty.conf, or run this command in a shell".into());
        }
        let _input = reads_terminal.then(terminal_input::lock);
        let output = command.output().map_err(|e| match e.kind() {
            std::io::ErrorKind::NotFound => format!("{program} is not installed"),
            _ => format!("cannot run {program}: {e}"),
        })?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned());
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        let reason = stderr.lines().map(str::trim).find(|line| !line.is_empty()).unwrap_or("no reason given");
        Err(format!("{program}: {reason}"))
    }
}

impl Tab {
    /// Starts a command in this tab, after the previous one has ended. If the terminal cannot do that, or the operator has closed
    /// the tab, another one is opened.
    pub fn restart(self, run: &Run) -> Result<Tab, String> {
        let restart = self.terminal.commands().restart;
        if restart.is_some_and(|restart| self.terminal.run(restart, &self.id, Some(run)).is_ok()) {
            return Ok(self);
        }
        self.close();
        self.terminal.open(run)
    }

    pub fn focus(&self) -> Result<(), String> {
        self.terminal.commands().focus.iter().try_for_each(|command| self.run(command).map(drop))
    }

    /// Closes the tab, if it is still open.
    pub fn close(&self) {
        let _ = self.run(self.terminal.commands().close);
    }

    fn run(&self, command: &str) -> Result<String, String> {
        self.terminal.run(command, &self.id, None)
    }
}

impl Run {
    /// Waits for the pid of the command that was started in a tab.
    pub fn wait_for_pid(&self) -> Result<u32, String> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            if let Ok(pid) = fs::read_to_string(&self.pid_file).unwrap_or_default().trim().parse() {
                return Ok(pid);
            }
            if Instant::now() > deadline {
                return Err(format!("{}: its tab was opened, but the node did not start in it", self.name));
            }
            thread::sleep(POLL_EVERY);
        }
    }
}

impl fmt::Display for Tab {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shape = match self.terminal.shape {
            Shape::Tab => "tab",
            Shape::Pane => "pane",
        };
        write!(f, "{} {shape} {} {}", self.terminal.name(), self.terminal.address, self.id)
    }
}

impl FromStr for Tab {
    type Err = ();

    /// The address may contain spaces or be empty: it is the text between the second and the last word.
    fn from_str(text: &str) -> Result<Self, ()> {
        let (name, rest) = text.trim_end().split_once(' ').ok_or(())?;
        let (shape, rest) = rest.split_once(' ').ok_or(())?;
        let (address, id) = rest.rsplit_once(' ').ok_or(())?;
        let shape = match shape {
            "tab" => Shape::Tab,
            "pane" => Shape::Pane,
            _ => return Err(()),
        };
        let kind = Kind::named(name).map_err(|_| ())?;
        Ok(Tab { terminal: Terminal { kind, shape, address: address.to_owned() }, id: id.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recorded_tab_can_be_parsed() {
        for text in ["tmux tab /tmp/a b/default %3", "own-tmux pane raftdeck-x %12", "kitty tab  7"] {
            assert_eq!(text.parse::<Tab>().unwrap().to_string(), text);
        }
        for text in ["", "%3", "tmux tab %3", "tmux roof a %3", "screen tab a 1"] {
            assert_eq!(text.parse::<Tab>(), Err(()), "{text:?}");
        }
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
        let error = Terminal::find(Some("screen"), None, "x", &env, &mut notes).unwrap_err();
        let kinds = "tmux, zellij, kitty, own-tmux, background";
        assert_eq!(error, format!("unknown terminal \"screen\": expected one of {kinds}"));
    }

    #[test]
    fn each_terminal_gets_its_own_commands() {
        let command = ["node".to_owned(), "--node".to_owned(), "n1".to_owned()];
        let run = Run { name: "n1".into(), dir: "/d {id}".into(), command: command.into(), pid_file: "/pid".into() };
        let start = format!("sh -c {START} /pid node --node n1");
        let keep = format!("sh -c {WATCH}; {KEEP} n1 {start}");
        for (name, open, focus, close) in [
            (
                "tmux",
                format!("tmux -S AT new-window -n n1 -d -P -F #{{pane_id}} -c /d {{id}} -- {keep}"),
                "tmux -S AT select-window -t 7",
                "tmux -S AT kill-pane -t 7",
            ),
            (
                "own-tmux",
                format!("tmux -L AT new-window -n n1 -t raftdeck: -d -P -F #{{pane_id}} -c /d {{id}} -- {keep}"),
                "tmux -L AT select-window -t 7",
                "tmux -L AT kill-pane -t 7",
            ),
            (
                "kitty",
                format!(
                    "kitty @ launch --type=tab --cwd /d {{id}} --keep-focus --hold sh -c {WATCH}; {EXIT} n1 {start}"
                ),
                "kitty @ focus-window --match id:7",
                "kitty @ close-window --match id:7",
            ),
        ] {
            let terminal = Terminal { kind: Kind::named(name).unwrap(), shape: Shape::Tab, address: "AT".to_owned() };
            let words = |command| terminal.words(command, "7", Some(&run)).join(" ");
            let commands = &terminal.kind.tab;
            assert_eq!(words(commands.open[0]), open);
            assert_eq!((words(commands.focus[0]), words(commands.close)), (focus.to_owned(), close.to_owned()));
            assert_eq!(terminal.kind.variable.is_none(), terminal.kind.address == Address::Own, "{name}");
            assert_eq!(terminal.plan(&run, false)[0].join(" "), open);
        }
        let own = Terminal { kind: Kind::named("own-tmux").unwrap(), shape: Shape::Pane, address: "AT".to_owned() };
        let first = own.plan(&run, true)[0].join(" ");
        assert!(first.starts_with("tmux -L AT new-session -s raftdeck -n n1 "), "{first}");
    }
}
