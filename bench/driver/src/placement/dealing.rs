//! Deals partitions out to servers so that all links carry the same traffic, in both directions.

/// Bytes of requests and of answers, per operation of the whole workload.
pub(super) type Traffic = [f64; 2];

/// A change must lower the sum of squares by this part of the mean square. Smaller gains are rounding errors, or do not matter.
const GAIN_MIN: f64 = 1e-9;

/// The owner of each partition.
#[derive(Debug, Clone)]
pub(super) struct Dealing {
    owners: Vec<usize>,
    servers: usize,
}

impl Dealing {
    pub(super) fn new(owners: Vec<usize>, servers: usize) -> Self {
        Self { owners, servers }
    }

    /// The heaviest remaining partition goes to the lightest server. Every server gets one, if there are enough.
    pub(super) fn greedy(partitions: &[Traffic], servers: usize) -> Self {
        let weight = |partition: usize| partitions[partition].iter().sum::<f64>();
        let mut order: Vec<usize> = (0..partitions.len()).collect();
        order.sort_by(|&a, &b| weight(b).total_cmp(&weight(a)));
        let (mut owners, mut loads) = (vec![0; partitions.len()], vec![0.0_f64; servers]);
        for (rank, partition) in order.into_iter().enumerate() {
            let lightest = (0..servers).min_by(|&a, &b| loads[a].total_cmp(&loads[b]));
            let owner = lightest.filter(|_| rank >= servers).unwrap_or(rank);
            owners[partition] = owner;
            loads[owner] += weight(partition);
        }
        Self { owners, servers }
    }

    pub(super) fn owners(&self) -> &[usize] {
        &self.owners
    }

    /// Moves and exchanges partitions while that lowers the sum of the squares of the servers' traffic. No server loses its
    /// last partition, because that cannot lower the sum.
    pub(super) fn improve(&mut self, partitions: &[Traffic]) {
        let mut loads = self.loads(partitions);
        let squares: f64 = loads.iter().flatten().map(|bytes| bytes * bytes).sum();
        let gain_min = GAIN_MIN * squares / self.servers as f64;
        let mut shift = |from: usize, to: usize, bytes: Traffic| {
            let gain = |way: usize| bytes[way] * (loads[from][way] - loads[to][way] - bytes[way]);
            let is_better = from != to && gain(0) + gain(1) > gain_min;
            for way in (0..2).filter(|_| is_better) {
                loads[from][way] -= bytes[way];
                loads[to][way] += bytes[way];
            }
            is_better
        };
        let mut has_changed = true;
        while std::mem::take(&mut has_changed) {
            for (first, traffic) in partitions.iter().enumerate() {
                for server in 0..self.servers {
                    if shift(self.owners[first], server, *traffic) {
                        (self.owners[first], has_changed) = (server, true);
                    }
                }
                for (second, other) in partitions[..first].iter().enumerate() {
                    let difference = [0, 1].map(|way| traffic[way] - other[way]);
                    if shift(self.owners[first], self.owners[second], difference) {
                        self.owners.swap(first, second);
                        has_changed = true;
                    }
                }
            }
        }
    }

    /// The traffic in the busiest direction of the busiest link, if each server's machine also runs an average client.
    pub(super) fn peak(&self, partitions: &[Traffic]) -> f64 {
        let loads = self.loads(partitions);
        let mean = |way: usize| loads.iter().map(|it| it[way]).sum::<f64>() / self.servers as f64;
        let [requests, answers] = [mean(0), mean(1)];
        let busiest = |load: &Traffic| f64::max(load[0] + answers, load[1] + requests);
        loads.iter().map(busiest).fold(0.0, f64::max)
    }

    /// For each partition, the sum of `values` over all partitions of its owner.
    pub(super) fn owners_sums(&self, values: &[f64]) -> Vec<f64> {
        let mut sums = vec![0.0; self.servers];
        for (&owner, value) in self.owners.iter().zip(values) {
            sums[owner] += value;
        }
        self.owners.iter().map(|&owner| sums[owner]).collect()
    }

    fn loads(&self, partitions: &[Traffic]) -> Vec<Traffic> {
        let mut loads = vec![[0.0; 2]; self.servers];
        for (&owner, traffic) in self.owners.iter().zip(partitions) {
            loads[owner] = [0, 1].map(|way| loads[owner][way] + traffic[way]);
        }
        loads
    }
}
