//! The console's tasks against a gRPC server that stops and restarts.

use std::{sync::Arc, time::Duration};

use raftdeck_admin::connect::target::Target;
use raftdeck_cluster::world::{fact::Fact, node::Conn};
use raftdeck_shared::{
    ids::NodeId,
    wire::{self, observe_event::Event},
};
use raftdeck_test_support::{fake::FakeNode, ports::Ports};
use tokio::{sync::mpsc, time::timeout};

use super::{
    fake::{Received, Script},
    fixture::{run, status},
};
use crate::{
    io::{
        rpc::Rpc,
        streams::{Clock, EventSender},
    },
    model::{
        Model,
        msg::{Body, CommandId, Msg},
    },
    style::{
        glyphs::UNICODE,
        theme::{Skin, Theme},
    },
    update::update,
};

/// Limit for each step, so that a test fails instead of hanging.
const TIMEOUT: Duration = Duration::from_secs(30);

struct Console {
    model: Model,
    inbox: mpsc::Receiver<Msg>,
    sender: EventSender,
    rpc: Rpc,
}

impl Console {
    fn watching(addresses: &[String]) -> Console {
        let (queue, inbox) = mpsc::channel(64);
        let sender = EventSender {
            queue,
            newest: Arc::default(),
            retry: Arc::default(),
            group: Default::default(),
            clock: Clock::start(),
        };
        let target = Target::of_addresses(addresses).expect("addresses");
        let rpc = Rpc::open(&target, &sender).expect("not empty");
        let mut model = Model::new(String::new(), Skin::new(Theme::Mono, UNICODE));
        for address in addresses {
            model.add_fact(Fact::Member { id: None, name: address.clone(), api: address.clone() });
        }
        Console { model, inbox, sender, rpc }
    }

    /// Handles messages until the model meets the condition.
    async fn until(&mut self, what: &str, wanted: impl Fn(&Model) -> bool) {
        let reached = async {
            while !wanted(&self.model) {
                tokio::select! {
                    Some(msg) = self.inbox.recv() => self.handle(msg),
                    () = self.sender.newest.changed() => {}
                }
                for msg in self.sender.newest.take() {
                    self.handle(msg);
                }
            }
        };
        if timeout(TIMEOUT, reached).await.is_err() {
            panic!("timed out waiting for {what}; nodes {:?}", self.model.live.nodes);
        }
    }

    fn handle(&mut self, msg: Msg) {
        for effect in update(&mut self.model, msg) {
            self.rpc.start(effect);
        }
    }

    async fn outcome(&mut self, command_id: u64) -> Result<String, String> {
        let mut output = String::new();
        let answer = async {
            loop {
                match self.inbox.recv().await.expect("the queue is open").body {
                    Body::Done(CommandId(id), outcome) if id == command_id => {
                        return outcome.map(|last| output + &last);
                    }
                    Body::Output(CommandId(id), bytes) if id == command_id => {
                        output += &String::from_utf8_lossy(&bytes);
                    }
                    _ => {}
                }
            }
        };
        timeout(TIMEOUT, answer).await.expect("the command ends")
    }
}

fn committed(seq: u64) -> Event {
    let observation = wire::Observation {
        seq,
        boot_id: "boot-1".into(),
        at_ms: seq,
        node: 1,
        term: 7,
        what: Some(wire::observation::What::Committed(wire::EntriesCommitted {
            index: 1841 + seq,
            on_disk: Vec::new(),
        })),
        ..Default::default()
    };
    Event::Observations(wire::Observations { list: vec![observation], sent: Vec::new() })
}

async fn received(fake: &Script) -> Received {
    timeout(TIMEOUT, fake.received.lock().await.recv())
        .await
        .expect("the console sends a request")
        .expect("the node runs")
}

