//! Runs an action, whether it was triggered by a key or chosen by name.

use raftdeck_cluster::{history::simulation::Stop, world::fact::Slot};
use raftdeck_text::tone::Tone;

use super::{
    clock, commands, copy, groups, history, job, leaving, navigation, picture, playback, register, rows, targets,
};
use crate::{
    lists,
    model::{
        Dialog, Model, Palette, Source,
        bindings::{Action, Binding, Direction, When},
        form,
        msg::Effect,
        text_field::Field,
        view::View,
    },
    style::theme::Theme,
};

/// How many lines page up and page down move. The logs pane moves by twice as many entries.
const PAGE: isize = 10;

/// Runs an action that was chosen by name. An action that needs a cursor is refused if that cursor is not on screen.
pub(crate) fn run_by_name(model: &mut Model, binding: &Binding) -> Vec<Effect> {
    let when = if binding.when == When::NodeWithoutProblems { When::Node } else { binding.when };
    if matches!(when, When::Node | When::Problems | When::List(_) | When::Lists)
        && !when.is_active_in(model.key_context())
    {
        show_unavailable_hint(model, binding.name, when);
        return Vec::new();
    }
    // If a list has the same name as the view, focus that list rather than just opening the view.
    let action = match (binding.action, lists::named(binding.name)) {
        (Action::Go(_), Some(list)) => Action::List(list),
        (action, _) => action,
    };
    run_action(model, action)
}

pub(crate) fn show_unavailable_hint(model: &mut Model, name: &str, when: When) {
    let notice = model.keys.unavailable_hint(name, when, model.key_context());
    model.notify(Tone::Warn, notice);
}

/// Runs an action. If it is refused, shows why.
pub(crate) fn run_action(model: &mut Model, action: Action) -> Vec<Effect> {
    let done = perform(model, action);
    commands::effects_or_warn(model, done)
}

