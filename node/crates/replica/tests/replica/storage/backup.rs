//! Backups as files, and the clusters that begin with them or with the directory of a survivor.

use std::fs;

use raftdeck_raft::{Index, Membership, NodeId, Term};
use raftdeck_replica::storage::{
    Directory, Identity, Opened, StorageError,
    rescue::restore::{self, SKIPPED, recover, survey},
    snapshot::backup::{self, BackupError},
};
use raftdeck_shared::wire::BackupHeader;

use crate::home::{Home, append, damage, entries, finish_jobs, persist, with_entries, write};

fn in_cluster(cluster_id: &str, node: u64) -> Identity {
    Identity { cluster_id: cluster_id.into(), node: NodeId(node) }
}

fn open(home: &Home, cluster_id: &str, node: u64) -> Result<Opened, StorageError> {
    raftdeck_replica::storage::open(&Directory::open(&home.data())?, &in_cluster(cluster_id, node))
}

/// The bytes of a backup file, as a node sends them and a client writes them.
fn backup_of(home: &Home, opened: &Opened) -> (BackupHeader, Vec<u8>) {
    let files = Directory::open(&home.data()).unwrap();
    backup::copy(&opened.state, &files, &|| ()).unwrap();
    let (sealed, header) = backup::seal(&files).unwrap();
    let mut file = backup::preface(&header);
    let mut at = 0;
    while at < sealed.bytes {
        let bytes = sealed.read_chunk(&files, at).unwrap().unwrap().bytes;
        at += bytes.len() as u64;
        file.extend(bytes);
    }
    (header, file)
}

fn error_of(file: &[u8]) -> String {
    backup::read(file, |_, _, _| Ok(())).unwrap_err().to_string()
}

#[test]
fn a_backup_that_is_foreign_truncated_or_corrupt_is_refused() {
    let (home, mut opened) = with_entries(0);
    finish_jobs(&mut opened, 3);
    let (header, file) = backup_of(&home, &opened);
    assert_eq!((header.index, header.jobs, header.voters), (1, 3, 3));
    assert_eq!(backup::read(&file[..], |_, _, _| Ok(())).unwrap(), std::slice::from_ref(&header));

    for format in [1, 2] {
        let mut older = file.clone();
        older[15] = format;
        assert_eq!(backup::read(&older[..], |_, _, _| Ok(())).unwrap(), std::slice::from_ref(&header));
    }

    assert_eq!(error_of(b""), "it is not a backup of Raftdeck, nor a snapshot of etcd");
    assert_eq!(
        error_of(&fs::read(home.data().join("state.db")).unwrap()),
        "it is not a backup of Raftdeck, nor a snapshot of etcd"
    );
    let (start, bytes) = (file.len() - header.bytes as usize, header.bytes);
    assert_eq!(error_of(&file[..20]), "it is truncated: its header is incomplete");
    assert_eq!(error_of(&file[..start - 1]), "it is truncated: its header is incomplete");
    let short = format!("it is truncated: it has {} of {bytes} bytes of the database", bytes - 1);
    assert_eq!(error_of(&file[..file.len() - 1]), short);
    assert_eq!(error_of(&[&file[..], b"x"].concat()), "it is damaged: bytes follow the database");
    for at in (0..start).chain([start, start + 4000, file.len() - 1]) {
        let mut corrupt = file.clone();
        corrupt[at] ^= 4;
        let error = error_of(&corrupt);
        match at {
            15 => assert_eq!(
                error,
                "it has format 7, this program reads formats up to 3; restore it with a newer release"
            ),
            _ => assert!(error.starts_with("it is "), "byte {at}: {error}"),
        }
    }
}

#[test]
fn all_founders_begin_with_the_state_of_a_backup() {
    let (home, mut old) = with_entries(0);
    persist(&mut old, 40, 9);
    let (_, file) = backup_of(&home, &old);
    let founders = Membership::from_voters([1, 2].map(NodeId));
    let mut hashes = Vec::new();
    for node in [1, 2] {
        let home = Home::new();
        let directory = Directory::open(&home.data()).unwrap();
        let restore = |file: &[u8]| {
            restore::restore(&directory, &in_cluster("new", node), std::slice::from_ref(&founders), file, false)
        };
        let mut corrupt = file.clone();
        *corrupt.last_mut().unwrap() ^= 1;
        assert!(matches!(restore(&corrupt), Err(BackupError::Corrupt(_))));
        assert_eq!(fs::read_dir(home.0.path()).unwrap().count(), 0, "a failure leaves nothing");

        let directory = Directory::open(&home.data()).unwrap();
        restore::restore(&directory, &in_cluster("new", node), std::slice::from_ref(&founders), &file[..], false)
            .unwrap();
        let opened = open(&home, "new", node).unwrap();
        let begin = &opened.found.start;
        // The backup has unfinished jobs, so one more entry puts the cluster on hold.
        assert!(opened.machine.service().placement.is_held());
        assert_eq!((begin.index, begin.term, &begin.membership), (Index(41 + SKIPPED), Term(1), &founders));
        assert_eq!((opened.found.entries.len(), opened.found.hard.damage, opened.found.joins), (0, None, false));
        assert_eq!(opened.machine.applied(), 41 + SKIPPED);
        assert!(opened.machine.service().jobs.live().eq(old.machine.service().jobs.live()));
        hashes.push(opened.machine.state_hash());
        drop(opened);
        let again =
            restore::restore(&directory, &in_cluster("new", node), std::slice::from_ref(&founders), &file[..], false);
        assert_eq!(again.unwrap_err().to_string(), "the data directory is not new");
    }
    assert_eq!(hashes[0], hashes[1]);
}

