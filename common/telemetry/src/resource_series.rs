//! `resources-*.csv`: one row of numbers a second, and the growth of each counter between two moments.
//!
//! ```text
//! unix_time,user_secs,system_secs,softirq_secs,steal_secs,memory_used_bytes,...,core_0_user_secs,...,process_system_secs
//! ```
//!
//! The two memory columns show the present value. Every other column is a running count, so a missing or an additional row
//! changes no sum. The first four CPU times are sums over all cores.

use serde::{Deserialize, Serialize};

use crate::csv_table;

/// The time between two rows of a running program.
const ROW_INTERVAL_SECS: f64 = 1.0;

/// The columns before those of each core.
pub(crate) const COLUMNS: [&str; 16] = [
    "unix_time",
    "user_secs",
    "system_secs",
    "softirq_secs",
    "steal_secs",
    "memory_used_bytes",
    "process_memory_bytes",
    "process_cpu_secs",
    "received_bytes",
    "sent_bytes",
    "received_packets",
    "sent_packets",
    "segments_sent",
    "retransmissions",
    "context_switches",
    "link_busy_secs",
];
const CORE_COLUMNS: [&str; 4] = ["user_secs", "system_secs", "softirq_secs", "steal_secs"];

/// The columns after those of each core. Older files lack them.
pub(crate) const LINK_COLUMNS: [&str; 2] = ["link_received_bytes", "link_sent_bytes"];

/// The last column: the part of `process_cpu_secs` in the kernel. Older files lack it.
pub(crate) const PROCESS_SYSTEM_COLUMN: &str = "process_system_secs";

/// The columns for this number of cores.
pub(crate) fn core_columns(cores: usize) -> impl Iterator<Item = String> {
    (0..cores).flat_map(|core| CORE_COLUMNS.map(|column| format!("core_{core}_{column}")))
}

/// Rows of numbers, ordered by their first column, the time.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Series {
    columns: Vec<String>,
    rows: Vec<Vec<f64>>,
}

/// The resources that a node used between two moments.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Usage {
    /// Length of the time in seconds.
    pub secs: f64,
    /// Cores of the machine.
    pub cores: usize,
    /// Cores busy in user mode, on average.
    pub user_cores: f64,
    /// Cores busy in the kernel, on average.
    pub system_cores: f64,
    /// Cores busy with soft interrupts (the network), on average.
    pub softirq_cores: f64,
    /// Cores that the hypervisor gave to other machines, on average.
    pub steal_cores: f64,
    /// The share of the time in which the busiest core was busy, 0 to 1.
    pub busiest_core: f64,
    /// The machine's memory in use at the end.
    pub memory_used_bytes: f64,
    /// The program's memory at the end.
    pub process_memory_bytes: f64,
    /// CPU time of the program.
    pub process_cpu_secs: f64,
    /// Over all interfaces, loopback included.
    pub received_bytes: f64,
    /// Over all interfaces, loopback included.
    pub sent_bytes: f64,
    /// Over all interfaces, loopback included.
    pub received_packets: f64,
    /// Over all interfaces, loopback included.
    pub sent_packets: f64,
    /// TCP segments that were sent.
    pub segments_sent: f64,
    /// TCP segments that were retransmitted, except for those that the receiver reported to have already.
    pub retransmissions: f64,
    /// The number of context switches on all cores.
    pub context_switches: f64,
    /// The average use of the busiest interface as a share of its speed, 0 to 1; 0 if no speed is known.
    pub link_use: f64,
    /// Over all interfaces except loopback.
    #[serde(default)]
    pub link_received_bytes: f64,
    /// Over all interfaces except loopback.
    #[serde(default)]
    pub link_sent_bytes: f64,
}

impl Series {
    /// A series without rows.
    #[must_use]
    pub fn new(columns: Vec<String>) -> Self {
        let rows = Vec::new();
        Self { columns, rows }
    }

    /// Appends a row with a number for each column.
    pub fn push(&mut self, row: Vec<f64>) {
        self.rows.push(row);
    }

    /// A line of the file, with its line feed.
    #[must_use]
    pub fn line(row: &[f64]) -> String {
        // Rounds to thousandths: milliseconds of time.
        csv_table::line(row.iter().map(|number| (number * 1e3).round() / 1e3))
    }

    /// The whole file.
    #[must_use]
    pub fn to_csv(&self) -> String {
        let lines = self.rows.iter().map(|row| Self::line(row));
        std::iter::once(csv_table::line(&self.columns))
            .chain(lines)
            .collect()
    }

