//! The table `blocks`, which lets startup load 64 waiting jobs at a time ([`Block`]). The jobs also keep their rows in
//! `live`.

use raftdeck_jobs::{Block, JobRecords, Stored};
use tokio_rusqlite::{
    params,
    rusqlite::{self, Connection, Row, types::Value},
};

use super::rows::read_job;
use crate::storage::{
    STATE,
    error::StorageError,
    sqlite::{blob, read_rows},
    transaction::{Database as _, Transaction},
};

pub(crate) const SCHEMA: &str = "create table if not exists blocks (first_id integer primary key, record blob not null, crc integer not null) strict;";

/// Deletes the blocks that contain a changed job, and stores the new blocks.
pub(crate) fn write(tx: &Transaction<'_>, records: &JobRecords) -> rusqlite::Result<()> {
    let last: Option<i64> = tx.value("select max(first_id) from blocks")?;
    let changed = records.jobs.iter().map(|job| job.id).chain(records.withdrawn.jobs.iter().copied());
    let firsts = changed.map(|id| Block::ids_around(id).start.cast_signed());
    // No block starts after `last`, so newer jobs need no deletion.
    let mut outdated = Vec::from_iter(firsts.filter(|first| Some(*first) <= last));
    outdated.dedup();
    for first in outdated {
        tx.execute("delete from blocks where first_id = ?", [first])?;
    }
    for block in &records.blocks {
        let first = block.ids().start.cast_signed();
        let record = block.encode();
        tx.execute("insert or replace into blocks values (?, ?, ?)", params![first, record, crc32fast::hash(&record)])?;
    }
    Ok(())
}

/// Decodes a row of `blocks`, and verifies its checksum.
pub(crate) fn read_block(row: &Row<'_>) -> Result<Block, StorageError> {
    let record = blob(row, 0)?;
    let crc: u32 = row.get(1).map_err(StorageError::sqlite(STATE))?;
    let block = if crc == crc32fast::hash(record) { Block::decode(record).ok() } else { None };
    block.ok_or_else(|| StorageError::Corrupt(format!("{STATE}: a block of jobs cannot be read")))
}

/// Returns whether there are any blocks. A snapshot may come from a release without this table.
pub(crate) fn has_any(conn: &Connection) -> bool {
    conn.prepare("select 1 from blocks").and_then(|mut select| select.exists([])).unwrap_or(false)
}

/// Passes the live jobs to `consume` in order of id: as blocks where possible, and otherwise as single records.
pub(crate) fn read_live<T>(
    conn: &Connection,
    consume: impl FnOnce(&mut dyn Iterator<Item = Stored>) -> T,
) -> Result<T, StorageError> {
    let error = StorageError::sqlite(STATE);
    let mut select = conn.prepare("select record, crc from blocks order by first_id").map_err(&error)?;
    let mut blocks = select.query([]).map_err(&error)?;
    let mut next_block = || blocks.next().map_err(&error)?.map(read_block).transpose();
    // `block` is the next block to return, `from` is the lowest id not read yet, and `jobs` buffers single records.
    let mut block = next_block()?;
    let mut from = 0;
    let mut jobs = Vec::new().into_iter();
    let mut next = || loop {
        if let Some(job) = jobs.next() {
            return Ok(Some(Stored::Job(job)));
        }
        // Read the jobs before the next block, a few at a time because their payloads may be large.
        let until = block.as_ref().map_or(i64::MAX, |block| block.ids().start.cast_signed());
        let sql = "select record, crc from live where id >= ? and id < ? order by id limit 16";
        let bounds = vec![Value::Integer(from), Value::Integer(until)];
        let found = if from < until { read_rows(conn, sql, bounds, read_job)? } else { Vec::new() };
        if found.iter().any(|job| !(from..until).contains(&job.id.0.cast_signed())) {
            return Err(StorageError::Corrupt(format!("{STATE}: the record of a job is in the row of another")));
        }
        if let Some(last) = found.last() {
            from = last.id.0.cast_signed() + 1;
            jobs = found.into_iter();
            continue;
        }
        // No single jobs are left before the block, so return the block and continue after it.
        let Some(taken) = block.take() else { return Ok(None) };
        from = taken.ids().end.cast_signed();
        block = next_block()?;
        return Ok(Some(Stored::Block(taken)));
    };
    // The iterator cannot return errors. It ends at the first error, which we report afterwards.
    let mut failure = Ok(());
    let taken = consume(&mut std::iter::from_fn(|| match next() {
        Ok(stored) => stored,
        Err(error) => {
            failure = Err(error);
            None
        }
    }));
    failure.map(|()| taken)
}

