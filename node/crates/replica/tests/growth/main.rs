//! Grows each dimension that a user controls to a usual size and to ten times that.
//!
//! At both sizes, the memory that the state accounts for must be close to what it has allocated. The work of each
//! operation, measured in visited rows and allocations, may at most double. `--nocapture` prints the figures.

mod dimensions;
mod log;
mod steps;

use std::{collections::BTreeSet, thread};

use raftdeck_replica::group::Machine;

use self::{
    dimensions::{BOUNDED_TABLES, DIMENSIONS, Dimension},
    log::Log,
};

const MEMORY_TOLERANCE: f64 = 0.25;

/// A deeper tree or a node split changes the work by about this much.
const WORK_NOISE: u64 = 20;

/// Grows a state, and returns it with the ratio of its counted to its allocated memory.
fn grown(dimension: &Dimension, size: usize) -> (Log, f64) {
    let mut log = Log::default();
    let allocated = allocation_counter::measure(|| {
        log.upgrade();
        (dimension.grow)(&mut log, size);
        log.write();
    });
    let counted = log.machine.service().memory_bytes() + log.machine.overhead_bytes();
    (log, counted as f64 / allocated.bytes_current as f64)
}

fn faults_of(dimension: &Dimension) -> Vec<String> {
    let mut faults = Vec::new();
    let name = dimension.name;
    let (mut usual, usual_part) = grown(dimension, dimension.usual);
    let (mut large, large_part) = grown(dimension, 10 * dimension.usual);
    println!("{name}: {usual_part:.2} and {large_part:.2} of the memory is counted");
    for part in [usual_part, large_part].into_iter().filter(|part| (part - 1.0).abs() > MEMORY_TOLERANCE) {
        faults.push(format!("{name}: {part:.2} of the memory is counted"));
    }
    for table in dimension.tables.iter().filter(|table| !large.written.contains(*table)) {
        faults.push(format!("{name}: the table {table} has no row"));
    }
    for ((step, usual), (_, large)) in steps::measure(&mut usual).into_iter().zip(steps::measure(&mut large)) {
        if large > 2 * usual.max(WORK_NOISE) {
            faults.push(format!("{name}: the work of {step} grows from {usual} to {large}"));
        }
    }
    faults
}

#[test]
fn memory_is_counted_and_work_does_not_grow() {
    // Allocations are counted for each thread, so the dimensions can grow side by side.
    let faults: Vec<String> = thread::scope(|scope| {
        let threads = Vec::from_iter(DIMENSIONS.iter().map(|dimension| scope.spawn(|| faults_of(dimension))));
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn every_table_has_a_dimension_or_a_bound() {
    let listed = DIMENSIONS.iter().flat_map(|dimension| dimension.tables).chain(BOUNDED_TABLES).copied();
    let tables = BTreeSet::from_iter(Machine::new().tables().iter().map(|table| table.schema().table));
    let differing = &tables ^ &listed.collect();
    assert!(differing.is_empty(), "give each of the tables {differing:?} a row in dimensions.rs");
}
