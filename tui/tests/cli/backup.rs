//! Tests `backup`, `restore` and `recover` with unusable input.

use std::fs;

use raftdeck_shared::wire::{BackupHeader, BackupPart, Member, backup_part::Part};

use super::{call, call_at, error, fake::fake_leader};

#[tokio::test]
async fn a_backup_that_breaks_off_leaves_no_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("b").display().to_string();
    let fake = fake_leader(|_| ());
    {
        let mut script = fake.script.lock().unwrap();
        let member = Member { node: 1, name: "n1".into(), api: fake.api.to_string(), ..Member::default() };
        script.members.members = vec![member];
        let parts = [Part::Header(BackupHeader { bytes: 9, ..BackupHeader::default() }), Part::Data("short".into())];
        script.backup = parts.map(|part| Ok(BackupPart { part: Some(part) })).into();
    }
    let output = call_at(&fake, &["backup", &file]).await;
    assert_eq!(output, error(1, &format!("{file}: it is truncated: it has 5 of 9 bytes of the database")));
    let output = call_at(&fake, &["backup", &file]).await;
    assert_eq!(output, error(1, "no node can make a backup: n1: expected a header first"));
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn what_is_no_backup_or_no_data_directory_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (file, new) = (dir.path().join("b").display().to_string(), dir.path().join("new").display().to_string());
    fs::write(&file, "hello").unwrap();
    assert_eq!(
        call(&["restore", &file, "--dir", &new]),
        error(1, &format!("{file}: it is not a backup of Raftdeck, nor a snapshot of etcd"))
    );
    let no_file = "--data needs --cluster with the file that the node will run with";
    assert_eq!(call(&["recover", "n1", "--data", &new]), error(2, no_file));
    let no_data = "`recover` needs the files of the node: name its data directory with --data";
    assert_eq!(call(&["recover", "n1", "--set-aside", "--cluster", &file]), error(2, no_data));
    assert!(!dir.path().join("new").exists());
}
