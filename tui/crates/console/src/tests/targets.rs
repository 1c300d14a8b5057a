//! Tests that every list action changes exactly the chosen objects, and that its confirmation names them.

use std::collections::BTreeSet;

use crossterm::event::KeyCode;
use proptest::{prelude::*, sample::select, test_runner::RngSeed};
use raftdeck_admin::{
    jobs::{self, errors},
    keys,
    queues::{limits, list::Queue},
    schedules, users, workers,
};
use raftdeck_shared::wire;

use super::fixture::{TestConsole, acts, status, toast};
use crate::{
    lists::{
        self,
        declaration::{Arity, List, ListAction},
        row::{Row, Table},
    },
    model::{
        Dialog,
        bindings::{self, Action, Binding, When},
        listing::FeedKind,
        msg::{Body, Effect},
    },
};

const OBJECTS: usize = 7;
const PAGE_ROWS: usize = 3;

#[derive(Clone, Debug)]
enum Step {
    Key(char),
    Mark,
    MarkAll,
    Filter(&'static str),
    /// The source returns its rows in another order.
    Move(usize),
}

#[derive(Clone, Debug)]
struct Object {
    /// The text by which a filter finds the object.
    name: String,
    row: Row,
    /// The argument by which a command refers to the object.
    argument: String,
}

/// Makes the row of an object as the source of its list does.
fn object(list: &str, action: &str, console: &TestConsole, number: usize, name: &str) -> Object {
    let id = number as u64 + 1;
    let own = name.to_owned();
    let known = |list: &List, id: &str| console.model.listed(list).rows().find(|row| row.id == id).unwrap().clone();
    let user = wire::User {
        name: own.clone(),
        tokens: vec![wire::TokenInfo { id: format!("t{id}"), expires_ms: 1 }],
        ..Default::default()
    };
    let (row, argument) = match list {
        "jobs" => {
            let state = if id == 2 { wire::JobState::Suspended } else { wire::JobState::Available };
            (
                jobs::list::row(&wire::Job { id, error: own, state: state.into(), ..Default::default() }, 0),
                id.to_string(),
            )
        }
        "errors" => {
            let (state, word) = match action {
                "cancel-group" => (wire::JobState::Retryable, "retryable"),
                _ => (wire::JobState::Discarded, "discarded"),
            };
            let group = wire::JobGroup { state: state.into(), handler: "h".into(), pattern: own, ..Default::default() };
            (errors::row(&group, &Default::default()).unwrap(), format!("state:{word} handler:h cause:{name}"))
        }
        "queues" => (
            Queue::of_status(&wire::QueueStatus { name: own.clone(), paused: id == 2, ..Default::default() }, None, 0)
                .row(),
            own,
        ),
        "limits" => (
            limits::Listed::of(&wire::QueueLimits { queue: own.clone(), running: Some(1), ..Default::default() }).row(),
            own,
        ),
        "schedules" => {
            let schedule = Some(wire::Schedule { name: own.clone(), ..Default::default() });
            (schedules::Schedule::of(&wire::ScheduleStatus { schedule, ..Default::default() }).row(), own)
        }
        "workers" => (
            workers::list::Worker::of(wire::Worker { name: own.clone(), quiet: id == 2, ..Default::default() }, 0)
                .row(),
            own,
        ),
        "tasks" => {
            let job = Some(wire::NewJob { handler: own.clone(), queue: "q".into(), ..Default::default() });
            (workers::tasks::Task::of(wire::Task { job, ..Default::default() }).row(), own)
        }
        "users" => (users::rows::user_row(&user), own),
        "tokens" => (users::tokens::Token::of_all(&[user])[0].row(), format!("t{id}")),
        "keys" => (
            keys::rows::key_row(&wire::KeyRow {
                whole_key: own.clone().into(),
                whole_value: Some("v".into()),
                ..Default::default()
            }),
            own,
        ),
        "locks" => (
            keys::locks::Claim::of(&wire::LockRow {
                lock: own,
                whole_key: format!("{name}/1").into(),
                ..Default::default()
            })
            .row(),
            format!("{name}/1"),
        ),
        "leases" => (
            keys::leases::Lease::of(&wire::LeaseRow { lease: 0xa0 + id as i64, first_key: own, ..Default::default() })
                .row(),
            format!("a{id}"),
        ),
        "nodes" | "cluster" => (known(&lists::nodes::LIST, name), own),
        "faults" => (known(&lists::faults::LIST, &format!("{name}:1")), format!("{name}:1")),
        "groups" => (known(&lists::groups::LIST, &format!("g{id}")), id.to_string()),
        "commands" => (known(&lists::commands::LIST, &id.to_string()), id.to_string()),
        new => panic!("the list {new} has actions: say here how its rows are made"),
    };
    Object { name: name.to_owned(), row, argument }
}

/// A console, the source of its list, and what the operator believes they have chosen.
struct Session {
    console: TestConsole,
    list: Option<&'static List>,
    objects: Vec<Object>,
    filter: &'static str,
    marked: BTreeSet<String>,
    is_all: bool,
}

impl Session {
    fn open(binding: &Binding, names: &[String]) -> Session {
        let place = binding.when.name();
        let mut console = TestConsole::new(OBJECTS as u64);
        console.model.live.set_local(true);
        for (node, name) in (1..).zip(names) {
            let mut raw = wire::NodeStatus {
                voters: (1..=OBJECTS as u64).collect(),
                role: wire::Role::Follower.into(),
                leader: 0,
                queues: Vec::new(),
                ..status(node)
            };
            match place {
                "nodes" | "cluster" | "faults" | "groups" => raw.name.clone_from(name),
                "commands" => drop(console.enter(&format!("submit echo -- {name}"))),
                _ => {}
            }
            if place == "faults" {
                raw.faults = vec![wire::Fault { id: 1, left_ms: 60_000, ..Default::default() }];
            }
            if place == "groups" {
                raw.groups = (1..=OBJECTS as u64)
                    .map(|id| wire::GroupStatus { id, replicas: vec![id], ..Default::default() })
                    .collect();
            }
            console.snapshot(raw);
            if binding.name == "restart" {
                console.lose(node);
            }
        }
        let objects = names
            .iter()
            .enumerate()
            .map(|(number, name)| object(place, binding.name, &console, number, name))
            .collect();
        let list = if let When::List(list) = binding.when { Some(list) } else { None };
        let mut session = Session { console, list, objects, filter: "", marked: BTreeSet::new(), is_all: false };
        let mut effects = session.console.enter(place);
        effects.extend(session.console.keys("z"));
        session.serve(effects);
        session
    }