#[test]
fn a_survivor_continues_alone_with_its_whole_log() {
    let (home, mut opened) = with_entries(0);
    append(&mut opened, &[write(3, entries(1..=20, 3), 1)]);
    persist(&mut opened, 12, 3);
    let directory = Directory::open(&home.data()).unwrap();
    assert!(matches!(survey(&directory), Err(StorageError::InUse(_))), "the node runs");
    drop(opened);
    let survivor = survey(&directory).unwrap();
    assert_eq!((survivor.last, survivor.last_term, survivor.committed), (Index(20), Term(3), Index(12)));
    assert_eq!((&survivor.identity, survivor.damage), (&in_cluster("test", 1), None));
    assert_eq!(survivor.members, [1, 2, 17].map(NodeId).into(), "entry 17 has the last membership");

    recover(&directory, &survivor, "new", &Default::default()).unwrap();
    assert!(matches!(open(&home, "test", 1), Err(StorageError::OtherNode { .. })));
    let mut all = with_entries(0).1;
    persist(&mut all, 20, 3);
    let opened = open(&home, "new", 1).unwrap();
    assert_eq!(opened.found.start.membership, Membership::from_voters([NodeId(1)]));
    assert_eq!((opened.found.start.index, opened.machine.applied()), (Index(20 + SKIPPED), 20 + SKIPPED));
    assert!(
        opened.machine.service().jobs.live().eq(all.machine.service().jobs.live()),
        "also what was not known as committed"
    );
}

/// The log has lost its end, and was compacted before: the node would wait for a leader for ever.
#[test]
fn a_survivor_with_a_damaged_disk_keeps_what_is_left() {
    let (home, mut opened) = with_entries(20);
    let before = home.copy();
    append(&mut opened, &[write(3, entries(21..=25, 3), 21)]);
    drop(opened);
    fs::copy(home.data().join("mark"), before.data().join("mark")).unwrap();
    let directory = Directory::open(&before.data()).unwrap();
    let survivor = survey(&directory).unwrap();
    assert_eq!((survivor.last, survivor.damage), (Index(20), damage(25, 3)));
    recover(&directory, &survivor, "new", &Default::default()).unwrap();
    let opened = open(&before, "new", 1).unwrap();
    assert_eq!((opened.found.hard.damage, opened.machine.applied()), (None, 20 + SKIPPED));
}

#[test]
fn no_node_starts_after_an_interrupted_restore_and_the_next_one_succeeds() {
    struct Killed;
    impl std::io::Read for Killed {
        fn read(&mut self, _: &mut [u8]) -> std::io::Result<usize> {
            panic!("the process ends")
        }
    }
    let (old, mut opened) = with_entries(0);
    finish_jobs(&mut opened, 3);
    let (_, file) = backup_of(&old, &opened);
    let home = Home::new();
    let restore = |file: &mut dyn std::io::Read| {
        restore::restore(
            &Directory::open(&home.data()).unwrap(),
            &in_cluster("new", 1),
            &[Membership::from_voters([NodeId(1)])],
            file,
            false,
        )
    };
    assert!(std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| restore(&mut Killed))).is_err());
    assert!(open(&home, "new", 1).unwrap_err().to_string().contains("run `raftdeck restore` again"));
    restore(&mut &file[..]).unwrap();
    assert_eq!(open(&home, "new", 1).unwrap().machine.service().jobs.total_counts().total(), 3);
}

#[test]
fn a_restore_is_held_if_it_has_jobs_even_finished_ones() {
    let (home, mut old) = with_entries(0);
    finish_jobs(&mut old, 3);
    let (_, file) = backup_of(&home, &old);
    assert_eq!(old.machine.service().jobs.live_count(), 0);
    let new = Home::new();
    let members = [Membership::from_voters([NodeId(1)])];
    let directory = Directory::open(&new.data()).unwrap();
    assert!(restore::restore(&directory, &in_cluster("new", 1), &members, &file[..], false).unwrap());
    assert!(open(&new, "new", 1).unwrap().machine.service().placement.is_held());
}
