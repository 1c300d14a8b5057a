//! A block that the disk cannot read, in a file without which a node cannot start.

use raftdeck_replica::storage::{
    Files as _,
    rescue::restore::{recover, survey},
};
use raftdeck_shared::cluster::ClusterFile;
use raftdeck_sim::disk::vfs::Drive;

use super::script::{Location, Script, run};

#[test]
fn a_start_names_the_way_out_and_a_recovery_gives_up_only_the_block() {
    let intact = Drive::new(1);
    let mut opened = Location::Drive(&intact).open().unwrap();
    assert!(run(&mut opened, &Script::draw(1, 14, 4).calls).1.is_none());
    intact.kill();
    drop(opened);

    for name in ["log.db-wal", "state.db-wal"] {
        let drive = intact.fork();
        drive.reopen();
        let last_block = (drive.size(name).unwrap().unwrap() as usize - 1) / 4096 * 4096;
        drive.fail_reads(name, last_block..last_block + 4096);

        let error = Location::Drive(&drive).open().unwrap_err().to_string();
        assert!(error.contains(&format!("a block of {name}; `raftdeck recover NODE --merge --to FILE`")), "{error}");

        let survivor = survey(&drive).unwrap();
        assert!(survivor.last.0 > 0, "{name}");
        recover(&drive, &survivor, "test", &ClusterFile::default()).unwrap();
        let recovered = Location::Drive(&drive).open().unwrap();
        assert!(recovered.machine.applied() >= survivor.last.0, "{name}");
    }
}
