use raftdeck_shared::{
    cluster::ClusterFile,
    wire::{
        ClockFault, CutFault, DiskFullFault, DiskStallFault, ElectionTimeoutFault, FailedFsyncFault, FaultSpec,
        HealFaultsRequest, InjectFaultRequest, LinkFault, OneWayCutFault, PauseFault,
    },
};
use raftdeck_types::LogTime;

use super::*;

const N2: NodeId = NodeId(2);
const MS: Duration = Duration::from_millis(1);

fn faults(enabled: bool) -> Arc<Faults> {
    let mut text = String::from("cluster_id = \"x\"\n");
    for id in 1..=3 {
        text += &format!("[[nodes]]\nid = {id}\napi = \"127.0.0.1:1{id}\"\npeer = \"127.0.0.1:2{id}\"\n");
    }
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("cluster.toml");
    std::fs::write(&path, text).unwrap();
    let book = Arc::new(AddressBook::from_file(&ClusterFile::load(&path).unwrap()));
    Arc::new(Faults::new(enabled, NodeId(1), book, Arc::new(Observer::new(NodeId(1)))))
}

fn request(fault: Fault, ttl_ms: u64) -> InjectFaultRequest {
    InjectFaultRequest { spec: Some(FaultSpec { fault: Some(fault) }), ttl_ms, label: "test".into() }
}

fn inject(faults: &Arc<Faults>, fault: Fault) -> u64 {
    faults.inject(request(fault, 60_000)).unwrap().id
}

fn cut(peer: u64) -> Fault {
    Fault::Cut(CutFault { peer })
}

fn slow(delay_ms: u32) -> Fault {
    Fault::Link(LinkFault { peer: 2, delay_ms, ..Default::default() })
}

fn stall(write_ms: u32) -> Fault {
    Fault::DiskStall(DiskStallFault { write_ms })
}

/// Returns the effect of an active or ended fault.
fn effect_of(faults: &Faults, id: u64) -> FaultEffect {
    let all = [faults.active(), faults.ended()].concat();
    all.into_iter().find(|fault| fault.id == id).unwrap().effect.unwrap()
}

/// The faults that were observed, in order, each with its peer and its end.
fn observed(faults: &Faults) -> Vec<(u64, Option<u64>, FaultEnd)> {
    let fault = |o: wire::Observation| match o.what {
        Some(What::FaultStarted(fault) | What::FaultEnded(fault)) => fault,
        other => panic!("{other:?}"),
    };
    let faults = faults.observer.page(1, 100).observations.into_iter().map(fault);
    faults.map(|f| (f.id, f.spec.and_then(|spec| peer(&spec.fault?)), f.end())).collect()
}