/// Checks that the action is allowed, and runs it. The error is the reason for a refusal.
fn perform(model: &mut Model, action: Action) -> Result<Vec<Effect>, String> {
    let action = picture::map_clicker_key(model, action);
    // An action that changes the cluster needs a writable console that is showing the present.
    let row = model.keys.rows.iter().find(|row| row.binding.action == action);
    if let Some(row) = row
        && action.changes_cluster(&model.verbs)
    {
        if model.read_only {
            return Err(format!("read-only mode: {} is disabled ({})", row.label(), row.binding.help));
        }
        commands::check_live(model, row.binding.name)?;
    }
    if let Some(verb) = action.verb(&model.verbs) {
        model.check_verb(verb)?;
    }
    // The focused list gets the first chance to handle the action.
    let list = model.list();
    if let Some(list) = list
        && model.view != View::Page
    {
        model.browse.focused.insert(model.view, list);
        if handle_in_list(model, list, action)? {
            return Ok(Vec::new());
        }
    }
    if model.view == View::History && history::handle(model, action)? {
        return Ok(Vec::new());
    }
    match action {
        Action::Quit => return Ok(leaving::quit(model)),
        Action::Suspend => return Ok(vec![Effect::Suspend]),
        Action::Repaint => return Ok(vec![Effect::Repaint]),
        Action::Screenshot => return Ok(vec![Effect::Screenshot]),
        Action::Record => return toggle_recording(model),
        Action::Copy => return copy::copy(model),
        Action::Mouse => return Ok(toggle_mouse(model)),
        Action::OnNodes(operation) => return commands::apply(model, operation),
        Action::OnRows(list_action) => {
            return list.map_or(Ok(Vec::new()), |list| rows::run_action(model, list, list_action));
        }

        Action::Heal => return commands::confirm_or_start_words(model, &["heal"]),
        Action::Fix => {
            let finding = model.selected_problem().ok_or("this problem has ended")?;
            return rows::follow_remedy(model, &finding);
        }
        Action::ShowTab => return commands::terminal_tab(model, false),
        Action::CloseTab => return commands::terminal_tab(model, true),
        Action::StageJob => return job::stage(model),
        Action::WriteRegister => return register::write(model),
        Action::ReadRegister => return register::read(model),
        // The slow demo submits a sample job without a form. In the picture, the form is prefilled with the selected node.
        Action::Form(spec) if *spec == form::SUBMIT && model.live.is_throwaway() && model.live.is_slow_motion() => {
            return commands::submit_sample(model);
        }
        Action::Form(spec) if *spec == form::SUBMIT && model.view == View::Cluster && model.is_picture_layout() => {
            commands::open_submit_to_node(model)?;
        }
        Action::Form(spec) => commands::open_form(model, spec, |_| None)?,
        Action::Help => model.dialog = Some(Dialog::Palette(Palette { help: true, ..Palette::default() })),
        Action::Palette => model.dialog = Some(Dialog::Palette(Palette::default())),
        Action::Filter => {
            model.filter_target().ok_or("this view has nothing to filter")?;
            // Add a trailing space, ready for the next word.
            let text = model.filter().map_or_else(String::new, |filter| format!("{} ", filter.text.trim_end()));
            model.dialog = Some(Dialog::Filter(Field::new(&text)));
        }
        Action::Go(View::Cluster) => picture::open_overview(model),
        Action::Picture => picture::open(model),
        Action::NextTab => return perform(model, model.tab().next().action()),
        Action::Go(View::Election) if model.view == View::History => {
            history::select_election(model);
            navigation::open_view(model, View::Election);
        }
        Action::Go(view) => navigation::open_view(model, view),
        Action::List(list) => rows::show(model, list),
        Action::Open => return navigation::open(model),
        Action::NextNode => navigation::next_node(model),
        Action::Group(by) => groups::step(model, by)?,
        Action::NextMatch => navigation::go_to_match(model, Direction::Forward)?,
        Action::PreviousMatch => navigation::go_to_match(model, Direction::Back)?,
        Action::Mark if !When::Node.is_active_in(model.key_context()) => {
            show_unavailable_hint(model, "mark", When::Node);
        }
        Action::Mark if model.cursor < model.live.nodes.len() => {
            navigation::toggle(&mut model.marked, Slot(model.cursor));
        }
        Action::Mark | Action::MarkAll | Action::Details => {}
        Action::Back => navigation::back(model),
        Action::Up => navigation::scroll(model, -1),
        Action::Down => navigation::scroll(model, 1),
        Action::PageUp => navigation::scroll(model, -PAGE),
        Action::PageDown => navigation::scroll(model, PAGE),
        Action::Left => navigation::move_sideways(model, Direction::Back),
        Action::Right => navigation::move_sideways(model, Direction::Forward),
        Action::Oldest => navigation::scroll(model, isize::MIN),
        Action::Newest => navigation::scroll(model, isize::MAX),
        Action::AllEvents => {
            model.shows_all_events = !model.shows_all_events;
            model.events_pane_end = None;
        }
        Action::NextPane => picture::cycle_focus(model, 1),
        Action::PreviousPane => picture::cycle_focus(model, -1),
        Action::SwitchLayout => picture::switch_layout(model),
        Action::Matrix => picture::switch_matrix(model),
        Action::NextMessage => picture::open_next_message(model)?,
        Action::SlowReplay => picture::replay(model)?,
        Action::Range => model.range = model.range.next(),
        Action::Zoom => model.zoom = !model.zoom,
        Action::Sort | Action::Reverse if model.view != View::Cluster => {
            return Err("this view has nothing to sort".into());
        }
        Action::Sort => {
            model.order = model.order.next();
            let by = model.order.by.name();
            model.notify(Tone::Plain, format!("nodes sorted by {by}"));
        }
        Action::Reverse => model.order.reversed = !model.order.reversed,
        Action::DropMessage => return clock::drop_message(model),
        // In slow motion, the time keys control the cluster's clock. Otherwise, they control playback.
        Action::Pause if model.keys_control_clock() => clock::toggle(model),
        Action::Event(Direction::Forward) if model.keys_control_clock() => clock::step(model, clock::QUIET_PERIOD_MS),
        Action::Step(Direction::Forward) if model.keys_control_clock() => clock::step(model, playback::STEP_MS),
        Action::Slower if model.keys_control_clock() => clock::change_speed(model, Direction::Back),
        Action::Faster if model.keys_control_clock() => clock::change_speed(model, Direction::Forward),
        Action::Pause => playback::toggle_pause(model),
        Action::Live => playback::go_to_end(model),
        Action::Step(direction) => playback::step(model, direction),
        Action::Event(direction) => {
            playback::jump(model, direction, if model.shows_all_events { Stop::OBSERVATION } else { Stop::EVENT });
        }
        Action::Jump(direction) => playback::jump(model, direction, Stop::TURN),
        Action::Slower => playback::change_speed(model, Direction::Back),
        Action::Faster => playback::change_speed(model, Direction::Forward),
        Action::Theme => {
            let index = Theme::ALL.iter().position(|theme| *theme == model.skin.theme).unwrap_or_default();
            model.skin.theme = Theme::ALL[(index + 1) % Theme::ALL.len()];
            model.notify(Tone::Plain, format!("theme {}", model.skin.theme.name()));
        }
    }
    Ok(Vec::new())
}

/// Handles the actions that have a special meaning in a list. Returns false for any other action.
fn handle_in_list(model: &mut Model, list: &'static lists::declaration::List, action: Action) -> Result<bool, String> {
    match action {
        Action::Mark => {
            targets::toggle_mark(model, list)?;
            rows::select(model, list, model.listed(list).cursor + 1);
        }
        Action::MarkAll => targets::mark_all(model, list)?,
        Action::Details => rows::open_details(model, list),
        Action::NextPane => rows::cycle_list(model, list, 1),
        Action::PreviousPane => rows::cycle_list(model, list, -1),
        Action::Sort => {
            // Sort by the next column that has any values. After the last one, return to the original order.
            let listed = model.listed(list);
            let from = model.listing(list).sort.map_or(0, |column| column + 1);
            let has_values = |index: &usize| listed.rows().any(|row| row.get(list.columns[*index].field).is_some());
            rows::sort(model, list, (from..list.columns.len()).find(has_values));
        }
        Action::Reverse => model.listing_mut(list).is_reversed ^= true,
        _ => return Ok(false),
    }
    Ok(true)
}

fn toggle_recording(model: &mut Model) -> Result<Vec<Effect>, String> {
    if matches!(model.source, Source::Recording) {
        return Err("this is already a recording".into());
    }
    let on = model.recording.is_none();
    if !on {
        model.recording = None;
    }
    Ok(vec![Effect::Record(on)])
}

fn toggle_mouse(model: &mut Model) -> Vec<Effect> {
    let is_on = model.mouse != Some(true);
    model.mouse = Some(is_on);
    let notice = if is_on {
        "clicks select and the wheel scrolls; hold shift to select text"
    } else {
        "the terminal has the mouse again"
    };
    model.notify(Tone::Plain, notice);
    vec![Effect::Mouse(is_on)]
}
