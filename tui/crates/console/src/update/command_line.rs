//! Runs the lines typed after `:`, which are CLI commands such as `kill n3` or console commands such as `job 17`.

use raftdeck_admin::command::{
    completion::{self, Hints},
    verbs::split,
};
use raftdeck_cluster::{
    history::simulation::{Goal, Stop},
    world::{fact::Slot, order::Order},
};
use raftdeck_text::{format_span_ms, values};

use super::{commands, groups, navigation, playback, rows};
use crate::{
    lists,
    model::{Model, Source, bindings::Direction, msg::Effect, view::View},
    style::theme::Theme,
};

/// The console's own commands, as (name, usage, description).
pub(crate) const CONSOLE_COMMANDS: [(&str, &str, &str); 10] = [
    ("node", "<NODE>", "put the cursor on a node"),
    ("log", "<NODE>", "show the details and the log of a node"),
    ("group", "<GROUP>", "select a Raft group"),
    ("job", "<ID>", "show a job"),
    ("at", "<HH:MM:SS[.mmm]>", "show a time of the day; in a simulation, since its start"),
    (
        "until",
        "election, leader, commit, fault, violation, event, end, or a time such as 12.5s",
        "go on to the next of these",
    ),
    ("sort", "<COLUMN>", "sort the list, or the nodes"),
    ("theme", "dark, light, colour-blind, mono", "change the colours"),
    ("filter", "<WORDS>", "filter the list"),
    ("context", "<NAME>", "go on to a cluster that the config file names"),
];

/// Returns the usage of the command being typed, and the completions of its last word.
pub(crate) fn hints(model: &Model, line: &str) -> Hints {
    let name = line.split(' ').next().unwrap_or_default();
    let Some((_, usage, description)) = CONSOLE_COMMANDS.iter().find(|(own, ..)| *own == name) else {
        return completion::hints(&model.verbs, line, &|kind| model.names(kind));
    };
    let words = match name {
        "node" | "log" => model.names("node"),
        "group" => model.live.listed_groups().iter().map(|group| group.id.to_string()).collect(),
        "until" => Stop::NAMED.map(|stop| stop.name.to_owned()).into(),
        "theme" => Theme::ALL.map(|theme| theme.name().to_owned()).into(),
        "context" => model.contexts.clone(),
        "sort" => model.list().iter().flat_map(|list| list.columns).map(|column| column.field.to_owned()).collect(),
        _ => Vec::new(),
    };
    Hints::offer(
        vec![format!("{name} {usage}"), (*description).to_owned()],
        words.into_iter().map(|word| (word, String::new())),
        line,
    )
}

/// Runs a line typed after `:`. A leading `raftdeck` is ignored, so that a shell command can be pasted.
pub(crate) fn run(model: &mut Model, line: &str) -> Result<Vec<Effect>, String> {
    let line = line.strip_prefix("raftdeck ").unwrap_or(line).trim_start();
    let (name, rest) = line.split_once(' ').map_or((line, ""), |(name, rest)| (name, rest.trim()));
    if name == "filter" {
        return navigation::set_filter(model, rest).map(|()| Vec::new());
    }
    let words = split(line)?;
    let words = Vec::from_iter(words.iter().map(String::as_str));
    // Show help for `help COMMAND` and `COMMAND --help`. Words after `--` are arguments, not options.
    let options = words.split(|word| *word == "--").next().unwrap_or_default();
    if name == "help" || options.iter().any(|word| matches!(*word, "--help" | "-h")) {
        let found = model.verbs.find(words.iter().copied().skip((name == "help").into()));
        let help = found
            .ok_or_else(|| format!("no such command: {}", if name == "help" { rest } else { name }))?
            .0
            .clone()
            .render_long_help();
        commands::show_text(model, line.to_owned(), help.to_string());
        return Ok(Vec::new());
    }
    match words[..] {
        ["node", word] => model.cursor = find_node(model, word)?.0,
        ["log", word] => {
            model.cursor = find_node(model, word)?.0;
            navigation::open_view(model, View::Log);
        }
        ["job", word] => {
            let id: u64 = word.parse().map_err(|_| format!("{word:?} is not a job id"))?;
            rows::open_page(model, &lists::jobs::LIST, id.to_string());
        }
        ["group", word] => groups::select_named(model, word)?,
        ["at", word] => seek_to_time(model, word)?,
        ["until", word] => run_until(model, word)?,
        ["sort", word] => sort(model, word)?,
        ["theme", word] => {
            model.skin.theme = Theme::parse(word)?;
            return Ok(vec![Effect::Repaint]);
        }
        ["context", _] if model.lesson.is_some() || !matches!(model.source, Source::Cluster) => {
            return Err("this console cannot switch clusters".into());
        }
        ["context", word] => return Ok(vec![Effect::Context(word.to_owned())]),
        ["context"] if model.contexts.is_empty() => {
            return Err("the config file names no cluster: add [contexts.NAME]".into());
        }
        ["context"] => return Err(format!("context needs an argument: {}", model.contexts.join(", "))),
        _ => {
            // Explain a console command with the wrong arguments, and pass anything else to the CLI's parser. `job`
            // with several arguments also goes to that parser.
            return match CONSOLE_COMMANDS.iter().find(|(own, ..)| *own == name && (name != "job" || rest.is_empty())) {
                Some((_, usage, _)) => Err(format!("{name} needs an argument: {usage}")),
                None if model.verbs.find([name]).is_none() && model.keys.named(name).is_some() => {
                    Err(format!("{name} takes no argument"))
                }
                None => commands::confirm_or_start_words(model, &words),
            };
        }
    }
    Ok(Vec::new())
}

