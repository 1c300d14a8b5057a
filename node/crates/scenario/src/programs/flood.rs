//! Election by flooding: each program passes on the highest id that it has heard, and leads if that id is its own.
//!
//! Flooding uses no keys and no quorum. The ids are passed in memory, but only between programs whose nodes have a
//! working link.

use std::cmp::Reverse;

use super::{Host, Process, locked};

/// How often a program reads its neighbours' ids.
const ROUND_US: u64 = 100_000;

/// An id (a program's name) and the number of links that it has crossed. For equal ids, the shorter path ranks higher.
pub(super) type Highest = (String, Reverse<usize>);

impl<H: Host> Process<H> {
    pub(super) async fn flood(&self) {
        loop {
            let mut reached = self.host.neighbours().await;
            reached.push(self.program.node);
            let highest = {
                let running = &locked(&self.state).running;
                let heard = running.iter().filter(|other| reached.contains(&other.program.node));
                let heard = heard.filter_map(|other| other.belief.highest_id.clone());
                // An id that has crossed as many links as there are programs is only circling: its owner is gone.
                let alive = heard.filter(|(_, links)| links.0 < running.len());
                alive
                    .map(|(id, links)| (id, Reverse(links.0 + 1)))
                    .fold((self.program.name.clone(), Reverse(0)), Ord::max)
            };
            let leads = highest.0 == self.program.name;
            self.update_belief(|belief| {
                belief.is_ready = true;
                belief.holds = leads;
                belief.highest_id = Some(highest);
            });
            self.sleep(ROUND_US).await;
        }
    }
}
