//! Minimum-cost flow: units flow from a source to a sink through edges of limited capacity.
//!
//! The algorithm is successive shortest paths. Each unit takes the cheapest remaining path. A path may use an edge
//! backwards: this removes a unit from the edge and refunds its cost. After every step the flow is the cheapest one of
//! its size (Ahuja, Magnanti, Orlin: Network Flows, 9.7).

use std::collections::VecDeque;
use std::ops::{Add, Neg};

/// A cost whose parts have falling priority: no amount of a later part outweighs an earlier one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cost(pub(super) [i64; 4]);

impl Add for Cost {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self(std::array::from_fn(|part| self.0[part] + other.0[part]))
    }
}

impl Neg for Cost {
    type Output = Self;

    fn neg(self) -> Self {
        Self(self.0.map(i64::neg))
    }
}

#[derive(Debug, Clone, Copy)]
struct Edge {
    to: usize,
    /// Remaining capacity, in units.
    residual: usize,
    cost: Cost,
    /// The part of the cost that rises with each further unit, if any.
    rising: Option<usize>,
}

/// Nodes are numbers; 0 is the source and 1 the sink.
#[derive(Debug)]
pub(super) struct FlowNetwork {
    /// Edge `e` and its reverse `e ^ 1` are adjacent.
    edges: Vec<Edge>,
    leaving: Vec<Vec<usize>>,
}

pub(super) const SOURCE: usize = 0;
pub(super) const SINK: usize = 1;

impl FlowNetwork {
    pub(super) fn new() -> Self {
        Self {
            edges: Vec::new(),
            leaving: vec![Vec::new(), Vec::new()],
        }
    }

    pub(super) fn node(&mut self) -> usize {
        self.leaving.push(Vec::new());
        self.leaving.len() - 1
    }

    /// Adds an edge with a capacity of `units`, each of which costs `cost`; returns its number.
    pub(super) fn edge(&mut self, from: usize, to: usize, units: usize, cost: Cost) -> usize {
        self.pair((from, to), units, cost, None)
    }

    /// Adds an edge with a capacity of `units`. The k-th unit costs 2k - 1 in `part`, so n units cost n squared.
    pub(super) fn rising_edge(&mut self, from: usize, to: usize, units: usize, part: usize) {
        self.pair((from, to), units, Cost::default(), Some(part));
    }

    fn pair(
        &mut self,
        (from, to): (usize, usize),
        units: usize,
        cost: Cost,
        rising: Option<usize>,
    ) -> usize {
        let edge = self.edges.len();
        for (from, to, residual, cost) in [(from, to, units, cost), (to, from, 0, -cost)] {
            self.leaving[from].push(self.edges.len());
            let edge = Edge {
                to,
                residual,
                cost,
                rising,
            };
            self.edges.push(edge);
        }
        edge
    }

    /// The cost of the next unit through `edge`; for a reverse edge, the negative refund.
    fn cost(&self, edge: usize) -> Cost {
        let Edge { cost, rising, .. } = self.edges[edge];
        let Some(part) = rising else { return cost };
        let is_way_back = edge % 2 == 1;
        let mut rising = Cost::default();
        rising.0[part] = match is_way_back {
            false => 2 * self.flow(edge) as i64 + 1,
            true => 1 - 2 * self.edges[edge].residual as i64,
        };
        cost + rising
    }

    /// How many units go through `edge`.
    pub(super) fn flow(&self, edge: usize) -> usize {
        self.edges[edge ^ 1].residual
    }

    /// Sends as many units as the capacities allow, at the lowest total cost.
    pub(super) fn fill(&mut self) {
        while let Some(path) = self.cheapest_path() {
            for edge in path {
                self.edges[edge].residual -= 1;
                self.edges[edge ^ 1].residual += 1;
            }
        }
    }

    /// The edges of the cheapest path from source to sink, in reverse order (Bellman-Ford with a queue).
    fn cheapest_path(&self) -> Option<Vec<usize>> {
        let nodes = self.leaving.len();
        let mut best: Vec<Option<Cost>> = vec![None; nodes];
        let mut arrived_by = vec![usize::MAX; nodes];
        let mut is_queued = vec![false; nodes];
        let mut queue = VecDeque::from([SOURCE]);
        best[SOURCE] = Some(Cost::default());
        while let Some(from) = queue.pop_front() {
            is_queued[from] = false;
            let Some(so_far) = best[from] else { continue };
            for &edge in &self.leaving[from] {
                let Edge { to, residual, .. } = self.edges[edge];
                if residual == 0 {
                    continue;
                }
                let total = so_far + self.cost(edge);
                if best[to].is_some_and(|known| known <= total) {
                    continue;
                }
                best[to] = Some(total);
                arrived_by[to] = edge;
                if !std::mem::replace(&mut is_queued[to], true) {
                    queue.push_back(to);
                }
            }
        }
        best[SINK]?;
        Some(self.walk_back(&arrived_by))
    }

    fn walk_back(&self, arrived_by: &[usize]) -> Vec<usize> {
        let mut path = Vec::new();
        let mut node = SINK;
        while node != SOURCE {
            let edge = arrived_by[node];
            path.push(edge);
            node = self.edges[edge ^ 1].to;
        }
        path
    }
}

#[cfg(test)]
mod tests {
    use super::{Cost, FlowNetwork, SINK, SOURCE};

    fn cost(units: i64) -> Cost {
        Cost([0, units, 0, 0])
    }

    #[test]
    fn a_later_unit_reroutes_an_earlier_one() {
        let mut network = FlowNetwork::new();
        let (a, b) = (network.node(), network.node());
        network.edge(SOURCE, a, 1, cost(0));
        network.edge(SOURCE, b, 1, cost(0));
        // The first unit takes the edge from a to c, which is the only one that b could use.
        let (c, d) = (network.node(), network.node());
        let a_to_c = network.edge(a, c, 1, cost(1));
        let a_to_d = network.edge(a, d, 1, cost(5));
        let b_to_c = network.edge(b, c, 1, cost(1));
        network.edge(c, SINK, 1, cost(0));
        network.edge(d, SINK, 1, cost(0));
        network.fill();
        assert_eq!(
            [a_to_c, a_to_d, b_to_c].map(|edge| network.flow(edge)),
            [0, 1, 1]
        );
    }

    #[test]
    fn no_later_part_outweighs_an_earlier_one() {
        assert!(
            Cost([0, 9, 9, 9]) < Cost([1, 0, 0, 0]) && Cost([0, 0, 1, -9]) > Cost([0, 0, 0, 9])
        );
    }
}
