//! `etcd-3.5.db.gz` is a snapshot made by etcd 3.5.30 for these tests. It has key versions, deletions, a compaction at
//! revision 7, a transaction, a large value, 300 small values, a lease, and the users root (`rootpw`), alice
//! (`alicepw`) and nopass.

use std::process::Command;

use proptest::{collection::vec, prelude::*, test_runner::RngSeed};
use raftdeck_keys::{Access, Keys, Refusal, Span};

use super::*;

fn sample() -> Vec<u8> {
    Command::new("gzip").args(["-dc", concat!(env!("CARGO_MANIFEST_DIR"), "/etcd-3.5.db.gz")]).output().unwrap().stdout
}

#[test]
fn a_snapshot_of_etcd_has_its_history_leases_and_users() {
    let keys = Keys::from(read(sample().into()).unwrap());
    assert_eq!((keys.revision(), keys.compacted(), keys.len()), (22, 7, 309));
    let as_of = |revision| {
        keys.page(&Span::one("versions/a"), revision, 1)
            .map(|found| (found[0].value.clone(), found[0].created, found[0].version))
    };
    assert_eq!(
        [as_of(6), as_of(7), as_of(22)],
        [Err(Refusal::Compacted), Ok(("a3".into(), 2, 3)), Ok(("a4".into(), 2, 4))]
    );
    let txn = keys.events(&Span::prefix(""), 15, 4).unwrap().events;
    let txn =
        Vec::from_iter(txn.iter().map(|event| (str::from_utf8(&event.change.key).unwrap(), event.change.is_deleted())));
    assert_eq!(txn, [("txn/z", false), ("txn/a", false), ("versions/b", true), ("txn/m", false)]);
    assert_eq!(keys.find(Span::one("large")).keys[0].value, "0123456789".repeat(1024));
    assert_eq!(Vec::from_iter(keys.lease_refs().map(|lease| (lease.ttl_s, lease.keys.len()))), [(1000, 2)]);
    let auth = keys.auth();
    let costs =
        Vec::from_iter(auth.users.values().map(|user| user.password.and_then(|password| Some(password.bcrypt()?.0))));
    assert_eq!((auth.is_enabled, costs), (true, vec![Some(10), None, Some(10)]));
    assert_eq!(auth.roles["reader"], [(Span::prefix("small/"), Access::Read)].into());
}

#[test]
fn what_is_written_is_read_again() {
    let mut contents = read(sample().into()).unwrap();
    contents.auth.users.get_mut("nopass").unwrap().password =
        Some(raftdeck_keys::Password { salt: [1; 16], hash: [2; 32] });
    assert_eq!(read(write(contents.clone()).into()), Ok(contents));
}

#[test]
fn a_corrupt_or_unknown_file_is_refused() {
    let (whole, mut other) = (sample(), bolt::write::file(vec![("other", Vec::new())]));
    let mut flipped = whole.clone();
    flipped[20_000] ^= 1;
    seal(&mut other);
    let [cut, unsealed] = [1000, SHA256_OUTPUT_LEN].map(|lost| whole[..whole.len() - lost].to_vec());
    let errors = [flipped, cut, unsealed, other, b"text".into()].map(|file| read(file.into()).unwrap_err());
    use SnapshotError::*;
    assert_eq!(errors, [Corrupt("it does not match its checksum"), NoChecksum, NoChecksum, Foreign, Foreign]);
}

#[test]
fn no_corruption_under_a_right_checksum_panics() {
    let whole = sample();
    // Most of the structure is at the start of a page.
    let edits = vec((0..17_usize, 0..200_usize, any::<u8>()), 1..6);
    proptest!(ProptestConfig { rng_seed: RngSeed::Fixed(7), ..ProptestConfig::with_cases(300) }, |(edits in edits)| {
        let mut file = whole[..whole.len() - SHA256_OUTPUT_LEN].to_vec();
        edits.into_iter().for_each(|(page, at, byte)| file[page * 4096 + at] = byte);
        seal(&mut file);
        if let Ok(contents) = read(file.into()) {
            prop_assert!(contents.changes.is_sorted_by_key(|change| change.modified));
            prop_assert_eq!(Keys::from(contents.clone()).revision(), contents.revision);
        }
    });
}