    /// Reads a file. A last line that is cut off is ignored, because a killed program leaves one.
    ///
    /// # Errors
    /// The error and its line.
    pub fn from_csv(text: &str) -> Result<Self, String> {
        let whole = text.rfind('\n').map_or("", |end| &text[..=end]);
        let mut lines = csv_table::lines(whole)?.into_iter();
        let header = lines.next().unwrap_or_default();
        if !header.iter().take(COLUMNS.len()).eq(COLUMNS) {
            let columns = COLUMNS.join(",");
            return Err(format!("its first line does not begin with {columns}"));
        }
        let mut series = Self::new(header.iter().map(str::to_owned).collect());
        for (number, line) in (2..).zip(lines) {
            let row: Result<Vec<f64>, _> = line.iter().map(str::parse).collect();
            let row = row.ok().filter(|row| row.len() == series.columns.len());
            series.push(
                row.ok_or_else(|| format!("line {number} does not have a number in each column"))?,
            );
        }
        Ok(series)
    }

    /// Appends the rows of the same program after its restart. The counters that a program keeps itself began at 0 again.
    ///
    /// # Errors
    /// If the columns differ.
    pub fn continue_with(&mut self, mut restarted: Self) -> Result<(), String> {
        if restarted.columns != self.columns {
            return Err("its columns differ from those before the restart".to_owned());
        }
        for (place, column) in self.columns.iter().enumerate() {
            if matches!(
                column.as_str(),
                "process_cpu_secs" | PROCESS_SYSTEM_COLUMN | "link_busy_secs"
            ) {
                let before = self.rows.last().map_or(0.0, |row| row[place]);
                restarted
                    .rows
                    .iter_mut()
                    .for_each(|row| row[place] += before);
            }
        }
        let missed_time = self.rows.last().map(|row| row[0] + ROW_INTERVAL_SECS);
        let restart_time = restarted.rows.first().map(|row| row[0]);
        self.rows.extend(restarted.rows);
        if let (Some(missed_time), Some(restart_time)) = (missed_time, restart_time)
            && missed_time < restart_time
        {
            self.insert_row_without_program(missed_time);
        }
        Ok(())
    }

    /// Without this row, the last memory of a dead program would count until its restart.
    fn insert_row_without_program(&mut self, unix_time: f64) {
        let Some(mut row) = self.at(unix_time) else {
            return;
        };
        for (column, value) in self.columns.iter().zip(&mut row) {
            if column == "process_memory_bytes" {
                *value = 0.0;
            }
        }
        let place = self.rows.partition_point(|row| row[0] < unix_time);
        self.rows.insert(place, row);
    }

    /// Adds `secs` to all times, to convert them to another clock.
    pub fn shift(&mut self, secs: f64) {
        for row in &mut self.rows {
            row[0] += secs;
        }
    }

    /// The number of the machine's cores.
    #[must_use]
    fn cores(&self) -> usize {
        let of_cores = self.columns.iter().filter(|name| name.starts_with("core_"));
        of_cores.count() / CORE_COLUMNS.len()
    }

    /// The series of a load that ends at `end`. The next row has the idle time after the load, so a row at `end` replaces it. In that
    /// row the counters have grown at their last rate.
    #[must_use]
    pub fn ending_at(&self, end: f64) -> Self {
        let (kept, later) = self
            .rows
            .split_at(self.rows.partition_point(|row| row[0] <= end));
        let ([.., before, last], [_, ..]) = (kept, later) else {
            return self.clone();
        };
        let part = (end - last[0]) / (last[0] - before[0]);
        if part > 1.0 {
            // The last interval is too short to stand for the rest.
            return self.clone();
        }
        let mut row = last.clone();
        for (place, column) in self.columns.iter().enumerate() {
            let is_counter = !column.contains("memory");
            if is_counter {
                row[place] += part * (last[place] - before[place]);
            }
        }
        row[0] = end;
        Self {
            columns: self.columns.clone(),
            rows: [kept, &[row]].concat(),
        }
    }

    /// As [`usage`](Self::usage), for the part of the time that the rows cover. `None` if that is less than a second.
    #[must_use]
    pub fn usage_within(&self, from: f64, to: f64) -> Option<Usage> {
        let (from, to) = self.covered(from, to)?;
        self.usage(from, to)
    }

