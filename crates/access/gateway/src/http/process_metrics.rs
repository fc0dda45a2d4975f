//! The `process_*` metrics that Prometheus client libraries export, read from `/proc` at each scrape.

use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};
use std::fmt::Write;
use std::fs;

/// Appends them in the text format. What can't be read is left out.
pub(crate) fn render(out: &mut String) {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // Fields are numbered as in proc_pid_stat(5). The second is the command's name, which may contain anything.
    let after_name = stat.rsplit_once(") ").map_or("", |(_, rest)| rest);
    let field = |n: usize| after_name.split(' ').nth(n - 3)?.parse::<f64>().ok();
    let ticks = clock_ticks_per_second() as f64;
    let cpu = field(14).zip(field(15));
    let started = field(22).zip(boot_time());
    let mut add = |name: &str, kind: &str, value: Option<f64>| {
        if let Some(value) = value {
            let _ = write!(out, "# TYPE {name} {kind}\n{name} {value}\n\n");
        }
    };
    let cpu = cpu.map(|(user, system)| (user + system) / ticks);
    add("process_cpu_seconds_total", "counter", cpu);
    add("process_open_fds", "gauge", open_files().map(|n| n as f64));
    let limit = getrlimit(Resource::Nofile).current;
    add("process_max_fds", "gauge", limit.map(|n| n as f64));
    let resident = field(24).map(|pages| pages * page_size() as f64);
    add("process_resident_memory_bytes", "gauge", resident);
    add("process_virtual_memory_bytes", "gauge", field(23));
    add("process_threads", "gauge", field(20));
    let started = started.map(|(after_boot, boot)| boot + after_boot / ticks);
    add("process_start_time_seconds", "gauge", started);
}

fn open_files() -> Option<u64> {
    const FOLDER: &str = "/proc/self/fd";
    // Since Linux 6.2 the folder's size is their number.
    match fs::metadata(FOLDER).ok()?.len() {
        0 => Some(fs::read_dir(FOLDER).ok()?.count() as u64),
        n => Some(n),
    }
}

fn boot_time() -> Option<f64> {
    let stat = fs::read_to_string("/proc/stat").ok()?;
    let time = stat.lines().find_map(|line| line.strip_prefix("btime "))?;
    time.parse().ok()
}