/// Checks that each block matches the rows of its jobs.
pub(crate) fn check(conn: &Connection) -> Result<(), StorageError> {
    for block in read_rows(conn, "select record, crc from blocks", Vec::new(), read_block)? {
        let ids = block.ids();
        let bounds = [ids.start, ids.end].map(|id| Value::Integer(id.cast_signed())).into();
        let jobs = read_rows(conn, "select record, crc from live where id >= ? and id < ?", bounds, read_job)?;
        if jobs.iter().map(raftdeck_jobs::Job::digest).fold(0, u64::wrapping_add) != block.digest() {
            return Err(StorageError::Corrupt(format!("{STATE}: the block of the jobs {ids:?} is out of date")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use raftdeck_jobs::{Cancel, Claim, JobId, NewJob, Op, Submit};
    use raftdeck_raft::{Index, LogStart};
    use raftdeck_state_machine::{Command, digest};
    use raftdeck_types::{Millis, Stamp};

    use super::*;
    use crate::{
        group::Machine,
        storage::state::{self, store::StateStore},
    };

    /// A machine without memory for payloads, and its database.
    struct Written {
        machine: Machine,
        conn: Connection,
    }

    impl Written {
        fn new() -> Written {
            let mut conn = Connection::open_in_memory().unwrap();
            Written { machine: state::store::read(&mut conn).unwrap().machine, conn }
        }

        fn step(&mut self, op: Op) {
            let index = self.machine.applied() + 1;
            self.machine
                .apply(index, &Command { elapsed_ms: Some(Millis(10)), ..Command::of(Stamp(10 * index), op, None) });
            let (changes, start) =
                (self.machine.take_changes(), LogStart { index: Index(index), ..LogStart::default() });
            StateStore::new("x").write(&mut self.conn, &changes, &start).unwrap();
            self.machine.persisted(&changes);
            self.machine.evict(&changes, 0);
        }

        fn blocks(&self) -> i64 {
            self.conn.query_row("select count(*) from blocks", [], |row| row.get(0)).unwrap()
        }

        fn restored(&self) -> Machine {
            state::store::read_prepared(&self.conn).unwrap().machine
        }
    }

    fn submit(count: u64, seed: u64) -> Op {
        let job = |number| {
            let draw = digest(&(seed, number));
            let (queue, priority) = (["a", "bb"][draw as usize % 2].into(), (draw / 2 % 3) as u8);
            let delay_ms = if draw / 6 % 5 == 0 { 500 } else { 0 };
            NewJob {
                queue,
                handler: "h".into(),
                priority,
                delay_ms: Millis(delay_ms),
                payload: vec![1; 40].into(),
                ..NewJob::default()
            }
        };
        Op::Submit(Submit::of((0..count).map(job).collect()))
    }

    fn claim(max_jobs: u32) -> Op {
        let (worker, handlers) = ("w".into(), vec!["h".into()]);
        Op::Claim(Claim {
            worker,
            queues: Vec::new(),
            handlers,
            max_jobs,
            lease_ms: Millis(1_000),
            round_robin: false,
            terms: Default::default(),
        })
    }

    #[test]
    fn a_machine_from_blocks_goes_on_as_the_one_that_wrote_them() {
        let (mut own, mut blocks_max) = (Written::new(), 0);
        for step in 0..150_u64 {
            let op = match digest(&step) % 8 {
                0..3 => submit(1 + digest(&(step, 1)) % 100, step),
                3 => claim(10),
                4 => Op::Cancel(Cancel { job: JobId(1 + digest(&(step, 1)) % (10 * step + 1)) }),
                _ => Op::Tick,
            };
            let (mut restored, index) = (own.restored(), own.machine.applied() + 1);
            assert_eq!(restored.service().jobs.live_count(), own.machine.service().jobs.live_count());
            restored.apply(
                index,
                &Command { elapsed_ms: Some(Millis(10)), ..Command::of(Stamp(10 * index), op.clone(), None) },
            );
            own.step(op);
            assert_eq!(restored.state_hash(), own.machine.state_hash(), "step {step}");
            check(&own.conn).unwrap();
            blocks_max = blocks_max.max(own.blocks());
        }
        assert!(blocks_max > 5, "{blocks_max}");
    }

    #[test]
    fn a_start_reads_the_blocks_and_without_healthy_ones_the_records() {
        let filled = || {
            let mut own = Written::new();
            (0..8).for_each(|seed| own.step(submit(50, seed)));
            own.step(Op::Tick);
            assert_eq!(own.blocks(), 6);
            own
        };
        for corruption in ["update live set crc = 0 where id < 384", "update blocks set crc = 0 where first_id = 128"] {
            let own = filled();
            own.conn.execute_batch(corruption).unwrap();
            assert_eq!(own.restored().state_hash(), own.machine.state_hash(), "{corruption}");
        }
        let mut own = filled();
        own.conn.execute_batch("update live set id = 1 << 40 where id = 400").unwrap();
        assert_eq!(state::store::read(&mut own.conn).unwrap().machine.state_hash(), own.machine.state_hash());
        assert_eq!(own.blocks(), 0, "the next start does not try them again");
        let mut own = filled();
        own.conn.execute_batch("create temp table old as select * from blocks").unwrap();
        own.step(claim(5));
        own.conn.execute_batch("insert or replace into blocks select * from old").unwrap();
        assert!(check(&own.conn).unwrap_err().is_corruption());
        assert_eq!(own.restored().state_hash(), own.machine.state_hash(), "blocks that are out of date");
    }
}
