//! Runs `shared/tests/behaviours.txt` with the Rust library.

use std::{collections::BTreeMap, ops::ControlFlow, time::Duration};

use raftdeck_admin::jobs::text::job_state;
use raftdeck_shared::{
    client::{Client, ClientError},
    ids::JobId,
    wire::{After, BulkRequest, ListRequest, NewJob, RetryRequest},
};
use raftdeck_test_support::cluster::Cluster;

use super::TIMEOUT;

struct Player {
    client: Client,
    ids: BTreeMap<String, u64>,
    as_of: String,
}

impl Player {
    async fn step(&mut self, verb: &str, rest: &str) -> Result<String, ClientError> {
        let client = &self.client;
        let words = Vec::from_iter(rest.split(' '));
        let id = JobId(self.ids.get(rest).copied().unwrap_or_default());
        let query = ListRequest { query: rest.into(), ..Default::default() };
        Ok(match verb {
            "later" | "run" | "after" => {
                let payload = words[0].to_owned().into();
                let job = NewJob {
                    handler: "echo".into(),
                    queue: words[1].into(),
                    payload,
                    max_attempts: Some(1),
                    ..Default::default()
                };
                let job = match verb {
                    "later" => NewJob { delay_ms: 3_600_000, ..job },
                    "run" => NewJob { handler: words[1].into(), ..job },
                    _ => NewJob { after: vec![After { job: self.ids[words[2]], ..Default::default() }], ..job },
                };
                let submitted = client.submit(job, TIMEOUT).await?;
                self.ids.insert(words[0].into(), submitted.id);
                job_state(submitted.state).into()
            }
            "cancel" => job_state(client.cancel(id, TIMEOUT).await?.state).into(),
            "retry" => match client.retry(id, TIMEOUT).await? {
                reply if reply.refused.is_empty() => job_state(reply.state).into(),
                _ => "refused".into(),
            },
            "resume" => {
                let reply =
                    client.call(RetryRequest { id: id.0, keep_waiting: true, ..Default::default() }, TIMEOUT).await?;
                client.retry_dependents(&[id], TIMEOUT).await?;
                job_state(reply.state).into()
            }
            "state" => job_state(client.get(id, 0, TIMEOUT).await?.job.unwrap().state).into(),
            "wait" | "wait-briefly" => {
                let timeout = if verb == "wait" { TIMEOUT } else { Duration::from_millis(300) };
                client.wait(id, timeout).await?.map_or("timeout", |job| job_state(job.state)).into()
            }
            "list" => {
                let jobs = client.search(query, TIMEOUT, |_| ControlFlow::Continue(())).await?.jobs;
                let listed = self.ids.iter().filter(|(_, id)| jobs.iter().any(|job| job.id == **id));
                if jobs.is_empty() {
                    "none".into()
                } else {
                    Vec::from_iter(listed.map(|(name, _)| name.as_str())).join(" ")
                }
            }
            "count" => {
                let summary = client.summarize(query, TIMEOUT).await?;
                self.as_of = summary.as_of;
                summary.jobs.to_string()
            }
            "causes" => format!("{} groups", client.summarize(query, TIMEOUT).await?.groups.len()),
            _ => {
                let (action, which) = verb.split_once('-').unwrap();
                let as_of = if which == "counted" { self.as_of.clone() } else { String::new() };
                let request = BulkRequest { action: action.into(), query: rest.into(), as_of, ..Default::default() };
                client.bulk(request, TIMEOUT, |_| ()).await?.done.to_string()
            }
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rust_library_has_the_common_behaviours() {
    for groups in [1, 4] {
        // The jobs have one attempt, which the short leases of other tests would lose to a stall of the machine.
        let cluster = Cluster::start(3, &format!("[groups]\ncount = {groups}\n"));
        let mut player = Player { client: cluster.client(None), ids: BTreeMap::new(), as_of: String::new() };
        let table = include_str!("../../../shared/tests/behaviours.txt");
        for line in table.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (step, expected) = line.split_once(" => ").unwrap();
            let (verb, rest) = step.split_once(' ').unwrap_or((step, ""));
            let outcome = match player.step(verb, rest).await {
                Err(ClientError::Refused { .. }) => "refused".into(),
                outcome => outcome.unwrap(),
            };
            assert_eq!(outcome, expected, "{step}, with {groups} groups");
        }
    }
}
