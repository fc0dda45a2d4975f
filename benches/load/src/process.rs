//! What processes use: processor time and memory, from `/proc`.

use std::collections::BTreeSet;
use std::time::Duration;

#[derive(Clone, Copy, Default)]
pub(crate) struct Usage {
    pub(crate) user: Duration,
    pub(crate) system: Duration,
    pub(crate) resident_bytes: u64,
    pub(crate) peak_resident_bytes: u64,
}

impl Usage {
    pub(crate) fn total(&self) -> Duration {
        self.user + self.system
    }
}

/// Sum over the processes and their children, such as a node's workers. One that is gone counts as nothing.
pub(crate) fn usage(pids: &[u32]) -> Usage {
    let all: BTreeSet<u32> =
        pids.iter().flat_map(|pid| children(*pid)).chain(pids.iter().copied()).collect();
    all.iter().filter_map(|pid| read(&pid.to_string())).fold(Usage::default(), |sum, one| Usage {
        user: sum.user + one.user,
        system: sum.system + one.system,
        resident_bytes: sum.resident_bytes + one.resident_bytes,
        peak_resident_bytes: sum.peak_resident_bytes + one.peak_resident_bytes,
    })
}

fn children(pid: u32) -> Vec<u32> {
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let lists = tasks.filter_map(|task| std::fs::read_to_string(task.path().join("children")).ok());
    let lists: Vec<String> = lists.collect();
    lists
        .iter()
        .flat_map(|list| list.split_whitespace())
        .filter_map(|pid| pid.parse().ok())
        .collect()
}

/// The load generator itself.
pub(crate) fn own() -> Usage {
    read("self").unwrap_or_default()
}

fn read(pid: &str) -> Option<Usage> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The program's name is in brackets and may hold anything.
    let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
    let time = |at: usize| -> Option<Duration> {
        let ticks: u64 = fields.get(at)?.parse().ok()?;
        Some(Duration::from_millis(ticks * 1000 / ticks_per_second()))
    };
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kib = |name: &str| -> u64 {
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        let number = line.and_then(|rest| rest.split_whitespace().next());
        number.and_then(|n| n.parse().ok()).unwrap_or(0)
    };
    Some(Usage {
        // The second of each is that of the children that have ended.
        user: time(11)? + time(13)?,
        system: time(12)? + time(14)?,
        resident_bytes: kib("VmRSS:") << 10,
        peak_resident_bytes: kib("VmHWM:") << 10,
    })
}

fn ticks_per_second() -> u64 {
    // SAFETY: takes a number and gives one.
    let ticks = unsafe { libc::sysconf(libc::_SC_CLK_TCK) };
    u64::try_from(ticks).ok().filter(|t| *t > 0).unwrap_or(100)
}
