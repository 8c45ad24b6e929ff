//! `threads-*.csv`: the CPU time of another program's processes and threads, between two samples each.
//!
//! ```text
//! unix_time,secs,process,thread,name,cpu_secs
//! ```
//!
//! A row covers the `secs` seconds that end at `unix_time`. Thread 0 is the whole process, including its threads that have ended.
//! An idle thread has no row, unless it is the first of its process.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::Path;

use crate::csv_table;
use crate::proc_files::{process_stat, secs};
use crate::steady_clock::unix_time;

const COLUMNS: [&str; 6] = ["unix_time", "secs", "process", "thread", "name", "cpu_secs"];
const WHOLE_PROCESS: i32 = 0;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct ThreadId {
    process: i32,
    thread: i32,
}

/// The kernel's counter of a thread or a process.
#[derive(Debug)]
struct Reading {
    id: ThreadId,
    name: String,
    cpu_ticks: u64,
}

/// Produces the lines of the file.
#[derive(Debug)]
pub struct ThreadSampler {
    last_unix_time: f64,
    last_ticks: HashMap<ThreadId, u64>,
}

impl ThreadSampler {
    /// For processes that start after this call.
    #[must_use]
    pub fn start() -> Self {
        Self {
            last_unix_time: unix_time().as_secs_f64(),
            last_ticks: HashMap::new(),
        }
    }

    /// The file's first line.
    #[must_use]
    pub fn header() -> String {
        csv_table::line(COLUMNS)
    }

    /// The lines for the time since the last sample.
    pub fn sample(&mut self, processes: &[i32]) -> String {
        let readings: Vec<Reading> = processes.iter().copied().flat_map(read_process).collect();
        self.lines(unix_time().as_secs_f64(), &readings)
    }

    fn lines(&mut self, unix_time: f64, readings: &[Reading]) -> String {
        let mut text = String::new();
        for reading in readings {
            let ThreadId { process, thread } = reading.id;
            let ticks_before = self.last_ticks.get(&reading.id).copied().unwrap_or(0);
            let ticks = reading.cpu_ticks.saturating_sub(ticks_before);
            if ticks > 0 || thread == WHOLE_PROCESS || thread == process {
                text += &csv_table::line([
                    format!("{unix_time:.3}"),
                    format!("{:.3}", unix_time - self.last_unix_time),
                    process.to_string(),
                    thread.to_string(),
                    reading.name.clone(),
                    secs(ticks).to_string(),
                ]);
            }
        }
        self.last_unix_time = unix_time;
        self.last_ticks = readings.iter().map(|it| (it.id, it.cpu_ticks)).collect();
        text
    }
}

/// The process and its threads. Each of them may end at any time, and then has no files.
fn read_process(process: i32) -> Vec<Reading> {
    let read = |directory: &Path, thread: i32| {
        let stat = process_stat(&fs::read(directory.join("stat")).ok()?)?;
        Some(Reading {
            id: ThreadId { process, thread },
            name: stat.comm.replace(char::is_control, " "),
            cpu_ticks: stat.utime + stat.stime,
        })
    };
    let directory = Path::new("/proc").join(process.to_string());
    let tasks = fs::read_dir(directory.join("task")).into_iter().flatten();
    let threads = tasks
        .flatten()
        .filter_map(|task| read(&task.path(), task.file_name().to_str()?.parse().ok()?));
    read(&directory, WHOLE_PROCESS)
        .into_iter()
        .chain(threads)
        .collect()
}

#[derive(Debug)]
struct Row {
    unix_time: f64,
    secs: f64,
    id: ThreadId,
    name: String,
    cpu_secs: f64,
}

/// The file of a program from its start to its end.
#[derive(Debug)]
pub struct ThreadLog(Vec<Row>);

