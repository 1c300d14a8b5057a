//! Reads the list of mutants, and inserts them into a copy of the sources.

use std::{collections::BTreeMap, fmt::Write as _, fs, ops::Range, path::Path, sync::Mutex};

use serde::Deserialize;

use crate::trial::Trial;

const LIST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/mutants.toml");

/// The files of a workspace, keyed by their paths relative to its root.
pub(crate) type Sources = BTreeMap<String, Vec<u8>>;

/// The environment variable that enables a mutant. Its value is the mutant's position in the list, starting at 1.
pub(crate) const SWITCH: &str = "RAFTDECK_MUTANT";

/// A deliberate bug.
#[derive(Debug, Deserialize)]
pub(crate) struct Mutant {
    pub(crate) name: String,
    /// The rule that the bug breaks.
    pub(crate) rule: String,
    /// The number of Raft groups needed to trigger the bug, if more than one.
    pub(crate) groups: Option<u64>,
    /// The trial that caught the bug when the list was last recorded.
    pub(crate) caught_by: Option<Trial>,
    #[serde(flatten)]
    pub(crate) edit: Edit,
    /// Further edits that belong to the same bug.
    #[serde(default)]
    also: Vec<Edit>,
}

/// One replaced piece of code. `mutants.toml` describes the fields.
#[derive(Debug, Deserialize)]
pub(crate) struct Edit {
    pub(crate) file: String,
    replace: String,
    by: String,
}

/// An edit that has been located in the sources. `by` replaces the code in `range` while mutant `number` is enabled.
struct Found<'a> {
    file: String,
    range: Range<usize>,
    number: usize,
    by: &'a str,
}

/// Reads `mutants.toml`.
pub(crate) fn read() -> Vec<Mutant> {
    #[derive(Deserialize)]
    struct List {
        mutant: Vec<Mutant>,
    }
    let text = fs::read_to_string(LIST).expect("the list can be read");
    toml::from_str::<List>(&text).unwrap_or_else(|error| panic!("node/crates/sim/mutants.toml: {error}")).mutant
}

/// Records in `mutants.toml` which trial catches a mutant, on the line after the mutant's name.
pub(crate) fn record(name: &str, trial: &Trial) -> std::io::Result<()> {
    static WRITING: Mutex<()> = Mutex::new(());
    let _writing = WRITING.lock();
    let mut text = String::new();
    let mut is_in_its_table = false;
    for line in fs::read_to_string(LIST)?.lines() {
        is_in_its_table &= line != "[[mutant]]";
        if line == format!("name = \"{name}\"") {
            is_in_its_table = true;
            let _ = writeln!(text, "{line}\ncaught_by = \"{trial}\"");
        } else if !(is_in_its_table && line.starts_with("caught_by")) {
            let _ = writeln!(text, "{line}");
        }
    }
    fs::write(LIST, text)
}

/// Inserts all mutants into the sources. Each is behind a runtime switch, so that they all share one build.
pub(crate) fn plant(sources: &mut Sources, mutants: &[Mutant]) -> Result<(), String> {
    let mut found = Vec::new();
    for (number, mutant) in (1..).zip(mutants) {
        for edit in mutant.edits() {
            let (file, range) = edit.find(sources).map_err(|message| format!("{}: {message}", mutant.name))?;
            found.push(Found { file, range, number, by: &edit.by });
        }
    }
    found.sort_by(|one, other| (&one.file, one.range.start).cmp(&(&other.file, other.range.start)));
    for edits in found.chunk_by(|one, other| one.file == other.file) {
        let file = &edits[0].file;
        let planted = switched(text_of(sources, file), edits).map_err(|message| format!("{file}: {message}"))?;
        sources.insert(file.clone(), planted.into_bytes());
        let (package, _) = file.split_once("/src/").ok_or_else(|| format!("{file}: expected a file of a library"))?;
        let lib = format!("{package}/src/lib.rs");
        let text = text_of(sources, &lib);
        if !text.contains("fn mutant_is_on") {
            let text = text.to_owned() + &switch();
            sources.insert(lib, text.into_bytes());
        }
    }
    Ok(())
}

