//! Tests of the store as a whole.

mod model;
mod pieces;
mod random;
mod restrictions;
mod rules;
mod scan;

use std::ops::ControlFlow;

use raftdeck_machine::{At, Key, TableChanges};

use crate::{Action, Keys, Op, Outcome, Range, Reply, Scan, Span};

/// A store, and the rows that storage has of it.
#[derive(Default)]
struct Store {
    keys: Keys,
    index: u64,
    now_ms: u64,
    rows: std::collections::BTreeMap<(&'static str, Key), Vec<u8>>,
}

impl Store {
    fn at(&mut self) -> At {
        self.index += 1;
        At { index: self.index, now_ms: self.now_ms }
    }

    fn apply(&mut self, op: &Op) -> Reply {
        let at = self.at();
        self.keys.apply(op, at)
    }

    /// Applies an operation to its end. Between its pieces the store restarts, and readers must see no part of it.
    fn complete(&mut self, op: &Op) -> Reply {
        let seen = |store: &Store| {
            let (keys, all) = (&store.keys, Span::prefix(""));
            let read = Op::Do(Action::Range(Range::of(all.clone())));
            let events = keys.events(&all, keys.compacted(), usize::MAX);
            (keys.read(&read), store.scan(&read, 2), keys.find(all), events, keys.len())
        };
        let (before, reply) = (seen(self), self.apply(op));
        let Ok(Outcome::Begun { index }) = reply.outcome else { return reply };
        while self.keys.in_flight().is_some() {
            assert_eq!(seen(self), before);
            self.restart();
            let at = self.at();
            self.keys.tick(at);
        }
        self.keys.reply_to(index).unwrap().clone()
    }

    /// Reads in pieces of this many keys.
    fn scan(&self, op: &Op, piece_keys: usize) -> Reply {
        self.finish(Scan::new(op.clone()), piece_keys)
    }

    fn finish(&self, mut scan: Scan, piece_keys: usize) -> Reply {
        loop {
            match scan.step(&self.keys, piece_keys) {
                ControlFlow::Continue(rest) => scan = rest,
                ControlFlow::Break(reply) => return reply,
            }
        }
    }

    /// Lets time pass, with a tick whenever one is due.
    fn wait(&mut self, ms: u64) {
        self.now_ms += ms;
        while self.keys.next_due_ms().is_some_and(|due_ms| due_ms <= self.now_ms) {
            let at = self.at();
            self.keys.tick(at);
        }
    }

    /// Writes the changes, and reads everything into a new store.
    fn restart(&mut self) {
        for table in self.keys.tables() {
            let TableChanges { schema, put, delete, .. } = table.take_changes();
            self.rows.extend(put.into_iter().map(|(key, record)| ((schema.table, key), record)));
            delete.into_iter().for_each(|key| drop(self.rows.remove(&(schema.table, key))));
        }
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
        self.keys = read;
    }
}