/// Sorts the focused list by the named column. Outside a list, sorts the nodes.
fn sort(model: &mut Model, word: &str) -> Result<(), String> {
    let Some(list) = model.list() else { return Order::named(word).map(|order| model.order = order) };
    let names = Vec::from_iter(list.columns.iter().map(|column| column.field));
    let column = names
        .iter()
        .position(|name| *name == word)
        .ok_or_else(|| format!("no column {word:?}: use {}", names.join(", ")))?;
    rows::sort(model, list, Some(column));
    Ok(())
}

fn find_node(model: &Model, word: &str) -> Result<Slot, String> {
    let known = || model.live.nodes.iter().map(|n| n.name.as_str()).collect::<Vec<_>>().join(", ");
    model.live.slot_by_name(word).ok_or_else(|| format!("no node {word:?}: the cluster has {}", known()))
}

/// Seeks to a time of day. In a simulation, the time counts from its start.
fn seek_to_time(model: &mut Model, word: &str) -> Result<(), String> {
    let ms =
        parse_time_of_day(word).ok_or_else(|| format!("{word:?} is not a time: expected 12:04:21 or 12:04:21.4"))?;
    if matches!(model.source, Source::Simulation(_)) {
        playback::pause(model);
        playback::seek(model, ms);
        return Ok(());
    }
    let zone = model.skin.zone;
    // Convert the local time of day to UTC, wrapping around at midnight.
    let ms = (ms.cast_signed() - zone.offset_ms(model.shown().now.unix_ms)).rem_euclid(86_400_000).cast_unsigned();
    match (model.history.run_ms_of_day(ms), model.history.span()) {
        (Some(run_ms), _) => {
            playback::seek(model, run_ms);
            Ok(())
        }
        (None, Some((first, last))) => {
            let length = format_span_ms(last.run_ms.saturating_sub(first.run_ms));
            let first = zone.clock(first.unix_ms);
            let last = zone.clock(last.unix_ms);
            Err(format!("{word} is not in the history, which goes from {first} to {last} ({length})"))
        }
        (None, None) => Err("the history is empty".into()),
    }
}

/// Parses `12:04:21.4` to milliseconds since midnight.
fn parse_time_of_day(text: &str) -> Option<u64> {
    values::moment_ms(&format!("1970-01-01T{text}Z")).ok()
}

/// Seeks to the next event of the named kind. A simulation runs until one occurs, and also accepts `end` or a time.
fn run_until(model: &mut Model, word: &str) -> Result<(), String> {
    if let Some(stop) = Stop::NAMED.into_iter().find(|stop| stop.name == word) {
        playback::jump(model, Direction::Forward, stop);
        return Ok(());
    }
    let known = Stop::NAMED.map(|stop| stop.name).join(", ");
    let Source::Simulation(run) = &mut model.source else {
        return Err(format!("{word:?} is unknown: expected {known}"));
    };
    if word == "end" {
        run.set_goal(Goal::End);
        return Ok(());
    }
    // A number without a unit means seconds.
    let time = values::duration(word).or_else(|_| values::duration(&format!("{word}s")));
    let time = time.map_err(|_| format!("{word:?} is unknown: expected {known}, end, or a time such as 12.5s"))?;
    playback::pause(model);
    playback::seek(model, values::ms(time));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_of_day_are_parsed() {
        assert_eq!(parse_time_of_day("12:04:21.4"), Some(43_461_400));
        assert_eq!(parse_time_of_day("00:00:01"), Some(1000));
        for text in ["", "12", "24:00:00", "1:2:3.4567", "1:60:0", "a:b:c", "1:2:3."] {
            assert_eq!(parse_time_of_day(text), None, "{text:?}");
        }
    }
}