    /// The cores that the program used in user mode and in the kernel, on average over the time of
    /// [`usage_within`](Self::usage_within). `None` also for the file of an older program.
    #[must_use]
    pub fn user_and_system_cores(&self, from: f64, to: f64) -> Option<[f64; 2]> {
        let (from, to) = self.covered(from, to)?;
        let before = self.at(from)?;
        let after = self.at(to)?;
        let cores = |name: &str| {
            let place = self.columns.iter().position(|column| column == name)?;
            Some((after[place] - before[place]) / (to - from))
        };
        let system_cores = cores(PROCESS_SYSTEM_COLUMN)?;
        let user_cores = cores("process_cpu_secs")? - system_cores;
        Some([user_cores.max(0.0), system_cores])
    }

    /// The part of a time that the rows cover, if it is at least a second.
    fn covered(&self, from: f64, to: f64) -> Option<(f64, f64)> {
        let from = from.max(self.rows.first()?[0]);
        let to = to.min(self.rows.last()?[0]);
        (to - from >= 1.0).then_some((from, to))
    }

    /// The resources used between two moments, by linear interpolation between the rows. The memory is that of the last row up to
    /// the later moment, because the program may have ended by the next row. `None` if the rows do not cover the whole time.
    #[must_use]
    pub fn usage(&self, from: f64, to: f64) -> Option<Usage> {
        let (before, after) = (self.at(from)?, self.at(to)?);
        let column = |name: &str| self.columns.iter().position(|column| column == name);
        let rows_until = self.rows.partition_point(|row| row[0] <= to);
        let last_row = self.rows[..rows_until].last()?;
        let last = |name: &str| column(name).map_or(0.0, |place| last_row[place]);
        let grown = |name: &str| column(name).map_or(0.0, |place| after[place] - before[place]);
        let secs = (to - from).max(f64::MIN_POSITIVE);
        let busy = |core: usize| {
            let times = ["user_secs", "system_secs", "softirq_secs"];
            let time = |name: &&str| grown(&format!("core_{core}_{name}"));
            times.iter().map(time).sum::<f64>() / secs
        };
        Some(Usage {
            secs,
            cores: self.cores(),
            user_cores: grown("user_secs") / secs,
            system_cores: grown("system_secs") / secs,
            softirq_cores: grown("softirq_secs") / secs,
            steal_cores: grown("steal_secs") / secs,
            busiest_core: (0..self.cores()).map(busy).fold(0.0, f64::max),
            memory_used_bytes: last("memory_used_bytes"),
            process_memory_bytes: last("process_memory_bytes"),
            process_cpu_secs: grown("process_cpu_secs"),
            received_bytes: grown("received_bytes"),
            sent_bytes: grown("sent_bytes"),
            received_packets: grown("received_packets"),
            sent_packets: grown("sent_packets"),
            segments_sent: grown("segments_sent"),
            retransmissions: grown("retransmissions"),
            context_switches: grown("context_switches"),
            link_use: grown("link_busy_secs") / secs,
            link_received_bytes: grown("link_received_bytes"),
            link_sent_bytes: grown("link_sent_bytes"),
        })
    }

    /// The row at a moment, by linear interpolation between the rows around it.
    fn at(&self, unix_time: f64) -> Option<Vec<f64>> {
        let next = self.rows.partition_point(|row| row[0] < unix_time);
        let after = self.rows.get(next)?;
        if after[0] == unix_time {
            return Some(after.clone());
        }
        let before = self.rows.get(next.checked_sub(1)?)?;
        let part = (unix_time - before[0]) / (after[0] - before[0]);
        let between = before.iter().zip(after).map(|(b, a)| b + part * (a - b));
        Some(between.collect())
    }
}

