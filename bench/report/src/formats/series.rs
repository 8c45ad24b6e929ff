//! `throughput.csv`: what was answered in each second of the measured window.
//!
//! ```text
//! second,unix_time,ops,reads,writes,misses,errors,
//! unknown,resent,redirected,stale,longest_pause_ms,      of a cluster, see [`Trouble`]
//! run,server_0_ops,server_1_ops,...
//! ```
//!
//! The row of `second` s (from 1) covers the second that ends s seconds after the window's start;
//! `unix_time` is that end; `run` says whose it is. `reads + writes = ops = server_0_ops + server_1_ops + ...`.
//! Files of older programs lack some of the columns.

use batchkv_telemetry::csv_table;

use crate::measurement::cluster::Trouble;

type Count = fn(&mut Row) -> &mut u64;

/// The columns with counts, beside `ops` and those of the servers. The first four are in each file.
const COUNTS: [(&str, Count); 9] = [
    ("reads", |row| &mut row.reads),
    ("writes", |row| &mut row.writes),
    ("misses", |row| &mut row.misses),
    ("errors", |row| &mut row.errors),
    ("unknown", |row| &mut row.trouble.unknown),
    ("resent", |row| &mut row.trouble.resent),
    ("redirected", |row| &mut row.trouble.redirected),
    ("stale", |row| &mut row.trouble.stale),
    ("longest_pause_ms", |row| {
        &mut row.trouble.longest_pause_millis
    }),
];

/// The rows of the window, one a second, without gap from second 1.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Series {
    /// Number of servers: each row has as many `server_ops`.
    pub servers: usize,
    pub rows: Vec<Row>,
}

/// One second; counts are of operations whose answers came in it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Row {
    /// End of the second, in seconds since 1970.
    pub unix_time: f64,
    pub reads: u64,
    pub writes: u64,
    /// Gets that found nothing.
    pub misses: u64,
    pub errors: u64,
    pub trouble: Trouble,
    /// Operations by server, in the order of the hosts.
    pub server_ops: Vec<u64>,
}

impl Row {
    /// Operations answered.
    pub(crate) fn ops(&self) -> u64 {
        self.reads + self.writes
    }

    /// Adds another client's counts of the same second.
    pub(crate) fn add(&mut self, other: &Self) {
        self.reads += other.reads;
        self.writes += other.writes;
        self.misses += other.misses;
        self.errors += other.errors;
        self.trouble.add(&other.trouble);
        self.server_ops
            .resize(self.server_ops.len().max(other.server_ops.len()), 0);
        for (sum, ops) in self.server_ops.iter_mut().zip(&other.server_ops) {
            *sum += ops;
        }
    }
}

impl Series {
    /// Seconds that are covered.
    pub fn secs(&self) -> u64 {
        self.rows.len() as u64
    }

    /// The text, of the run and client that `stamp` names.
    pub(super) fn to_csv(&self, stamp: &str) -> String {
        let names = ["second", "unix_time", "ops"].into_iter();
        let names = names.chain(COUNTS.map(|(name, _)| name)).chain(["run"]);
        let servers = (0..self.servers).map(|server| format!("server_{server}_ops"));
        let mut text = csv_table::line(names.map(str::to_owned).chain(servers));
        for (second, row) in (1_u64..).zip(&self.rows) {
            let time = format!("{:.3}", row.unix_time);
            let counts = COUNTS.map(|(_, count)| count(&mut row.clone()).to_string());
            let front = [second.to_string(), time, row.ops().to_string()].into_iter();
            let back = row.server_ops.iter().map(u64::to_string);
            text += &csv_table::line(front.chain(counts).chain([stamp.to_owned()]).chain(back));
        }
        text
    }

    /// Reads [`to_csv`](Self::to_csv)'s text.
    ///
    /// # Errors
    /// What is wrong and in which line.
    pub(super) fn from_csv(text: &str) -> Result<Self, String> {
        let lines = csv_table::lines(text)?;
        let (header, lines) = lines.split_first().ok_or("it has no line")?;
        if !header.iter().any(|name| name == "ops") {
            return Err("its first line has no column ops".into());
        }
        let rows = (1..).zip(lines).map(|(second, line)| {
            let row = parse_row(header.iter().zip(line).collect(), second);
            let row = row.filter(|_| line.len() == header.len());
            row.ok_or_else(|| format!("line {} is no row of second {second}", second + 1))
        });
        Ok(Self {
            servers: header.iter().filter(|name| is_of_a_server(name)).count(),
            rows: rows.collect::<Result<_, _>>()?,
        })
    }
}

fn is_of_a_server(column: &str) -> bool {
    column.starts_with("server_")
}

/// The row from its fields, each with its column's name.
fn parse_row(fields: Vec<(&str, &str)>, second: u64) -> Option<Row> {
    let field = |name: &str| fields.iter().find(|(column, _)| *column == name);
    let count = |name: &str| field(name)?.1.parse::<u64>().ok();
    let servers = fields.iter().filter(|(column, _)| is_of_a_server(column));
    let mut row = Row {
        unix_time: field("unix_time")?.1.parse().ok()?,
        server_ops: servers
            .map(|(_, ops)| ops.parse().ok())
            .collect::<Option<_>>()?,
        ..Row::default()
    };
    for (place, (name, of)) in COUNTS.into_iter().enumerate() {
        let is_old = place > 3 && field(name).is_none();
        *of(&mut row) = if is_old { 0 } else { count(name)? };
    }
    let are_sums = row.reads.checked_add(row.writes) == count("ops");
    (are_sums && count("second") == Some(second)).then_some(row)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CSV: &str = "second,unix_time,ops,reads,writes,misses,errors,unknown,resent,redirected,stale,\
                       longest_pause_ms,run,server_0_ops,server_1_ops\n\
                       1,1790000001.000,10,7,3,0,0,0,0,0,0,12,5e.0,6,4\n\
                       2,1790000002.000,12,8,4,1,0,1,2,3,4,500,5e.0,6,6\n";

    #[test]
    fn text_and_rows_are_the_same() {
        let series = Series::from_csv(CSV).unwrap();
        assert_eq!((series.secs(), series.servers), (2, 2));
        assert_eq!(series.rows[1].ops(), 12);
        assert_eq!(series.to_csv("5e.0"), CSV);
        // The first programs had no more columns than these.
        let old =
            "second,unix_time,ops,reads,writes,misses,errors,server_0_ops\n1,2.0,3,1,2,0,0,3\n";
        assert_eq!(Series::from_csv(old).unwrap().rows[0].server_ops, [3]);
    }

    #[test]
    fn every_cut_is_noticed_or_at_a_line_end() {
        for end in 0..CSV.len() {
            let complete_lines = CSV[..end].ends_with('\n');
            assert_eq!(
                Series::from_csv(&CSV[..end]).is_ok(),
                complete_lines,
                "{end}"
            );
        }
    }

    #[test]
    fn rows_that_do_not_fit_are_named() {
        for (from, to) in [
            ("2,1790000002", "3,1790000002"),
            (",12,8,", ",13,8,"),
            (",6,6", ",6"),
        ] {
            let reason = Series::from_csv(&CSV.replace(from, to)).unwrap_err();
            assert_eq!(reason, "line 3 is no row of second 2");
        }
    }
}
