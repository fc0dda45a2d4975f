//! Lowers the CPU priority of a worker's threads. Raising one again needs a privilege, so the main thread keeps its
//! priority, and starts a new thread when a task needs it.
//!
//! A container may forbid these calls, and a worker is correct without them.

use rustix::process::{Pid, getpid, getpriority_process, setpriority_process};

/// What a demoted thread adds to its nice value. Beside a busy thread of the node it then gets a tenth of a CPU.
const NICENESS: i32 = 10;

/// Demotes a thread, or the calling one. The threads that it starts inherit that.
pub fn demote(thread: Option<Pid>) {
    let _ = getpriority_process(Some(getpid()))
        .and_then(|normal| setpriority_process(thread, normal + NICENESS));
}

/// Whether the calling thread has a lower priority than its main thread.
pub fn is_demoted() -> bool {
    getpriority_process(None).ok() > getpriority_process(Some(getpid())).ok()
}

/// Demotes all threads of a process but its main thread.
pub(crate) fn demote_threads_of(process: Pid) {
    let threads = std::fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten();
    threads
        .filter_map(|thread| Pid::from_raw(thread.ok()?.file_name().to_str()?.parse().ok()?))
        .filter(|thread| *thread != process)
        .for_each(|thread| demote(Some(thread)));
}