    fn matching(&self) -> impl Iterator<Item = &Object> {
        self.objects.iter().filter(|object| object.name.contains(self.filter))
    }

    /// Answers the requests for rows in short pages. Returns the other effects.
    fn serve(&mut self, mut open: Vec<Effect>) -> Vec<Effect> {
        let mut others = Vec::new();
        while let Some(effect) = open.pop() {
            match effect {
                Effect::ReadList(list, part @ (FeedKind::Rows | FeedKind::Marks), request)
                    if Some(list) == self.list =>
                {
                    let all = self
                        .objects
                        .iter()
                        .filter(|object| !list.has_query || object.name.contains(&request.query.filter.text));
                    let from = &request.query.from;
                    let mut rows =
                        all.map(|object| object.row.clone()).skip_while(|row| !from.is_empty() && row.id != *from);
                    let page = rows.by_ref().take(if self.filter == "node-us" { OBJECTS } else { PAGE_ROWS }).collect();
                    let table = Table { next: rows.next().map(|row| row.id), ..page };
                    open.extend(self.console.tell(Body::Table(list.name, part, request.query, Ok(table.into()))));
                }
                Effect::Bind { command_id, commands } => {
                    open.extend(self.console.tell(Body::Bound(command_id, Ok(commands))));
                }
                Effect::Run { ref command, .. } => {
                    assert_is_as_its_words(&self.console, command);
                    others.push(effect);
                }
                other => others.push(other),
            }
        }
        acts(others)
    }

    fn under_cursor(&self) -> Option<String> {
        let Some(_) = self.list else { return Some(self.objects[self.console.model.cursor].argument.clone()) };
        let id = self.console.cursor();
        self.objects.iter().find(|object| object.row.id == id).map(|object| object.argument.clone())
    }

