//! Minimum-cost flow by successive shortest paths (Ahuja, Magnanti and Orlin, Network Flows, 9.7).

use std::collections::VecDeque;

pub(crate) type Cost = i128;

/// The vertex at which all flow ends.
pub(crate) const SINK: usize = 0;

struct Edge {
    to: usize,
    /// The remaining capacity.
    capacity: usize,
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
        self.add(from, Edge { to, capacity: 1, cost, rise: 0 })
    }

    /// Adds an edge whose cost rises with each unit. Flow spreads evenly over such edges.
    pub(crate) fn add_rising(&mut self, from: usize, to: usize, rise: Cost) {
        self.add(from, Edge { to, capacity: usize::MAX, cost: 0, rise });
    }

    /// Adds an edge and its reverse, and returns the edge's index. The reverse edge has no capacity until flow is sent.
    fn add(&mut self, from: usize, edge: Edge) -> usize {
        let edge_index = self.edges.len();
        self.outgoing[from].push(edge_index);
        self.outgoing[edge.to].push(edge_index ^ 1);
        // Sending a unit lowers the reverse cost by `rise`. Start it `rise` higher, so that it then refunds that unit
        // exactly.
        let reverse = Edge { to: from, capacity: 0, cost: edge.rise - edge.cost, rise: edge.rise };
        self.edges.extend([edge, reverse]);
        edge_index
    }

    pub(crate) fn is_full(&self, edge: usize) -> bool {
        self.edges[edge].capacity == 0
    }

    /// Sends one unit from `source` to the sink, rerouting earlier units to minimise the total cost.
    pub(crate) fn send(&mut self, source: usize) {
        // Find the cheapest path. Costs can be negative, so we use Bellman-Ford with a queue.
        let mut distance = vec![Cost::MAX; self.outgoing.len()];
        let mut reached_by = vec![None; self.outgoing.len()];
        let mut queue = VecDeque::from([(source, 0)]);
        distance[source] = 0;
        while let Some((vertex, path_cost)) = queue.pop_front() {
            // Paths end at the sink. Also skip a queue entry if we have since found a cheaper path to its vertex.
            if vertex == SINK || path_cost > distance[vertex] {
                continue;
            }
            for &edge_index in &self.outgoing[vertex] {
                let Edge { to, capacity, cost, .. } = self.edges[edge_index];
                if capacity > 0 && path_cost + cost < distance[to] {
                    distance[to] = path_cost + cost;
                    reached_by[to] = Some(edge_index);
                    queue.push_back((to, distance[to]));
                }
            }
        }
        // Push the unit along that path, walking back from the sink.
        let mut vertex = SINK;
        while let Some(edge_index) = reached_by[vertex] {
            let edge = &mut self.edges[edge_index];
            edge.capacity -= 1;
            edge.cost += edge.rise;
            let reverse = &mut self.edges[edge_index ^ 1];
            reverse.capacity += 1;
            reverse.cost -= reverse.rise;
            vertex = reverse.to;
        }
    }
}
