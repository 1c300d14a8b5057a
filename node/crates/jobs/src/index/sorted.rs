//! A compact sorted set for millions of small values that are mostly added and removed in order.
//!
//! A `BTreeSet` that is filled in order leaves its nodes half empty. We instead store the values in *runs*: dense,
//! sorted chunks of up to `RUN_MAX` values, which are themselves kept in order.

use std::collections::VecDeque;

use raftdeck_state_machine::Footprint;

/// Maximum number of values in a run. Inserting into the middle of a run moves half of its values.
const RUN_MAX: usize = 256;

/// Runs with at most this capacity are never shrunk.
const UNSHRUNK_CAPACITY: usize = 8;

pub(crate) type Iter<'a, T> = std::iter::Flatten<std::collections::vec_deque::Iter<'a, VecDeque<T>>>;

#[derive(Clone, Debug)]
pub(crate) struct Sorted<T> {
    /// No run is empty.
    runs: VecDeque<VecDeque<T>>,
    len: usize,
}

impl<T> Default for Sorted<T> {
    fn default() -> Self {
        Sorted { runs: VecDeque::new(), len: 0 }
    }
}

impl<T> Footprint for Sorted<T> {
    fn heap_bytes(&self) -> u64 {
        // A small set has a single run that grows by doubling. For larger sets, we assume that the runs are full.
        let capacity = if (1..RUN_MAX).contains(&self.len) { self.len.next_power_of_two() } else { self.len };
        (self.runs.len() * size_of::<VecDeque<T>>() + capacity * size_of::<T>()) as u64
    }
}

impl<T: Ord + Copy> Sorted<T> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn iter(&self) -> Iter<'_, T> {
        self.runs.iter().flatten()
    }

    pub(crate) fn first(&self) -> Option<T> {
        self.runs.front()?.front().copied()
    }

    /// Returns the smallest value that is greater than `value`.
    pub(crate) fn after(&self, value: T) -> Option<T> {
        let run = self.runs.get(self.runs.partition_point(|run| run.back() <= Some(&value)))?;
        run.get(run.partition_point(|other| *other <= value)).copied()
    }

    /// Returns the index of the run that a value belongs in, and its position in that run. As with `binary_search`, the
    /// position is `Ok` if the value is present, and `Err` if it would be inserted there.
    fn find(&self, value: T) -> (usize, Result<usize, usize>) {
        // Check the two ends before searching, since most values are added at the back and removed at the front.
        match self.runs.back() {
            None => (0, Err(0)),
            Some(last) if last.back() < Some(&value) => (self.runs.len() - 1, Err(last.len())),
            Some(_) if self.first() == Some(value) => (0, Ok(0)),
            Some(_) => {
                let run_index = self.runs.partition_point(|run| run.back() < Some(&value));
                (run_index, self.runs[run_index].binary_search(&value))
            }
        }
    }

    pub(crate) fn insert(&mut self, value: T) {
        let (mut run_index, Err(mut position)) = self.find(value) else { return };
        if self.runs.is_empty() {
            // Allocate sparingly. With one queue per customer, most sets only have a single value.
            self.runs.reserve_exact(1);
            self.runs.push_back(VecDeque::new());
        } else if self.runs[run_index].len() == RUN_MAX {
            // The run is full, so split it in half. When appending, leave it full and start a new run instead.
            let split_at = if position == RUN_MAX { RUN_MAX } else { RUN_MAX / 2 };
            let rest = self.runs[run_index].split_off(split_at);
            self.runs[run_index].shrink_to_fit();
            self.runs.insert(run_index + 1, rest);
            if position >= split_at {
                run_index += 1;
                position -= split_at;
            }
        }
        let run = &mut self.runs[run_index];
        if run.len() == run.capacity() {
            // Double the capacity when appending, since the run will probably fill up. Otherwise grow it only a little.
            let more = if position == run.len() { run.len() } else { run.len() / 8 };
            run.reserve_exact(more.max(1).min(RUN_MAX - run.len()));
        }
        run.insert(position, value);
        self.len += 1;
    }

    pub(crate) fn remove(&mut self, value: T) {
        let (run_index, Ok(position)) = self.find(value) else { return };
        let run = &mut self.runs[run_index];
        run.remove(position);
        self.len -= 1;
        if run.is_empty() {
            self.runs.remove(run_index);
        } else if run.capacity() > UNSHRUNK_CAPACITY && run.len() < run.capacity() / 4 {
            run.shrink_to_fit();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use raftdeck_state_machine::digest;

    use super::*;

    fn room(set: &Sorted<u64>) -> usize {
        set.runs.iter().map(VecDeque::capacity).sum()
    }

    #[test]
    fn it_behaves_as_a_tree_does() {
        for range in [10, 700, 5_000] {
            let (mut set, mut tree) = (Sorted::default(), BTreeSet::new());
            for step in 0..20_000_u64 {
                let [value, kind] = [0, 1].map(|stream| digest(&(step, stream)));
                let value = if kind % 7 == 0 { tree.last().map_or(0, |last| last + 1) } else { value % range };
                // The set grows at first, and then shrinks.
                if kind % 20_000 > step {
                    set.insert(value);
                    tree.insert(value);
                } else {
                    let value = if kind % 3 == 0 { set.first().unwrap_or(0) } else { value };
                    set.remove(value);
                    tree.remove(&value);
                }
                assert_eq!((set.len(), set.after(value)), (tree.len(), tree.range(value + 1..).next().copied()));
                assert!(step % 500 != 0 || set.iter().eq(&tree), "step {step}");
            }
        }
    }

    #[test]
    fn it_has_little_unused_room_in_any_order() {
        let orders: [fn(u64) -> u64; 3] = [|n| n, |n| u64::MAX - n, |n| digest(&n)];
        for order in orders {
            let mut set = Sorted::default();
            (0..20_000).for_each(|n| set.insert(order(n)));
            assert!(room(&set) < 23_000, "{}", room(&set));
            (1_000..20_000).for_each(|n| set.remove(order(n)));
            assert!(room(&set) < 4_500, "{}", room(&set));
        }
    }
}