/// The use of a program's threads in a window, as far as the program ran. Cores are averages.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ThreadUse {
    /// The name of the busiest thread.
    pub busiest_name: String,
    /// At most about 1.
    pub busiest_thread_cores: f64,
    /// Includes the process's threads that have ended.
    pub busiest_process_cores: f64,
    /// The threads that used CPU time and lived until a sample.
    pub active_threads: usize,
}

impl ThreadLog {
    /// Reads a file. A last line that is cut off is ignored, because a killed program leaves one.
    ///
    /// # Errors
    /// The error and its line.
    pub fn from_csv(text: &str) -> Result<Self, String> {
        let Some(end) = text.rfind('\n') else {
            return Ok(Self(Vec::new()));
        };
        let mut lines = csv_table::lines(&text[..=end])?.into_iter();
        if !lines.next().is_some_and(|header| header.iter().eq(COLUMNS)) {
            return Err(format!("its first line is not {}", COLUMNS.join(",")));
        }
        let row = |line: csv::StringRecord| {
            Some(Row {
                unix_time: line.get(0)?.parse().ok()?,
                secs: line.get(1)?.parse().ok()?,
                id: ThreadId {
                    process: line.get(2)?.parse().ok()?,
                    thread: line.get(3)?.parse().ok()?,
                },
                name: line.get(4)?.into(),
                cpu_secs: line.get(5)?.parse().ok()?,
            })
        };
        let rows = (2..).zip(lines).map(|(number, line)| {
            row(line).ok_or_else(|| format!("line {number} does not fit the columns"))
        });
        rows.collect::<Result<_, _>>().map(Self)
    }

    /// The rows that lie wholly in the window, because the program may be idle outside it. A short window has none, and takes
    /// those that end in it.
    fn rows_within(&self, from: f64, to: f64) -> Vec<&Row> {
        let ends_within = |row: &&Row| from < row.unix_time && row.unix_time <= to;
        let rows = || self.0.iter().filter(ends_within);
        let begins_within = |row: &&Row| row.unix_time - row.secs >= from;
        let whole: Vec<&Row> = rows().filter(begins_within).collect();
        if whole.is_empty() {
            return rows().collect();
        }
        whole
    }
}

impl ThreadUse {
    /// `logs` has a file for each start of the program. After a restart the ids are new, so the busiest thread of each file counts
    /// as the same one. `None` if no sample lies in the window.
    #[must_use]
    pub fn of(logs: &[ThreadLog], from: f64, to: f64) -> Option<Self> {
        let mut found = Self::default();
        let mut sampled_secs = 0.0;
        let mut thread_secs = 0.0;
        let mut process_secs = 0.0;
        for log in logs {
            let rows = log.rows_within(from, to);
            let samples = rows.chunk_by(|one, next| one.unix_time == next.unix_time);
            sampled_secs += samples.map(|sample| sample[0].secs).sum::<f64>();
            let threads = totals(&rows, |id| id.thread != WHOLE_PROCESS);
            let processes = totals(&rows, |id| id.thread == WHOLE_PROCESS);
            let Some(&(name, cpu_secs)) = threads.first() else {
                continue;
            };
            if cpu_secs >= thread_secs {
                found.busiest_name = name.into();
            }
            thread_secs += cpu_secs;
            process_secs += processes.first().map_or(0.0, |(_, cpu_secs)| *cpu_secs);
            let active = threads.iter().filter(|(_, cpu_secs)| *cpu_secs > 0.0);
            found.active_threads = found.active_threads.max(active.count());
        }
        (sampled_secs > 0.0).then(|| Self {
            busiest_thread_cores: thread_secs / sampled_secs,
            busiest_process_cores: process_secs / sampled_secs,
            ..found
        })
    }
}

