//! Tests of the store as a whole.

mod absent;
mod celery;
mod format_4;
mod model;
mod pieces;
mod random;
mod restrictions;
mod rules;
mod scan;

use std::{borrow::Cow, ops::ControlFlow};

use bytes::Bytes;
use raftdeck_state_machine::{At, Key, LogFormat, TableChanges, decode_record};
use raftdeck_types::LogTime;

use crate::{Action, CHANGE_TABLE, KeyValue, Keys, Op, Outcome, Range, Reply, Scan, Span, VALUE_TABLE};

/// A store, together with the rows that it has written to storage. It has the newest log format, unless a test
/// names another one.
struct Store {
    keys: Keys,
    index: u64,
    now_ms: u64,
    rows: std::collections::BTreeMap<(&'static str, Key), Vec<u8>>,
}

impl Default for Store {
    fn default() -> Self {
        Self::of_format(LogFormat::NEWEST)
    }
}

impl Store {
    /// Returns a store for testing the rules of an older format, with which stored logs still replay.
    fn of_format(format: LogFormat) -> Self {
        let mut keys = Keys::default();
        keys.set_format(format);
        Self { keys, index: 0, now_ms: 0, rows: std::collections::BTreeMap::new() }
    }

    fn at(&mut self) -> At {
        self.index += 1;
        At { index: self.index, now: LogTime(self.now_ms) }
    }

    fn apply(&mut self, op: &Op) -> Reply {
        let at = self.at();
        self.supply(&self.keys.absent_for(op));
        self.keys.apply(op, at)
    }

    /// The value that storage has at a sequence number.
    fn stored(&self, seq: u64) -> Bytes {
        let row = |table| self.rows.get(&(table, Key::Number(seq)));
        decode_record::<KeyValue>(row(VALUE_TABLE).or(row(CHANGE_TABLE)).unwrap()).unwrap().value
    }

    fn supply(&mut self, seqs: &[u64]) {
        self.keys.load_values(&Vec::from_iter(seqs.iter().map(|seq| (*seq, self.stored(*seq)))), u64::MAX);
    }

    fn add_value(&self, key: &mut KeyValue) {
        if let Some((seq, change)) = self.keys.stored_as(key).filter(|_| key.is_absent()) {
            key.value = if change.is_absent() { self.stored(seq) } else { change.value.clone() };
            key.absent_bytes = 0;
        }
    }

    fn with_values(&self, mut reply: Reply) -> Reply {
        if let Ok(Outcome::Done(done)) = &mut reply.outcome {
            done.for_each_key(&mut |key| self.add_value(key));
        }
        reply
    }

    /// Writes the changes, and evicts all evictable values.
    fn evict_down_to(&mut self) {
        self.write();
        self.keys.load_values(&[], 0);
    }

    fn write(&mut self) {
        for table in self.keys.tables() {
            let TableChanges { schema, put, delete, .. } = table.take_changes();
            self.rows.extend(put.into_iter().map(|(key, record)| ((schema.table, key), record)));
            delete.into_iter().for_each(|key| drop(self.rows.remove(&(schema.table, key))));
        }
        self.keys.persisted();
    }

    /// Runs an operation to completion. Between pieces, restarts the store and checks that no change is visible.
    fn complete(&mut self, op: &Op) -> Reply {
        let seen = |store: &mut Store| {
            let (all, read) = (Span::prefix(""), Op::Do(Action::Range(Range::of(Span::prefix("")))));
            let scanned = store.scan(&read, 2);
            let mut events = store.keys.events(&all, store.keys.compacted(), usize::MAX);
            events.iter_mut().flat_map(crate::Events::keys_mut).for_each(|key| store.add_value(key));
            let mut found = store.keys.find(all);
            found.keys.iter_mut().for_each(|key| store.add_value(key));
            (store.keys.read(&read).map(|reply| store.with_values(reply)), scanned, found, events, store.keys.len())
        };
        let (before, reply) = (seen(self), self.apply(op));
        let Ok(Outcome::Begun { index }) = reply.outcome else { return self.with_values(reply) };
        while self.keys.in_flight().is_some() {
            assert_eq!(seen(self), before);
            self.restart();
            let at = self.at();
            self.keys.tick(at);
        }
        self.with_values(self.keys.reply_to(index).unwrap().clone())
    }

    /// Reads in pieces of this many keys.
    fn scan(&self, op: &Op, piece_keys: usize) -> Reply {
        self.finish(Scan::new(op.clone()), piece_keys)
    }

    /// Finishes a scan, loading only the values that each piece asks for.
    fn finish(&self, mut scan: Scan, piece_keys: usize) -> Reply {
        loop {
            let values =
                Vec::from_iter(scan.absent(&self.keys, piece_keys).into_iter().map(|at| (at, self.stored(at))));
            let mut keys = Cow::Borrowed(&self.keys);
            if !values.is_empty() {
                keys.to_mut().load_values(&values, u64::MAX);
            }
            match scan.step(&keys, piece_keys) {
                ControlFlow::Continue(rest) => scan = rest,
                ControlFlow::Break(reply) => return self.with_values(reply),
            }
        }
    }

    /// Lets time pass, with a tick whenever one is due.
    fn wait(&mut self, ms: u64) {
        self.now_ms += ms;
        while self.keys.next_due_ms().is_some_and(|due_ms| due_ms <= LogTime(self.now_ms)) {
            let at = self.at();
            self.keys.tick(at);
        }
    }

    /// Writes the changes, and reads everything into a new store.
    fn restart(&mut self) {
        self.write();
        let mut read = Keys::default();
        for table in read.tables() {
            let name = table.schema().table;
            for ((_, key), record) in self.rows.iter().filter(|((table, _), _)| *table == name) {
                table.load(key.clone(), record).unwrap();
            }
        }
        read.restore();
        assert_eq!(read.digest(), self.keys.digest());
        assert_eq!((read.len(), read.bytes()), (self.keys.len(), self.keys.bytes()));
        read.history.format = self.keys.history.format;
        self.keys = read;
        self.supply(&self.keys.absent_in_flight());
    }
}
