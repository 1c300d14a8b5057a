//! Commands that are typed with an argument: those of the command line, such as `kill n3`, and the console's own, such as
//! `job 17`.

use raftdeck_control::{
    commands::Command,
    text::{span_ms, values},
};

use super::{commands, groups, navigation, playback};
use crate::{
    history::simulation::{Goal, Stop},
    model::{Model, Source, bindings::Direction, msg::Effect, view::View},
    style::{text::clock, theme::Theme},
    world::{fact::Slot, order::Order},
};

const OWN: [(&str, &str); 9] = [
    ("node", "<NODE>"),
    ("log", "<NODE>"),
    ("group", "<GROUP>"),
    ("job", "<ID>"),
    ("at", "<HH:MM:SS[.mmm]> (UTC; in a simulation since its start)"),
    ("until", "election, leader, commit, fault, violation, event, end, or a time such as 12.5s"),
    ("sort", "listed, name, role, term, last, lag, fault"),
    ("theme", "dark, light, colour-blind, mono"),
    ("filter", "<WORDS>"),
];

/// Returns all commands that take an argument, with their usage.
pub(crate) fn usages() -> impl Iterator<Item = (&'static str, &'static str)> {
    let commands = Command::usages().iter().map(|(name, takes)| (name.as_str(), takes.as_str()));
    commands.chain(OWN)
}

/// Splits as a shell does, but has no comments.
fn split(line: &str) -> Result<Vec<String>, &'static str> {
    // A typed line has no control characters.
    let words = shlex::split(&line.replace('#', "\u{1}")).ok_or("a quote is not closed")?;
    Ok(words.iter().map(|word| word.replace('\u{1}', "#")).collect())
}

pub(crate) fn run(model: &mut Model, name: &str, word: &str) -> Result<Vec<Effect>, String> {
    // `pause` alone pauses the screen; `pause QUEUE` pauses a queue.
    if name == "pause-node" || Command::usages().iter().any(|(known, _)| known == name) {
        if model.read_only {
            return Err(format!("read-only mode: {name} is disabled"));
        }
        commands::check_live(model, name)?;
        let words = split(word)?;
        return commands::ask_words(model, std::iter::once(name).chain(words.iter().map(String::as_str)));
    }
    match name {
        "node" => model.cursor = node(model, word)?.0,
        "log" => {
            model.cursor = node(model, word)?.0;
            return Ok(navigation::go(model, View::Log));
        }
        "job" => {
            let id = word.parse().map_err(|_| format!("{word:?} is not a job id"))?;
            return Ok(navigation::job(model, id));
        }
        "group" => groups::select_named(model, word)?,
        "at" => at(model, word)?,
        "until" => until(model, word)?,
        "sort" if model.view != View::Cluster => return Err("this list is sorted with o and O".into()),
        "sort" => model.order = Order::named(word)?,
        "theme" => {
            model.skin.theme = Theme::parse(word)?;
            return Ok(vec![Effect::Repaint]);
        }
        "filter" => navigation::set_filter(model, word)?,
        _ => {
            let known: Vec<&str> = usages().map(|(name, _)| name).collect();
            return Err(format!("{name:?} takes no argument; these do: {}", known.join(", ")));
        }
    }
    Ok(Vec::new())
}

fn node(model: &Model, word: &str) -> Result<Slot, String> {
    let known = || model.live.nodes.iter().map(|n| n.name.as_str()).collect::<Vec<_>>().join(", ");
    model.live.called(word).ok_or_else(|| format!("no node {word:?}: the cluster has {}", known()))
}

/// Shows a time of the day, or of the simulation.
fn at(model: &mut Model, word: &str) -> Result<(), String> {
    let ms = of_day_ms(word).ok_or_else(|| format!("{word:?} is not a time: expected 12:04:21 or 12:04:21.4"))?;
    if matches!(model.source, Source::Simulation(_)) {
        playback::hold(model);
        playback::to(model, ms);
        return Ok(());
    }
    match (model.history.run_ms_of_day(ms), model.history.span()) {
        (Some(run_ms), _) => {
            playback::to(model, run_ms);
            Ok(())
        }
        (None, Some((first, last))) => {
            let length = span_ms(last.run_ms.saturating_sub(first.run_ms));
            let (first, last) = (clock(first.unix_ms), clock(last.unix_ms));
            Err(format!("{word} is not in the history, which goes from {first} to {last} ({length})"))
        }
        (None, None) => Err("the history is empty".into()),
    }
}

/// Parses `12:04:21.4` to milliseconds since midnight.
fn of_day_ms(text: &str) -> Option<u64> {
    values::moment_ms(&format!("1970-01-01T{text}Z")).ok()
}

/// Moves to the next event of a kind. A simulation runs until there is one, or until a time.
fn until(model: &mut Model, word: &str) -> Result<(), String> {
    if let Some(stop) = Stop::NAMED.into_iter().find(|stop| stop.name == word) {
        playback::jump(model, Direction::Forward, stop);
        return Ok(());
    }
    let known = Stop::NAMED.map(|stop| stop.name).join(", ");
    let Source::Simulation(run) = &mut model.source else {
        return Err(format!("{word:?} is unknown: expected {known}"));
    };
    if word == "end" {
        run.go_on(Goal::End);
        return Ok(());
    }
    let time = values::duration(word).or_else(|_| values::duration(&format!("{word}s")));
    let time = time.map_err(|_| format!("{word:?} is unknown: expected {known}, end, or a time such as 12.5s"))?;
    playback::hold(model);
    playback::to(model, values::ms(time));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_sign_begins_no_comment() {
        assert_eq!(split("#1 'a b' c#").unwrap(), ["#1", "a b", "c#"]);
    }

    #[test]
    fn times_of_day_are_parsed() {
        assert_eq!(of_day_ms("12:04:21.4"), Some(43_461_400));
        assert_eq!(of_day_ms("00:00:01"), Some(1000));
        for text in ["", "12", "24:00:00", "1:2:3.4567", "1:60:0", "a:b:c", "1:2:3."] {
            assert_eq!(of_day_ms(text), None, "{text:?}");
        }
    }
}
