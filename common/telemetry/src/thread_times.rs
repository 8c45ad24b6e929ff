//! The CPU time of each thread of a process, and the busiest thread between two such readings.

use std::{fmt, fs, process};

use crate::proc_files::{process_stat, secs};

/// As text it has one line for each thread: its id, its CPU seconds and its name.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ThreadTimes(Vec<ThreadTime>);

#[derive(Debug, Clone, PartialEq)]
struct ThreadTime {
    id: u32,
    cpu_secs: f64,
    name: String,
}

impl ThreadTimes {
    /// The threads of this process; none if the kernel does not provide them. The first one is called `main`.
    #[must_use]
    pub fn now() -> Self {
        let mut times = Self::with_kernel_names();
        if let Some(first) = times.0.iter_mut().find(|it| it.id == process::id()) {
            first.name = "main".into();
        }
        times
    }

    pub(crate) fn with_kernel_names() -> Self {
        // A thread that has just ended has no file any more.
        let read = |thread: fs::DirEntry| {
            let stat = process_stat(&fs::read(thread.path().join("stat")).ok()?)?;
            Some(ThreadTime {
                id: thread.file_name().to_str()?.parse().ok()?,
                cpu_secs: secs(stat.utime + stat.stime),
                name: stat.comm,
            })
        };
        let threads = fs::read_dir("/proc/self/task").into_iter().flatten();
        Self(threads.flatten().filter_map(read).collect())
    }

    /// Reads the text that `to_string` gives, and skips lines of another form.
    #[must_use]
    pub fn from_text(text: &str) -> Self {
        let read = |line: &str| {
            let mut fields = line.splitn(3, ' ');
            Some(ThreadTime {
                id: fields.next()?.parse().ok()?,
                cpu_secs: fields
                    .next()?
                    .parse()
                    .ok()
                    .filter(|secs: &f64| secs.is_finite())?,
                name: fields.next()?.replace(char::is_control, " "),
            })
        };
        Self(text.lines().filter_map(read).collect())
    }

    /// The CPU seconds of each thread whose name begins with `prefix`.
    #[must_use]
    pub fn cpu_secs(&self, prefix: &str) -> Vec<f64> {
        let threads = self.0.iter().filter(|it| it.name.starts_with(prefix));
        threads.map(|it| it.cpu_secs).collect()
    }

    /// The name of the thread that has used the most CPU time since `before`, and those seconds. A new thread counts from its start.
    #[must_use]
    pub fn busiest_since(&self, before: &Self) -> Option<(&str, f64)> {
        let used = self.0.iter().map(|thread| {
            let earlier = before.0.iter().find(|it| it.id == thread.id);
            let used_secs = thread.cpu_secs - earlier.map_or(0.0, |it| it.cpu_secs);
            (thread.name.as_str(), used_secs.max(0.0))
        });
        used.max_by(|one, other| one.1.total_cmp(&other.1))
    }
}

impl fmt::Display for ThreadTimes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for ThreadTime { id, cpu_secs, name } in &self.0 {
            writeln!(f, "{id} {cpu_secs} {name}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::ThreadTimes;

    #[test]
    fn the_busiest_thread_is_found_while_others_begin_and_end() {
        let before = ThreadTimes::from_text("1 50 main\n2 1 consensus-1\n3 9 restore\n");
        let after = "1 51 main\n2 3.5 consensus-1\nnonsense\n";
        for (new, busiest) in [("4 2 a b", ("consensus-1", 2.5)), ("4 3 a b", ("a b", 3.0))] {
            let after = ThreadTimes::from_text(&[after, new].concat());
            assert_eq!(after.busiest_since(&before), Some(busiest));
        }
    }

    #[test]
    fn the_text_has_all_threads_of_this_process() {
        let times = ThreadTimes::now();
        assert!(times.to_string().contains(" main\n"));
        assert_eq!(ThreadTimes::from_text(&times.to_string()), times);
    }
}
