//! Commands that inject faults, with fake nodes that record their requests.

use raftdeck_shared::{
    faults::UNTIL_HEALED,
    wire::{
        ClockFault, DiskFullFault, DiskStallFault, Fault, FaultEffect, FaultEnd, FaultSpec, LinkFault, LowDiskFault,
        OneWayCutFault, PauseFault, fault_spec::Fault as Kind,
    },
};
use raftdeck_test_support::fake::FakeNode;

use super::{
    call_at, error,
    fake::{Script, Scripted, fake_leader},
    ok,
};

fn three_nodes() -> ([FakeNode<Scripted>; 3], String) {
    let member = |id: u64| {
        move |script: &mut Script| {
            (script.status.node, script.status.name) = (id, format!("n{id}"));
            (script.status.voters, script.status.leader) = (vec![1, 2, 3], 1);
            script.healed = 1;
        }
    };
    let nodes = [fake_leader(member(1)), fake_leader(member(2)), fake_leader(member(3))];
    let connect = nodes.iter().map(|node| node.api.to_string()).collect::<Vec<_>>().join(",");
    (nodes, connect)
}

/// Takes the faults that each node has received.
fn injected(nodes: &[FakeNode<Scripted>; 3]) -> [Vec<Kind>; 3] {
    nodes.each_ref().map(|node| {
        let faults = std::mem::take(&mut node.script.lock().unwrap().faults);
        faults.into_iter().map(|fault| fault.spec.unwrap().fault.unwrap()).collect()
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn each_fault_is_injected_on_the_affected_node() {
    let (nodes, connect) = three_nodes();
    let call = async |words: &str| {
        let words = format!("{words} --connect {connect}");
        call_at(&nodes[0], &words.split(' ').collect::<Vec<_>>()).await
    };
    let link_fault = |peer| {
        let (delay_ms, jitter_ms, loss_ppm, duplicate_ppm, reorder_ppm) = (50, 10, 100_000, 5_000, 1_000_000);
        Kind::Link(LinkFault { peer, delay_ms, jitter_ms, loss_ppm, duplicate_ppm, reorder_ppm, flap_ms: 0 })
    };
    let what = "delay 50 ms, jitter up to 10 ms, loss 10 %, duplicates 0.5 %, reordering 100 %";
    let output =
        call("link n1 n2 --delay 50ms --jitter 10ms --loss 10% --duplicate 0.5% --reorder 100% --for 30s").await;
    let line = |link: &str, id: &str| format!("{link}: {what} for 30s (`heal {id}` ends it sooner)");
    assert_eq!(output, ok(&[line("n1 -> n2", "n1:1"), line("n2 -> n1", "n2:1")].join("\n")));
    assert_eq!(injected(&nodes), [vec![link_fault(2)], vec![link_fault(1)], vec![]]);

    let output = call("link n3 n1 --loss 0.1% --one-way --json").await;
    let json = r#"{"faults":[{"id":"n3:1","kind":"link","what":"loss 0.1 %","where":"n3 -> n1"}],"for_ms":60000}"#;
    assert_eq!(output, ok(json));
    let loss = Kind::Link(LinkFault { peer: 1, loss_ppm: 1_000, ..Default::default() });
    assert_eq!(injected(&nodes), [vec![], vec![], vec![loss]]);

    assert_eq!(call("cut n2,n3 / n1 --one-way --json").await.0, 0);
    let cut = || vec![Kind::OneWayCut(OneWayCutFault { peer: 1 })];
    assert_eq!(injected(&nodes), [vec![], cut(), cut()]);

    for (words, kind, line) in [
        (
            "disk n2 --stall 400ms",
            Kind::DiskStall(DiskStallFault { write_ms: 400 }),
            "each log write delayed by 400 ms",
        ),
        ("disk n2 --full", Kind::DiskFull(DiskFullFault {}), "disk full"),
        ("disk n2 --low", Kind::LowDisk(LowDiskFault {}), "low disk space"),
        ("freeze n2", Kind::Pause(PauseFault {}), "frozen"),
        ("clock n2 --offset -30s", Kind::Clock(ClockFault { offset_ms: -30_000 }), "clock 30 s behind"),
    ] {
        assert_eq!(call(words).await, ok(&format!("n2: {line} for 1m (`heal n2:1` ends it sooner)")));
        assert_eq!(injected(&nodes), [vec![], vec![kind], vec![]]);
    }

    // If one node would refuse its fault, or the command is invalid, no fault is injected.
    nodes[1].script.lock().unwrap().status.faults_enabled = false;
    let refused =
        error(1, "n2: fault injection is off; set enable_faults = true in cluster.toml and restart the nodes");
    for words in ["link n1 n2 --delay 5ms", "cut n3 / n2 --one-way", "freeze n2", "disk n2 --full"] {
        assert_eq!(call(words).await, refused, "{words}");
    }
    assert_eq!(call("link n1 n1 --loss 1%").await, error(2, "n1 has no link to itself"));
    let line = "a one-way cut is from one side to another, not between 3 sides";
    assert_eq!(call("cut n1 / n2 / n3 --one-way").await, error(2, line));
    assert_eq!(call("freeze n9").await, error(1, "no node \"n9\": the cluster has n1, n2, n3"));
    assert_eq!(injected(&nodes), [vec![], vec![], vec![]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn faults_are_listed_with_their_effect_and_healed_by_id() {
    let (nodes, connect) = three_nodes();
    let call = async |words: &str| {
        let words = format!("{words} --connect {connect}");
        call_at(&nodes[0], &words.split(' ').collect::<Vec<_>>()).await
    };
    assert_eq!(call("faults").await, ok("no faults"));
    assert_eq!(call("faults --json").await, ok(r#"{"faults":[],"unreachable":[]}"#));
    let spec = |fault| Some(FaultSpec { fault: Some(fault) });
    let slow = Kind::Link(LinkFault { peer: 2, delay_ms: 50, ..Default::default() });
    let done = FaultEffect { messages: 40, delayed: 38, delayed_us: 38 * 50_400, ..Default::default() };
    nodes[0].script.lock().unwrap().status.faults = vec![
        Fault { id: 12, spec: spec(slow), left_ms: 7_001, effect: Some(done), ..Default::default() },
        // A kind of fault that this release does not know.
        Fault { id: 13, left_ms: 1, ..Default::default() },
    ];
    let done = FaultEffect { stalls: 1, stalled_ms: 900, longest_stall_ms: 900, ..Default::default() };
    let end = FaultEnd::Expired.into();
    nodes[2].script.lock().unwrap().status.ended_faults =
        vec![Fault { id: 3, spec: spec(Kind::Pause(PauseFault {})), effect: Some(done), end, ..Default::default() }];
    let (code, out, err) = call("faults").await;
    assert_eq!((code, err.as_str()), (0, ""));
    let lines: Vec<Vec<&str>> =
        out.lines().map(|line| line.split("  ").filter(|c| !c.is_empty()).map(str::trim).collect()).collect();
    assert_eq!(lines[0], ["ID", "FAULT", "WHERE", "LEFT", "EFFECT"]);
    assert_eq!(lines[1], ["n1:12", "delay 50 ms", "n1 -> n2", "8 s", "40 messages, 38 delayed by 50.4 ms on average"]);
    assert_eq!((lines[2][0], lines[2][1], lines[2][2]), ("n3:3", "frozen", "n3"));
    assert_eq!((lines[2][3], lines[2][4]), ("expired", "frozen for 900 ms"));
    let json: serde_json::Value = serde_json::from_str(&call("faults --json").await.1).unwrap();
    assert_eq!(
        (json["faults"][0]["measured"]["delayed_us"].as_u64(), json["faults"][0]["ended"].as_str()),
        (Some(1_915_200), None)
    );

    let spec = spec(Kind::Link(LinkFault { peer: 2, loss_ppm: 1_000_000, ..Default::default() }));
    let fault = vec![Fault { id: 4, spec, effect: Some(FaultEffect::default()), ..Default::default() }];
    for (active, ended, effect) in [(fault.clone(), vec![], "nothing yet"), (vec![], fault, "nothing")] {
        nodes[2].script.lock().unwrap().status.faults = active;
        nodes[2].script.lock().unwrap().status.ended_faults = ended;
        let (_, out, _) = call("faults").await;
        assert!(out.trim_end().ends_with(&format!("  {effect}")), "{out}");
    }

    let healed = call("heal n1:12 n1:13 n3 n3:3").await;
    assert_eq!(healed, ok("healed n1, n3"));
    let heals = nodes.each_ref().map(|node| std::mem::take(&mut node.script.lock().unwrap().heals));
    assert_eq!(heals, [vec![vec![12, 13]], vec![], vec![vec![]]], "`n3` includes `n3:3`");
    assert_eq!(call("heal").await.0, 0);
    assert!(nodes.iter().all(|node| node.script.lock().unwrap().heals == [Vec::<u64>::new()]));
    for word in ["n9:1", "n1:x", "12"] {
        assert_eq!(
            call(&format!("heal {word}")).await,
            error(1, &format!("no node {word:?}: the cluster has n1, n2, n3"))
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fault_that_reaches_only_some_nodes_reports_both_parts() {
    let (nodes, connect) = three_nodes();
    let call = async |words: &str| {
        let words = format!("{words} --connect {connect}");
        call_at(&nodes[0], &words.split(' ').collect::<Vec<_>>()).await
    };
    nodes[2].script.lock().unwrap().refuses_faults = true;
    let (code, out, err) = call("link n2 n3 --delay 5ms").await;
    assert_eq!((code, out.trim_end()), (1, "n2 -> n3: delay 5 ms for 1m (`heal n2:1` ends it sooner)"));
    assert!(err.contains("took effect only on n2; n3 -> n2: cannot set delay 5 ms"), "{err}");

    let (code, out, err) = call("cut n2,n3 / n1 --one-way --json").await;
    let report: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert_eq!((code, &report["cut"]), (1, &serde_json::json!([["n2", "n1"]])));
    assert!(err.contains("n3 -> n1: cannot set"), "{err}");

    let (code, out, err) = call("heal").await;
    assert_eq!((code, out.trim_end()), (1, "healed n1, n2"));
    assert!(err.contains("n3: denied"), "{err}");

    let (code, out, _) = call("freeze n3").await;
    assert_eq!((code, out.as_str()), (1, ""));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_a_throwaway_cluster_a_fault_lasts_until_it_is_healed() {
    let (nodes, connect) = three_nodes();
    let call = async |words: &str| {
        let words = format!("{words} --connect {connect}");
        call_at(&nodes[0], &words.split(' ').collect::<Vec<_>>()).await
    };
    let last_ttl_ms = || nodes[2].script.lock().unwrap().faults.last().unwrap().ttl_ms;
    let (_, out, _) = call("cut n3 / n2 --one-way").await;
    assert!(out.starts_with("1 link cut one way, from n3 to n2, for 1m (`heal` ends it sooner)\n"), "{out}");
    assert_eq!(last_ttl_ms(), 60_000);

    for node in &nodes {
        node.script.lock().unwrap().status.throwaway = true;
    }
    let (_, out, _) = call("cut n3").await;
    assert!(out.starts_with("2 links cut until `heal`\n"), "{out}");
    assert_eq!(last_ttl_ms(), 0);
    call("freeze n3 --for 5s").await;
    assert_eq!(last_ttl_ms(), 5_000);

    let spec = Some(FaultSpec { fault: Some(Kind::Pause(PauseFault {})) });
    nodes[2].script.lock().unwrap().status.faults = vec![Fault { spec, left_ms: UNTIL_HEALED, ..Default::default() }];
    assert!(call("faults").await.1.contains("until healed"));
    assert!(call("faults --json").await.1.contains(r#""left_ms":0,"ended":null"#));
}