#[tokio::test]
async fn a_stream_resumes_after_its_node_restarts() {
    let first = wire::NodeStatus { observation_seq: 6, ..status(1) };
    let ports = Ports::reserve();
    let fake = FakeNode::start_at(ports.api(1), Script::new(first.clone()));
    let mut console = Console::watching(&[fake.api.to_string()]);
    console.until("live", |m| m.live.live() == 1).await;
    assert_eq!((console.model.live.nodes[0].id, console.model.live.nodes[0].name.as_str()), (Some(NodeId(1)), "n1"));
    assert_eq!(console.model.live.cluster_id, "demo-5", "the first status names the cluster");
    assert_eq!(received(&fake).await, Received::Observe { from_seq: None, boot_id: String::new() });
    fake.send(committed(7));
    fake.send(Event::Status(wire::NodeStatus { commit: 1848, ..first.clone() }));
    fake.send(Event::Dropped(3));
    console
        .until("all events", |m| {
            let node = &m.live.nodes[0];
            node.seen_seq == 7 && node.dropped == 3 && node.last_status().is_some_and(|s| s.commit == 1848)
        })
        .await;

    fake.kill().await;
    console.until("retrying", |m| matches!(m.live.nodes[0].conn, Conn::Retrying { .. })).await;
    assert!(console.model.live.nodes[0].last_status().is_some(), "its last status is kept");
    let fake = FakeNode::start_at(ports.api(1), Script::new(first));
    console.until("live again", |m| m.live.live() == 1).await;
    assert_eq!(received(&fake).await, Received::Observe { from_seq: Some(8), boot_id: "boot-1".into() });
}

#[tokio::test]
async fn a_restarted_node_is_observed_from_its_first_observation() {
    let ports = Ports::reserve();
    let fake = FakeNode::start_at(ports.api(1), Script::new(wire::NodeStatus { observation_seq: 50, ..status(1) }));
    let mut console = Console::watching(&[fake.api.to_string()]);
    console.until("live", |m| m.live.live() == 1).await;
    fake.kill().await;
    console.until("retrying", |m| m.live.live() == 0).await;
    let again = wire::NodeStatus { boot_id: "boot-1b".into(), observation_seq: 2, ..status(1) };
    let fake = FakeNode::start_at(ports.api(1), Script::new(again));
    console.until("live again", |m| m.live.live() == 1).await;
    fake.send(committed(1));
    console.until("its first observation", |m| m.live.nodes[0].seen_seq == 1).await;
}

/// The connection to a node that hangs stays open.
#[tokio::test]
async fn a_node_that_hangs_is_silent_until_its_next_message() {
    let fake = FakeNode::start(Script::new(status(1)));
    let mut console = Console::watching(&[fake.api.to_string()]);
    console.until("live", |m| m.live.live() == 1).await;
    console.until("silent", |m| matches!(m.live.nodes[0].conn, Conn::Silent { .. })).await;
    fake.send(Event::StillHere(0));
    console.until("live again", |m| m.live.live() == 1).await;
}

#[tokio::test]
async fn a_full_queue_drops_observations_and_counts_them() {
    let fake = FakeNode::start(Script::new(status(1)));
    let mut console = Console::watching(&[fake.api.to_string()]);
    console.until("live", |m| m.live.live() == 1).await;
    // The queue of this console holds 64 messages and is not read now.
    (1..=200).for_each(|seq| fake.send(committed(seq)));
    fake.send(Event::Status(wire::NodeStatus { commit: 9999, ..status(1) }));
    timeout(TIMEOUT, console.sender.newest.changed()).await.expect("a status arrives although the queue is full");
    while let Ok(msg) = console.inbox.try_recv() {
        update(&mut console.model, msg);
    }
    assert_eq!(console.model.live.nodes[0].seen_seq, 64);
    fake.send(committed(201));
    console
        .until("the count of dropped observations", |m| {
            m.live.nodes[0].seen_seq == 201 && m.live.nodes[0].dropped == 136
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_reaches_the_node_and_reports_its_outcome() {
    let fake = FakeNode::start(Script::new(status(1)));
    let address = fake.api.to_string();
    let mut console = Console::watching(std::slice::from_ref(&address));
    console.until("live", |m| m.live.live() == 1).await;
    let Received::Observe { .. } = received(&fake).await else { panic!("the first request is not a stream") };
    console.rpc.start(run(1, "freeze n1 --for 5s"));
    let done = console.outcome(1).await.expect("the command succeeds");
    assert!(done.starts_with("n1: frozen for 5s"), "{done}");
    let Received::Inject(request) = received(&fake).await else { panic!("the request injects no fault") };
    assert_eq!((request.ttl_ms, request.label.as_str()), (5_000, "console"));
    console.rpc.start(run(2, "freeze n2"));
    assert_eq!(console.outcome(2).await, Err("no node \"n2\": the cluster has n1".into()));
}