    fn take(&mut self, step: &Step) {
        let is_jobs = self.list == Some(&lists::jobs::LIST);
        let effects = match *step {
            Step::Key(key) => self.console.keys(&key.to_string()),
            Step::Mark => {
                if let Some(argument) = self.under_cursor()
                    && !self.is_all
                    && !self.marked.remove(&argument)
                {
                    self.marked.insert(argument);
                }
                self.console.keys(" ")
            }
            _ if self.list.is_none() => return,
            Step::MarkAll
                if !self.marked.is_empty() || self.matching().count() == 0 || (is_jobs && self.filter.is_empty()) =>
            {
                return;
            }
            Step::MarkAll => {
                self.marked = self.matching().map(|object| object.argument.clone()).collect();
                self.is_all = is_jobs;
                self.console.keys("a")
            }
            Step::Filter(word) => {
                self.filter = word;
                self.marked.clear();
                self.is_all = false;
                self.console.enter(&format!("filter {word}"))
            }
            Step::Move(by) => {
                self.objects.rotate_left(by);
                crate::update::feeds::expire(&mut self.console.model);
                self.console.tell(Body::Tick)
            }
        };
        self.serve(effects);
    }

    /// Returns the objects that a command's words refer to.
    fn meant(&self, words: &[String]) -> Vec<String> {
        // A query begins with the states to which its action applies.
        let conditions = match words {
            [_, option, query] if option == "--query" => query.split_once(' ').map(|(_, conditions)| conditions),
            _ => None,
        };
        if let Some(queue) = conditions.and_then(|conditions| conditions.strip_prefix("queue:")) {
            return vec![queue.to_owned()];
        }
        if self.is_all && conditions == Some(self.filter) {
            return self.matching().map(|object| object.argument.clone()).collect();
        }
        let arguments = words.iter().flat_map(|word| word.split(','));
        arguments.filter(|word| self.objects.iter().any(|object| object.argument == *word)).map(str::to_owned).collect()
    }

    /// Runs an action to its end. Returns the objects that it changes, or whose form it opens.
    fn act(&mut self, binding: &Binding, chosen: &[String]) -> Vec<String> {
        let effects = crate::update::actions::run_by_name(&mut self.console.model, binding);
        let mut effects = self.serve(effects);
        match self.console.model.dialog.clone() {
            Some(Dialog::Form(form)) => return self.meant(&form.words()),
            Some(Dialog::Confirm(confirm)) => {
                let screen = self.console.draw(84, 70);
                let question = &screen[screen.find("Confirm on demo-5").expect(&screen)..screen.find("Do it").unwrap()];
                let squeezed = |text: &str| text.replace([' ', '\n', '│'], "");
                for named in if self.is_all { vec![self.filter.to_owned()] } else { chosen.to_vec() } {
                    assert!(squeezed(question).contains(&squeezed(&named)), "{named} is not in\n{screen}");
                }
                effects = if question.contains("to continue") {
                    self.console.keys(&confirm.command.phrase());
                    self.console.press(KeyCode::Enter)
                } else {
                    self.console.keys("y")
                };
            }
            _ => {}
        }
        let changed = acts(effects).into_iter().flat_map(|effect| match effect {
            Effect::Run { command, .. } => self.meant(command.words()),
            Effect::Stop(command_id) => vec![command_id.0.to_string()],
            other => panic!("{other:?}"),
        });
        changed.collect()
    }
}

/// Returns the maximum number of objects that an action takes, or `None` if it does not act on chosen objects.
fn capacity(binding: &Binding) -> Option<usize> {
    match binding.action {
        Action::OnNodes(operation) | Action::OnRows(ListAction::Apply(operation)) => Some(match operation.arity {
            Arity::One => 1,
            // A cut needs another side.
            Arity::Together if operation.verb() == "cut" => OBJECTS - 1,
            Arity::Each | Arity::Together => OBJECTS,
        }),
        Action::OnRows(ListAction::Stop) => Some(OBJECTS),
        Action::OnRows(ListAction::Form(form)) => form.edits.then_some(1),
        Action::Form(_) => match binding.name {
            "disk" | "freeze" | "clock" => Some(1),
            "link" => Some(2),
            _ => None,
        },
        _ => None,
    }
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => select(vec!['j', 'j', 'j', 'k', 'G', 'g', 'o', 'O']).prop_map(Step::Key),
        3 => Just(Step::Mark),
        2 => Just(Step::MarkAll),
        1 => select(vec!["node-eu", "node-us", "production-1b"]).prop_map(Step::Filter),
        1 => (1..OBJECTS).prop_map(Step::Move),
    ]
}

