//! What `y` copies: what is under the cursor, or the last command. In a question, `c` copies its command.

use raftdeck_control::text::values::shell_line;

use crate::{
    model::{Dialog, Model, lists, msg::Effect, view::View},
    style::theme::Tone,
    world::fact::Slot,
};

pub(crate) fn copy(model: &mut Model) -> Result<Vec<Effect>, String> {
    let text = text(model).filter(|text| !text.is_empty()).ok_or("nothing to copy here")?;
    model.notify(Tone::Good, format!("copied: {text}"));
    Ok(vec![Effect::Copy(text)])
}

fn text(model: &Model) -> Option<String> {
    let log = &model.browse.log;
    match (&model.dialog, model.view) {
        (Some(Dialog::Confirm(confirm)), _) => Some(confirm.command.line(&model.flags)),
        (_, View::Jobs) => lists::job_under_cursor(model).map(|job| show_job(model, job.id)),
        (_, View::Job) => Some(show_job(model, model.browse.job)),
        (_, View::Log) => log.held.and_then(|at| log.lines.get(at).cloned()),
        _ if !model.same_as.is_empty() => Some(model.same_as.clone()),
        _ => model.shown().node(Slot(model.cursor)).map(|node| format!("{} {}", node.name, node.api)),
    }
}

fn show_job(model: &Model, id: u64) -> String {
    shell_line(&[&["raftdeck".to_owned(), "job".to_owned(), id.to_string()], &model.flags[..]].concat())
}