impl Usage {
    /// Busy cores, on average.
    #[must_use]
    pub fn busy_cores(&self) -> f64 {
        self.user_cores + self.system_cores + self.softirq_cores
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two cores, with rows at 10, 11 and 12 s. The first core is always busy in user mode; the second is busy in the kernel half
    /// of the time.
    fn series() -> Series {
        let columns = COLUMNS.iter().map(|column| (*column).to_owned());
        let mut series = Series::new(columns.chain(core_columns(2)).collect());
        for second in 0..3 {
            let t = f64::from(second);
            let mut row = vec![10.0 + t, t, 0.5 * t, 0.0, 0.25 * t, 1e9, 2e6, t, 1e6 * t];
            row.extend([
                2e6 * t,
                1e3 * t,
                2e3 * t,
                5e3 * t,
                5.0 * t,
                1e4 * t,
                0.1 * t,
            ]);
            row.extend([t, 0.0, 0.0, 0.0, 0.0, 0.5 * t, 0.0, 0.25 * t]);
            series.push(row);
        }
        series
    }

    #[test]
    fn the_idle_time_after_a_load_does_not_lower_its_usage() {
        let mut series = series();
        // The load ends at 11.5 s.
        series.rows[2][1] = 1.5;
        assert_eq!(series.usage(10.5, 11.5).unwrap().user_cores, 0.75);
        let usage = series.ending_at(11.5).usage(10.5, 11.5).unwrap();
        assert_eq!((usage.user_cores, usage.memory_used_bytes), (1.0, 1e9));
        assert_eq!(series.ending_at(13.0), series);
    }

    #[test]
    fn text_and_rows_are_the_same() {
        let csv = series().to_csv();
        assert_eq!(Series::from_csv(&csv).unwrap(), series());
        assert!(csv.starts_with("unix_time,user_secs,") && csv.contains(",core_1_steal_secs\n"));
    }

    #[test]
    fn usage_between_two_moments_needs_no_rows_there() {
        let usage = series().usage(10.5, 11.5).unwrap();
        let found = (
            usage.cores,
            usage.secs,
            usage.user_cores,
            usage.system_cores,
        );
        assert_eq!(found, (2, 1.0, 1.0, 0.5));
        assert_eq!((usage.busiest_core, usage.busy_cores()), (1.0, 1.5));
        assert_eq!((usage.steal_cores, usage.retransmissions), (0.25, 5.0));
        assert_eq!((usage.received_bytes, usage.memory_used_bytes), (1e6, 1e9));
        assert!(series().usage(9.9, 11.0).is_none() && series().usage(10.0, 12.1).is_none());
    }

    #[test]
    fn memory_is_not_that_of_a_program_that_ends() {
        let mut ended = series();
        let mut row = ended.rows[2].clone();
        row[0] += 1.0;
        for (name, value) in ended.columns.iter().zip(&mut row) {
            if name.contains("memory") {
                *value = 0.0;
            }
        }
        ended.push(row);
        let running = series().usage(10.0, 12.0).unwrap();
        assert!(running.memory_used_bytes > 0.0);
        let usage = ended.usage(10.0, 12.9).unwrap();
        assert_eq!(usage.memory_used_bytes, running.memory_used_bytes);
    }

    #[test]
    fn a_dead_program_has_no_memory_until_its_restart() {
        for (restart_time, expected) in [(16.0, [2e6, 0.0, 0.0]), (12.75, [2e6, 2e6, 2e6])] {
            let mut restarted = series();
            restarted.shift(restart_time - 10.0);
            let mut whole = series();
            whole.continue_with(restarted).unwrap();
            let memory_at = |time| whole.usage(10.0, time).unwrap().process_memory_bytes;
            assert_eq!([12.5, 13.5, 14.5].map(memory_at), expected);
            let all = whole.usage(10.0, restart_time + 2.0).unwrap();
            assert_eq!((all.process_memory_bytes, all.process_cpu_secs), (2e6, 4.0));
        }
    }

    #[test]
    fn user_and_system_time_continue_after_a_restart() {
        let mut whole = series();
        assert_eq!(whole.user_and_system_cores(10.0, 12.0), None);
        whole.columns.push(PROCESS_SYSTEM_COLUMN.into());
        for row in &mut whole.rows {
            row.push(0.25 * (row[0] - 10.0));
        }
        assert_eq!(whole.user_and_system_cores(9.0, 12.0), Some([0.75, 0.25]));
        let mut restarted = whole.clone();
        restarted.shift(6.0);
        whole.continue_with(restarted).unwrap();
        assert_eq!(
            whole.user_and_system_cores(10.0, 18.0),
            Some([0.375, 0.125])
        );
    }

    #[test]
    fn another_clock_moves_all_rows() {
        let mut moved = series();
        moved.shift(-100.0);
        assert_eq!(moved.usage(-90.0, -88.0), series().usage(10.0, 12.0));
    }

    #[test]
    fn a_cut_off_line_is_left_out_and_a_broken_one_is_named() {
        let csv = series().to_csv();
        let cut = Series::from_csv(&csv[..csv.len() - 3]).unwrap();
        assert!(cut.usage(10.0, 11.0).is_some() && cut.usage(10.0, 12.0).is_none());
        assert_eq!(
            Series::from_csv(&csv.replace("11,1,", "11,")).unwrap_err(),
            "line 3 does not have a number in each column"
        );
        assert!(Series::from_csv("").is_err());
    }
}