/// The last name and the CPU seconds of each wanted id, the busiest first.
fn totals<'a>(rows: &[&'a Row], is_wanted: fn(ThreadId) -> bool) -> Vec<(&'a str, f64)> {
    let mut totals: BTreeMap<ThreadId, (&str, f64)> = BTreeMap::new();
    for row in rows.iter().filter(|row| is_wanted(row.id)) {
        let (name, cpu_secs) = totals.entry(row.id).or_default();
        *name = &row.name;
        *cpu_secs += row.cpu_secs;
    }
    let mut totals: Vec<_> = totals.into_values().collect();
    totals.sort_by(|one, other| other.1.total_cmp(&one.1));
    totals
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A process, its thread, and the hundredths of a second that it has used since its start.
    type Counter = (i32, i32, u64);

    /// The file of a program with a sample each second after `start`.
    fn log(start: f64, samples: &[&[Counter]]) -> ThreadLog {
        let mut sampler = ThreadSampler {
            last_unix_time: start,
            last_ticks: HashMap::new(),
        };
        let reading = |&(process, thread, cpu_ticks): &Counter| Reading {
            id: ThreadId { process, thread },
            name: format!("a, \"{thread}\""),
            cpu_ticks,
        };
        let mut text = ThreadSampler::header();
        for (second, sample) in (1..).zip(samples) {
            let readings: Vec<Reading> = sample.iter().map(reading).collect();
            text += &sampler.lines(start + f64::from(second), &readings);
        }
        ThreadLog::from_csv(&(text + "a line that is cut o")).unwrap()
    }

    fn cores(found: &ThreadUse) -> [f64; 2] {
        [found.busiest_thread_cores, found.busiest_process_cores]
    }

    #[test]
    fn the_busiest_thread_of_all_processes_is_found_within_the_window() {
        let logs = [log(
            0.0,
            &[
                &[(1, 0, 90), (1, 1, 90)],
                &[(1, 0, 90), (1, 1, 90), (5, 0, 100), (5, 6, 100)],
                &[(1, 0, 90), (1, 1, 90), (5, 0, 200), (5, 6, 200)],
                &[(1, 0, 90), (1, 1, 90), (5, 0, 210), (5, 6, 210)],
            ],
        )];
        let found = ThreadUse::of(&logs, 0.5, 3.5).unwrap();
        assert_eq!(found.busiest_name, "a, \"6\"");
        assert_eq!((cores(&found), found.active_threads), ([1.0, 1.0], 1));
        assert_eq!(cores(&ThreadUse::of(&logs, 1.5, 2.5).unwrap()), [1.0, 1.0]);
        assert_eq!(ThreadUse::of(&logs, 4.5, 9.0), None);
    }

    #[test]
    fn short_lived_threads_count_for_their_process() {
        let samples: [&[Counter]; 2] = [&[(1, 0, 100), (1, 2, 25)], &[(1, 0, 200), (1, 9, 50)]];
        let found = ThreadUse::of(&[log(0.0, &samples)], 0.0, 2.0).unwrap();
        assert_eq!((cores(&found), found.active_threads), ([0.25, 1.0], 2));
    }

    #[test]
    fn a_thread_that_is_full_before_and_after_a_restart_is_full() {
        let logs = [
            log(0.0, &[&[(1, 0, 100), (1, 1, 100)]]),
            ThreadLog::from_csv("").unwrap(),
            log(5.0, &[&[(2, 0, 100), (2, 2, 100)]]),
        ];
        assert_eq!(cores(&ThreadUse::of(&logs, 0.0, 6.0).unwrap()), [1.0, 1.0]);
    }

    #[test]
    fn a_process_is_read_with_its_threads_and_an_ended_one_is_skipped() {
        let own = std::process::id() as i32;
        let threads: Vec<i32> = read_process(own).iter().map(|it| it.id.thread).collect();
        assert!(threads.contains(&WHOLE_PROCESS) && threads.contains(&own));
        assert!(read_process(i32::MAX).is_empty());
    }

    #[test]
    fn a_damaged_line_is_named() {
        let error = ThreadLog::from_csv(&(ThreadSampler::header() + "1,1,x\n")).unwrap_err();
        assert_eq!(error, "line 2 does not fit the columns");
    }
}
