//! Work by the clock: how long it takes, and what is used meanwhile, by the load generator too.

use crate::process;
use serde_json::{Value, json};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// How often the progress line is written again.
const PROGRESS: Duration = Duration::from_secs(5);

/// Processor time and memory used until now.
struct Used {
    own: process::Usage,
    server: process::Usage,
}

impl Used {
    fn now(pids: &[u32]) -> Self {
        Self { own: process::own(), server: process::usage(pids) }
    }

    fn since(&self, before: &Self) -> Value {
        json!({
            "client_cpu_seconds": (self.own.total() - before.own.total()).as_secs_f64(),
            "server_cpu_seconds": (self.server.total() - before.server.total()).as_secs_f64(),
            "server_user_seconds": (self.server.user - before.server.user).as_secs_f64(),
            "server_system_seconds": (self.server.system - before.server.system).as_secs_f64(),
            "server_resident_bytes": self.server.resident_bytes,
            "server_resident_bytes_before": before.server.resident_bytes,
            "server_peak_resident_bytes": self.server.peak_resident_bytes,
        })
    }
}

/// What came of some work, which is told when it began; what was used meanwhile, and its seconds.
pub(crate) fn measured<T>(pids: &[u32], work: impl FnOnce(Instant) -> T) -> (T, Value, f64) {
    let before = Used::now(pids);
    let from = Instant::now();
    let done = work(from);
    let seconds = from.elapsed().as_secs_f64();
    (done, Used::now(pids).since(&before), seconds)
}

/// The same of clients with a thread each. They are measured once `begin` is done, until the last one has
/// ended; meanwhile `tell` says now and then how far they are.
pub(crate) fn side_by_side<T: Send>(
    n_clients: usize,
    pids: &[u32],
    client: impl Fn(usize) -> T + Sync,
    begin: impl FnOnce(),
    tell: impl Fn(Instant),
) -> (Vec<T>, Value, f64) {
    let client = &client;
    let (sender, ended) = channel();
    std::thread::scope(|scope| {
        for index in 0..n_clients {
            let sender = sender.clone();
            scope.spawn(move || sender.send(client(index)));
        }
        // Now the channel ends with the last client.
        drop(sender);
        begin();
        measured(pids, |from| {
            let mut all = Vec::with_capacity(n_clients);
            loop {
                match ended.recv_timeout(PROGRESS) {
                    Ok(seen) => all.push(seen),
                    Err(RecvTimeoutError::Timeout) => tell(from),
                    Err(RecvTimeoutError::Disconnected) => return all,
                }
            }
        })
    })
}