fn check_actions(cases: u32) {
    let config =
        ProptestConfig { rng_seed: RngSeed::Fixed(65), max_shrink_iters: 20, ..ProptestConfig::with_cases(cases) };
    proptest!(config, |(
        names in prop::collection::btree_set("-?queue-node-(eu|us|日本|é)-production-1b?(-in-a-zone-with-a-long-name)?", OBJECTS),
        steps in prop::collection::vec(step(), 0..14)
    )| {
        let names = Vec::from_iter(names);
        for binding in bindings::ALL.iter() {
            let Some(capacity) = capacity(binding) else { continue };
            let mut session = Session::open(binding, &names);
            steps.iter().for_each(|step| session.take(step));
            let marked = Vec::from_iter(session.marked.clone());
            let chosen = if marked.is_empty() { Vec::from_iter(session.under_cursor()) } else { marked };
            let mut changed = session.act(binding, &chosen);
            changed.sort();
            let expected = if chosen.len() <= capacity { chosen } else { Vec::new() };
            let said = toast(&session.console);
            prop_assert_eq!(changed, expected, "{} in {}: {}", binding.name, binding.when.name(), said);
        }
    });
}

#[test]
fn an_action_changes_the_chosen_objects_and_names_them() {
    check_actions(2);
}

#[test]
#[ignore = "24 sessions"]
fn an_action_changes_the_chosen_objects_and_names_them_in_many_sessions() {
    check_actions(24);
}

#[test]
fn nothing_is_marked_if_not_all_rows_can_be() {
    let mut console = TestConsole::healthy();
    console.enter("keys");
    let page =
        || Table { next: Some("b".into()), ..Table::from_iter([object("keys", "", &TestConsole::new(1), 0, "a").row]) };
    console.answer(&lists::keys::LIST, FeedKind::Rows, page());
    console.keys("a");
    console.answer(&lists::keys::LIST, FeedKind::Marks, page());
    assert_eq!(acts(console.keys("D")), []);
    assert_eq!(toast(&console), "the other pages are still being marked");
    console.answer(&lists::keys::LIST, FeedKind::Marks, Table { is_partial: true, ..page() });
    assert!(
        toast(&console).starts_with("nothing is marked") && console.model.listing(&lists::keys::LIST).marks.is_empty()
    );
}

#[test]
fn the_word_leader_means_the_node_that_led_when_it_was_typed() {
    let mut console = TestConsole::healthy();
    console.enter("partition leader,n1");
    console.status(wire::NodeStatus { role: wire::Role::Leader.into(), term: 8, leader: 3, ..status(3) });
    assert_eq!(console.keys("y"), [super::fixture::run(1, "cut n2,n1")]);

    let group = |id| wire::GroupStatus {
        id,
        leader: id + 2,
        in_touch: true,
        voters: (1..=5).collect(),
        last: 1,
        ..Default::default()
    };
    let mut console = TestConsole::new(5);
    (1..=5).for_each(|id| console.snapshot(wire::NodeStatus { groups: vec![group(1), group(2)], ..status(id) }));
    console.enter("group g2");
    console.enter("kill leader");
    assert!(console.draw(80, 24).contains("Kill n4?"), "{}", console.draw(80, 24));
}

#[test]
fn each_list_of_the_cluster_is_a_command_of_the_same_name() {
    for list in lists::ALL.iter().filter(|list| list.name != "commands") {
        let name = if list.name == "keys" { "keys get" } else { list.name };
        assert!(super::fixture::VERBS.named(name).is_some_and(|verb| !verb.changes_cluster()), "{name}");
    }
}

/// Asserts that a command equals the result of parsing its own words, which the operator may copy. The selection tests
/// cover queries.
fn assert_is_as_its_words(console: &TestConsole, command: &raftdeck_admin::command::Command) {
    let words = Vec::from_iter(command.words().iter().map(String::as_str));
    let parsed = console.model.verbs.parse(&words).unwrap();
    if !words.contains(&"--query") {
        assert_eq!(format!("{parsed:?}"), format!("{command:?}"));
    }
}