#[tokio::test(start_paused = true)]
async fn a_fault_beyond_a_limit_is_refused_and_changes_nothing() {
    let off = faults(false);
    assert_eq!(off.inject(request(cut(2), 0)), Err(FaultError::NotEnabled));
    let on = faults(true);
    let refused = |request| match on.inject(request) {
        Err(FaultError::Invalid(line)) => line,
        other => panic!("{other:?}"),
    };
    assert_eq!(refused(request(cut(2), 600_001)), "time to live is 600001 ms, the limit is 600000");
    assert_eq!(refused(request(cut(1), 0)), "n1 is not a peer of this node");
    assert_eq!(refused(request(slow(10_001), 0)), "delay is 10001 ms, the limit is 10000");
    assert_eq!(refused(InjectFaultRequest::default()), "expected a fault");
    let label = "x".repeat(201);
    assert_eq!(refused(InjectFaultRequest { label, ..request(cut(2), 0) }), "label is 201 bytes, the limit is 200");
    assert_eq!((on.active(), on.ended(), observed(&on)), (vec![], vec![], vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_fault_expires_and_is_still_listed() {
    let faults = faults(true);
    let start = Instant::now();
    let long = faults.inject(request(cut(3), 600_000)).unwrap().id;
    let short = faults.inject(request(cut(2), 2_000)).unwrap();
    assert_eq!((short.left_ms, short.end()), (2_000, FaultEnd::Unspecified));
    assert!(faults.drops(Direction::Out, N2, 3));
    let mut changed = faults.changed();
    changed.changed().await.unwrap();
    assert_eq!(start.elapsed(), 2_000 * MS);
    assert!(!faults.drops(Direction::Out, N2, 3));
    assert_eq!(faults.active().iter().map(|f| f.id).collect::<Vec<_>>(), [long]);
    let ended = faults.ended();
    assert_eq!((ended[0].id, ended[0].end(), ended[0].effect.unwrap().dropped), (short.id, FaultEnd::Expired, 3));
    let (active, expired) = (FaultEnd::Unspecified, FaultEnd::Expired);
    assert_eq!(observed(&faults), [(long, Some(3), active), (short.id, Some(2), active), (short.id, Some(2), expired)]);
    // The last fault expires too. A fault injected after that must still expire by itself.
    changed.changed().await.unwrap();
    assert_eq!((start.elapsed(), faults.active()), (600_000 * MS, vec![]));
    inject(&faults, cut(2));
    changed.changed().await.unwrap();
    changed.changed().await.unwrap();
    assert_eq!((start.elapsed(), faults.active()), (660_000 * MS, vec![]));
}

#[tokio::test(start_paused = true)]
async fn in_a_throwaway_cluster_only_a_fault_with_a_duration_expires() {
    let faults = Arc::new(Arc::into_inner(faults(true)).unwrap().with_throwaway(true));
    let lasting = faults.inject(request(cut(2), 0)).unwrap();
    assert_eq!(lasting.left_ms, UNTIL_HEALED);
    tokio::time::sleep(2 * TTL_MAX).await;

    faults.inject(request(cut(3), 2_000)).unwrap();
    faults.changed().changed().await.unwrap();
    assert_eq!(faults.ended()[0].end(), FaultEnd::Expired);
    assert_eq!(faults.active(), [lasting]);
}

#[tokio::test(start_paused = true)]
async fn a_repeated_fault_is_extended_and_another_of_its_kind_replaces_it() {
    let faults = faults(true);
    let first = inject(&faults, slow(50));
    let again = faults.inject(request(slow(50), 90_000)).unwrap();
    assert_eq!((again.id, again.left_ms, faults.active().len()), (first, 90_000, 1));
    let other = inject(&faults, slow(70));
    assert!(other > first);
    assert_eq!((faults.active().len(), faults.ended()[0].end()), (1, FaultEnd::Replaced));
    // A cut of the same link does not replace a link fault.
    inject(&faults, cut(2));
    inject(&faults, Fault::OneWayCut(OneWayCutFault { peer: 2 }));
    assert_eq!(faults.active().len(), 3);
    let healed = faults.heal(&HealFaultsRequest { ids: vec![other], peers: vec![] });
    assert_eq!((healed.len(), healed[0].end()), (1, FaultEnd::Healed));
    assert_eq!(faults.heal(&HealFaultsRequest { ids: vec![], peers: vec![2] }).len(), 2);
    inject(&faults, cut(3));
    inject(&faults, stall(10));
    assert_eq!(faults.heal(&HealFaultsRequest::default()).len(), 2);
    assert_eq!(faults.heal(&HealFaultsRequest::default()).len(), 0, "healing nothing is no error");
    for _ in 0..ENDED_MAX {
        inject(&faults, cut(2));
        faults.heal(&HealFaultsRequest::default());
    }
    assert_eq!(faults.ended().len(), ENDED_MAX);
}

#[tokio::test(start_paused = true)]
async fn a_cut_drops_both_directions_and_a_one_way_cut_outgoing_messages() {
    let faults = faults(true);
    let both = inject(&faults, cut(2));
    assert!(faults.is_cut(N2) && faults.drops(Direction::Out, N2, 2) && faults.drops(Direction::In, N2, 1));
    assert!(!faults.is_cut(NodeId(3)) && !faults.drops(Direction::In, NodeId(3), 1));
    faults.heal(&HealFaultsRequest::default());
    let one_way = inject(&faults, Fault::OneWayCut(OneWayCutFault { peer: 2 }));
    assert!(faults.is_cut(N2) && faults.drops(Direction::Out, N2, 5) && !faults.drops(Direction::In, N2, 7));
    assert_eq!((effect_of(&faults, both).dropped, effect_of(&faults, one_way).dropped), (3, 5));
}

#[tokio::test(start_paused = true)]
async fn the_fate_of_each_message_is_drawn_and_counted() {
    let faults = faults(true);
    assert_eq!(faults.deliveries(N2, 3), None);
    let link =
        LinkFault { peer: 2, loss_ppm: 250_000, duplicate_ppm: 500_000, reorder_ppm: 500_000, ..Default::default() };
    let id = inject(&faults, Fault::Link(link));
    assert!(faults.has_link_fault(N2) && !faults.has_link_fault(NodeId(3)));
    let (by, deliveries) = faults.deliveries(N2, 1000).unwrap();
    let count = |which: fn(&Delivery) -> bool| deliveries.iter().filter(|delivery| which(delivery)).count() as u64;
    let measured = effect_of(&faults, id);
    assert_eq!((by, measured.messages), (id, 1000));
    assert_eq!(measured.dropped, count(|delivery| *delivery == Delivery::Lost));
    assert_eq!(measured.duplicated, count(|delivery| matches!(delivery, Delivery::Passes { doubled: true, .. })));
    assert_eq!(measured.reordered, count(|f| matches!(f, Delivery::Passes { held_back, .. } if !held_back.is_zero())));
    assert!(measured.dropped > 0 && measured.duplicated > 0 && measured.reordered > 0, "{measured:?}");
    // Delayed effects are still counted after the fault has ended.
    faults.heal(&HealFaultsRequest::default());
    faults.count(id, |measured| measured.delayed += 4);
    assert_eq!(effect_of(&faults, id).delayed, 4);
    faults.count(99, |measured| measured.delayed += 1);
}

#[tokio::test(start_paused = true)]
async fn a_flapping_link_is_down_in_the_first_half_of_each_period() {
    let faults = faults(true);
    let id = inject(&faults, Fault::Link(LinkFault { peer: 2, flap_ms: 200, ..Default::default() }));
    for is_down in [true, false, true] {
        let delivery = if is_down { Delivery::Lost } else { Delivery::UNHARMED };
        assert_eq!((faults.is_cut(N2), faults.deliveries(N2, 2)), (is_down, Some((id, vec![delivery; 2]))));
        tokio::time::advance(100 * MS).await;
    }
    assert!(!faults.is_cut(NodeId(3)));
    assert_eq!((effect_of(&faults, id).messages, effect_of(&faults, id).dropped), (6, 4));
}

#[tokio::test(start_paused = true)]
async fn a_stalled_write_ends_with_its_delay_or_with_the_fault() {
    let faults = faults(true);
    let start = Instant::now();
    faults.before_log_write().await.unwrap();
    assert_eq!(start.elapsed(), Duration::ZERO);
    let id = inject(&faults, stall(40));
    for _ in 0..2 {
        faults.before_log_write().await.unwrap();
    }
    assert_eq!(start.elapsed(), 80 * MS);
    let measured = effect_of(&faults, id);
    assert_eq!((measured.stalls, measured.stalled_ms, measured.longest_stall_ms), (2, 80, 40));

    // A longer stall replaces the first. It is measured while in progress, and ends when the fault does.
    let long = inject(&faults, stall(600_000));
    let writing = tokio::spawn({
        let faults = Arc::clone(&faults);
        async move { faults.before_log_write().await }
    });
    tokio::time::sleep(300 * MS).await;
    assert!(!writing.is_finished());
    assert_eq!(effect_of(&faults, long).stalled_ms, 300);
    faults.heal(&HealFaultsRequest::default());
    writing.await.unwrap().unwrap();
    assert_eq!(start.elapsed(), 380 * MS);
    assert_eq!(effect_of(&faults, long).longest_stall_ms, 300);
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_and_a_failed_fsync_look_like_disk_errors() {
    for (fault, line) in [
        (Fault::DiskFull(DiskFullFault {}), "log.db: database or disk is full (by fault 1)"),
        (Fault::FailedFsync(FailedFsyncFault {}), "log.db: fsync failed (by fault 1)"),
    ] {
        let faults = faults(true);
        inject(&faults, fault);
        let injected = Instant::now();
        assert_eq!(faults.before_log_write().await.unwrap_err().to_string(), line);
        assert_eq!(injected.elapsed(), 100 * MS, "the reply leaves before the process ends");
        faults.heal(&HealFaultsRequest::default());
        faults.before_log_write().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_is_measured_from_its_first_effect_to_its_end() {
    let faults = faults(true);
    assert!(!faults.is_replica_paused());
    let id = inject(&faults, Fault::Pause(PauseFault {}));
    tokio::time::sleep(5 * MS).await;
    assert!(faults.is_replica_paused());
    tokio::time::sleep(200 * MS).await;
    assert!(faults.is_replica_paused());
    assert_eq!(effect_of(&faults, id).stalled_ms, 200);
    faults.heal(&HealFaultsRequest::default());
    tokio::time::sleep(200 * MS).await;
    assert!(!faults.is_replica_paused());
    assert_eq!((effect_of(&faults, id).stalls, effect_of(&faults, id).stalled_ms), (1, 200));
}

#[tokio::test(start_paused = true)]
async fn the_clock_is_off_by_the_offset_of_the_fault() {
    let faults = faults(true);
    assert_eq!(faults.clock(LogTime(1_000)), LogTime(1_000));
    inject(&faults, Fault::Clock(ClockFault { offset_ms: -2_000 }));
    assert_eq!(faults.clock(LogTime(5_000)), LogTime(3_000));
    assert_eq!(faults.clock(LogTime(1_000)), LogTime::ZERO, "the clock does not go below 0");
    inject(&faults, Fault::Clock(ClockFault { offset_ms: 60_000 }));
    assert_eq!(faults.clock(LogTime(1_000)), LogTime(61_000));
}

#[tokio::test(start_paused = true)]
async fn an_election_timeout_expires_once() {
    let faults = faults(true);
    assert_eq!(faults.take_election_timeout(), None);
    inject(&faults, Fault::ElectionTimeout(ElectionTimeoutFault::default()));
    assert_eq!(faults.take_election_timeout(), Some(ElectionTimeoutFault::default()));
    assert_eq!(faults.take_election_timeout(), None);
    assert!(faults.active().is_empty());
}

mod lines {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex},
        time::{Instant, sleep, timeout},
    };

    use super::*;

    const LONG: Duration = Duration::from_secs(30);

    /// Returns our end of a connection to `party`, and the other end.
    fn line(faults: &Arc<Faults>, party: Party) -> (Box<dyn raftdeck_shared::client::Io>, DuplexStream) {
        let (ours, theirs) = duplex(1024);
        let far_end = FarEnd::new(Arc::clone(faults));
        far_end.identify(party);
        (far_end.wrap(Box::new(ours)), theirs)
    }

    #[tokio::test(start_paused = true)]
    async fn each_fault_holds_its_parties_and_directions_until_it_is_healed() {
        let freeze = Fault::Pause(PauseFault {});
        let all_lost = Fault::Link(LinkFault { peer: 2, loss_ppm: 1_000_000, ..Default::default() });
        for (fault, party, sends, receives) in [
            (cut(2), Party::Node(N2), false, false),
            (cut(3), Party::Node(N2), true, true),
            (cut(2), Party::Client, true, true),
            (Fault::OneWayCut(OneWayCutFault { peer: 2 }), Party::Node(N2), false, true),
            (all_lost, Party::Node(N2), false, true),
            (freeze, Party::Node(N2), false, false),
            (freeze, Party::Client, false, false),
            (freeze, Party::Console, true, true),
        ] {
            let faults = faults(true);
            let (mut ours, mut theirs) = line(&faults, party);
            faults.inject(request(fault, 600_000)).unwrap();
            theirs.write_u8(1).await.unwrap();
            ours.write_u8(2).await.unwrap();
            assert_eq!(timeout(LONG, ours.flush()).await.is_ok(), sends, "{fault:?} to {party:?}");
            assert_eq!(timeout(LONG, ours.read_u8()).await.is_ok(), receives, "{fault:?} from {party:?}");

            let heal = async {
                sleep(MS).await;
                faults.heal(&HealFaultsRequest::default());
            };
            let finish = async {
                if !receives {
                    assert_eq!(ours.read_u8().await.unwrap(), 1);
                }
                ours.flush().await.unwrap();
            };
            tokio::join!(finish, heal);
            assert_eq!(theirs.read_u8().await.unwrap(), 2);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_delays_of_writes_overlap() {
        let faults = faults(true);
        let (mut ours, mut theirs) = line(&faults, Party::Node(N2));
        inject(&faults, slow(100));
        let start = Instant::now();
        for byte in 0..10 {
            ours.write_u8(byte).await.unwrap();
            sleep(MS).await;
        }
        ours.shutdown().await.unwrap();
        assert_eq!(start.elapsed(), 109 * MS);
        let mut arrived = Vec::new();
        theirs.read_to_end(&mut arrived).await.unwrap();
        assert_eq!(arrived, Vec::from_iter(0..10));
    }

    #[tokio::test(start_paused = true)]
    async fn a_frozen_node_lets_go_of_a_connection_that_its_client_has_closed() {
        let faults = faults(true);
        let (mut ours, mut theirs) = line(&faults, Party::Client);
        inject(&faults, Fault::Pause(PauseFault {}));
        theirs.write_u8(1).await.unwrap();
        drop(theirs);
        assert!(timeout(LONG, ours.read_u8()).await.unwrap().is_err());
        assert!(timeout(LONG, ours.flush()).await.unwrap().is_err());
    }
}
