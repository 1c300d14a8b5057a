//! Minimum-cost flow by successive shortest paths (Ahuja, Magnanti and Orlin, Network Flows, 9.7).

use std::collections::VecDeque;

pub(crate) type Cost = i128;

/// The vertex at which all flow ends.
pub(crate) const SINK: usize = 0;

struct Edge {
    to: usize,
    /// The remaining capacity.
    room: usize,
    /// The cost of the next unit.
    cost: Cost,
    /// The increase in cost for each further unit.
    rise: Cost,
}

/// An acyclic flow network. Edge `e ^ 1` is the reverse of edge `e`, which takes back a unit and refunds its cost.
pub(crate) struct Network {
    edges: Vec<Edge>,
    outgoing: Vec<Vec<usize>>,
}

impl Network {
    pub(crate) fn new() -> Network {
        Network { edges: Vec::new(), outgoing: vec![Vec::new()] }
    }

    pub(crate) fn add_vertex(&mut self) -> usize {
        self.outgoing.push(Vec::new());
        self.outgoing.len() - 1
    }

    /// Adds an edge with a capacity of one unit, and returns its index.
    pub(crate) fn add_single(&mut self, from: usize, to: usize, cost: Cost) -> usize {
        self.add(from, Edge { to, room: 1, cost, rise: 0 })
    }

    /// Adds an edge whose cost rises with each unit. Flow spreads evenly over such edges.
    pub(crate) fn add_rising(&mut self, from: usize, to: usize, rise: Cost) {
        self.add(from, Edge { to, room: usize::MAX, cost: 0, rise });
    }

    /// Adds an edge and its reverse, and returns the edge's index. The reverse edge has no capacity until flow is sent.
    fn add(&mut self, from: usize, edge: Edge) -> usize {
        let number = self.edges.len();
        self.outgoing[from].push(number);
        self.outgoing[edge.to].push(number ^ 1);
        // Sending a unit lowers the reverse cost by `rise`. Start it `rise` higher, so that it then refunds that unit
        // exactly.
        let reverse = Edge { to: from, room: 0, cost: edge.rise - edge.cost, rise: edge.rise };
        self.edges.extend([edge, reverse]);
        number
    }

    pub(crate) fn is_full(&self, edge: usize) -> bool {
        self.edges[edge].room == 0
    }

    /// Sends one unit from `source` to the sink, rerouting earlier units to minimise the total cost.
    pub(crate) fn send(&mut self, source: usize) {
        // Find the cheapest path. Costs can be negative, so we use Bellman-Ford with a queue.
        let mut distance = vec![Cost::MAX; self.outgoing.len()];
        let mut reached_by = vec![None; self.outgoing.len()];
        let mut queue = VecDeque::from([(source, 0)]);
        distance[source] = 0;
        while let Some((vertex, so_far)) = queue.pop_front() {
            // Paths end at the sink. Also skip a queue entry if we have since found a cheaper path to its vertex.
            if vertex == SINK || so_far > distance[vertex] {
                continue;
            }
            for &number in &self.outgoing[vertex] {
                let Edge { to, room, cost, .. } = self.edges[number];
                if room > 0 && so_far + cost < distance[to] {
                    distance[to] = so_far + cost;
                    reached_by[to] = Some(number);
                    queue.push_back((to, distance[to]));
                }
            }
        }
        // Push the unit along that path, walking back from the sink.
        let mut vertex = SINK;
        while let Some(number) = reached_by[vertex] {
            let edge = &mut self.edges[number];
            edge.room -= 1;
            edge.cost += edge.rise;
            let reverse = &mut self.edges[number ^ 1];
            reverse.room += 1;
            reverse.cost -= reverse.rise;
            vertex = reverse.to;
        }
    }
}