/// Returns the source of `mutant_is_on`, which is appended to every crate that contains mutants.
fn switch() -> String {
    format!(
        "
pub(crate) fn mutant_is_on(number: u32) -> bool {{
    static ON: std::sync::LazyLock<Option<u32>> =
        std::sync::LazyLock::new(|| std::env::var(\"{SWITCH}\").ok()?.parse().ok());
    *ON == Some(number)
}}
"
    )
}

/// Returns the source with `if on(N) { mutant } else { original }` in place of each edit.
fn switched(source: &str, edits: &[Found<'_>]) -> Result<String, String> {
    let (mut text, mut end) = (String::new(), 0);
    for same_place in edits.chunk_by(|one, other| one.range == other.range) {
        let range = same_place[0].range.clone();
        if range.start < end {
            return Err(format!("two mutants overlap at `{}`", &source[range]));
        }
        text += &source[end..range.start];
        let original = &source[range.clone()];
        let is_expression = !original.ends_with([';', '}']);
        text += if is_expression { "(" } else { "" };
        for Found { number, by, .. } in same_place {
            let _ = write!(text, "if crate::mutant_is_on({number}) {{ {by} }} else ");
        }
        let _ = write!(text, "{{ {original} }}{}", if is_expression { ")" } else { "" });
        end = range.end;
    }
    Ok(text + &source[end..])
}

impl Mutant {
    fn edits(&self) -> impl Iterator<Item = &Edit> {
        std::iter::once(&self.edit).chain(&self.also)
    }
}

impl Edit {
    /// Locates the quoted code, which must occur exactly once. `self.file` may name a file or a directory.
    fn find(&self, sources: &Sources) -> Result<(String, Range<usize>), String> {
        let is_meant = |path: &str| path.ends_with(".rs") && Path::new(path).starts_with(&self.file);
        let files = sources.keys().filter(|path| is_meant(path));
        let mut places: Vec<(String, Range<usize>)> = files
            .flat_map(|path| self.places_in(text_of(sources, path)).into_iter().map(|range| (path.clone(), range)))
            .collect();
        let count = places.len();
        places.pop().filter(|_| count == 1).ok_or_else(|| {
            format!(
                "expected this code once in {}, found it {count} times: {}\n\
                 The code has changed. Quote it in node/crates/sim/mutants.toml as it is now. If the rule itself is gone, remove the \
                 mutant and give the reason in the commit.",
                self.file, self.replace,
            )
        })
    }

    /// Finds all occurrences of the quoted code. Whitespace is ignored, so that reformatting does not break a mutant.
    fn places_in(&self, source: &str) -> Vec<Range<usize>> {
        let parts: Vec<usize> = self.replace.split(['«', '»']).map(|part| dense(part).count()).collect();
        let (before, inside) = if let [before, inside, _] = parts[..] { (before, inside) } else { (0, parts[0]) };
        let wanted: String = dense(&self.replace).map(|(_, c)| c).filter(|c| !['«', '»'].contains(c)).collect();
        let positions: Vec<usize> = dense(source).map(|(at, _)| at).collect();
        let text: String = dense(source).map(|(_, c)| c).collect();
        let matches = text.match_indices(&wanted).map(|(at, _)| text[..at].chars().count() + before);
        matches.map(|first| positions[first]..positions[first + inside - 1] + 1).collect()
    }
}

/// Returns the non-whitespace characters of a text, with their byte offsets.
fn dense(text: &str) -> impl Iterator<Item = (usize, char)> {
    text.char_indices().filter(|(_, c)| !c.is_whitespace())
}

fn text_of<'a>(sources: &'a Sources, file: &str) -> &'a str {
    std::str::from_utf8(&sources[file]).expect("Rust sources are UTF-8")
}

/// Reads all files under a directory, except build output and hidden files.
pub(crate) fn read_sources(directory: &Path) -> std::io::Result<Sources> {
    let mut sources = Sources::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name == "target" || name.starts_with('.') {
            continue;
        }
        if entry.file_type()?.is_dir() {
            let inside = read_sources(&entry.path())?;
            sources.extend(inside.into_iter().map(|(path, content)| (format!("{name}/{path}"), content)));
        } else {
            sources.insert(name, fs::read(entry.path())?);
        }
    }
    Ok(sources)
}

/// Returns the root directory of the workspace.
pub(crate) fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).expect("this crate is in node/crates/sim")
}

#[test]
fn the_code_of_every_mutant_is_found_once() {
    let sources = read_sources(workspace()).expect("the workspace can be read");
    let mutants = read();
    let edits = mutants.iter().flat_map(|mutant| mutant.edits().map(move |edit| (&mutant.name, edit)));
    let missing: Vec<String> =
        edits.filter_map(|(name, edit)| Some(format!("{name}: {}", edit.find(&sources).err()?))).collect();
    assert!(missing.is_empty(), "{}", missing.join("\n\n"));
}

#[test]
fn every_mutant_records_what_catches_it() {
    let unrecorded =
        Vec::from_iter(read().into_iter().filter(|mutant| mutant.caught_by.is_none()).map(|mutant| mutant.name));
    assert!(unrecorded.is_empty(), "run: cargo run --example mutants -- --record {}", unrecorded.join(" "));
}
