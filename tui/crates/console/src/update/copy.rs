//! The clipboard. `y` copies the item under the cursor or the last command, and `c` copies a confirmation's command.

use raftdeck_cluster::world::fact::Slot;
use raftdeck_text::{cells::clean, shell_line, tone::Tone};

use super::{commands, targets};
use crate::{
    lists::row::{Row, Value},
    model::{Dialog, Model, msg::Effect, view::View},
};

/// Maximum length of a copied text. Terminals drop anything over 100,000 bytes of base64.
const BYTES_MAX: usize = 74_994;

pub(crate) fn copy(model: &mut Model) -> Result<Vec<Effect>, String> {
    let text = text_to_copy(model).filter(|text| !text.is_empty()).ok_or("nothing to copy here")?;
    if text.len() > BYTES_MAX {
        return Err(format!("this has {} bytes, and terminals copy {BYTES_MAX}: use the command line", text.len()));
    }
    // A page may hold a secret, so show only its size.
    let notice = if model.view == View::Page { format!("{} bytes", text.len()) } else { clean(&text) };
    model.notify(Tone::Good, format!("copied: {notice}"));
    Ok(vec![Effect::Copy(text)])
}

fn text_to_copy(model: &Model) -> Option<String> {
    let log = &model.browse.log;
    match (&model.dialog, model.view) {
        (Some(Dialog::Confirm(confirm)), _) => {
            let cluster = commands::snapshot(model);
            let all = [&confirm.command].into_iter().chain(&confirm.more);
            Some(Vec::from_iter(all.map(|command| command.restricted_line(&cluster, &model.flags))).join("; "))
        }
        _ if model.list().is_some() => {
            Some(Vec::from_iter(targets::rows(model).ok()?.iter().map(|row| row_text(model, row))).join("\n"))
        }
        (_, View::History) => model.history_view().episode().map(|episode| {
            let at = model.skin.zone.full(episode.at_ms, model.live.now.unix_ms);
            format!("{at}: {} -> {}", episode.cause.replacen("YOU ", "You ", 1), episode.outcome)
        }),
        (_, View::Log) => log.selected_line.and_then(|index| log.lines.get(index).cloned()),
        _ if !model.shell_command.is_empty() => Some(model.shell_command.clone()),
        _ => model.shown().node(Slot(model.cursor)).map(|node| format!("{} {}", node.name, node.api)),
    }
}

/// Returns the text to copy for a row. On a details page, that is the row's content or output. In a list, it is the
/// row's `copy` text or its command. If the row has none of these, we copy all its fields.
fn row_text(model: &Model, row: &Row) -> String {
    let lines = |value: &Value| value.detail_lines(model.skin.zone, model.shown().now.unix_ms).join("\n");
    let fields = |between| {
        Vec::from_iter(row.fields.iter().map(|(name, value, _)| format!("{name}: {}", lines(value)))).join(between)
    };
    let given = |name| row.argument_value(name).map(str::to_owned);
    if model.view == View::Page {
        return given("content")
            .or_else(|| row.get("output").map(|(value, _)| lines(value)))
            .unwrap_or_else(|| fields("\n"));
    }
    let command =
        given("command").map(|line| format!("raftdeck {line} {}", shell_line(&model.flags)).trim_end().to_owned());
    given("copy").or(command).unwrap_or_else(|| fields(", "))
}
