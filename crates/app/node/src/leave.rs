//! The end of a server's process.

use std::io::Write;
use std::time::{Duration, Instant};

/// How long the end waits for databases to close. What is acknowledged is durable without it; a
/// clean close only spares the next start some work.
const CLOSE_LIMIT: Duration = Duration::from_secs(10);

/// How long a stop may take once the last request has ended. Only a drive that hangs makes it take that long.
const STOP_LIMIT: Duration = Duration::from_secs(90);

/// How a server's process ends that can't go on; its next start finds out what is left. (`EX_SOFTWARE` of sysexits.)
pub(crate) const BROKEN: i32 = 70;
/// How it ends when its node was taken out of the store, and another start is in vain. Our unit of systemd rests on it.
/// (`EX_NOPERM` of sysexits.)
pub(crate) const TAKEN_OUT: i32 = 77;

/// A node that is no member any more.
#[derive(Debug, thiserror::Error)]
#[error("this node was taken out of the cluster: empty its drives to join as a new node")]
pub(crate) struct TakenOut;

pub fn code_of(error: &anyhow::Error) -> i32 {
    if error.is::<TakenOut>() { TAKEN_OUT } else { 1 }
}

/// Ends the process if the rest of its stop hangs. What is acknowledged is durable already.
pub(crate) fn limit_stop() {
    let thread = std::thread::Builder::new().name("stop-limit".into());
    let started = thread.spawn(|| {
        let began = Instant::now();
        while let Some(left) = STOP_LIMIT.checked_sub(began.elapsed()) {
            std::thread::park_timeout(left);
        }
        tracing::warn!("the stop did not finish in time: a drive may be hanging");
        leave(0)
    });
    if let Err(error) = started {
        tracing::warn!(%error, "could not limit the duration of the stop");
    }
}

/// Waits until what the server had open is closed. To be called when nothing of it runs any more.
pub(crate) fn close() {
    let open = lakeport_kv_rocksdb::wait_until_closed(CLOSE_LIMIT);
    if open > 0 {
        tracing::warn!(open, "databases did not close in time: a drive may be hanging");
    }
}

/// Ends the process now, without the exit handlers of the C library: they take down what threads
/// that a hanging drive still holds may be using, and RocksDB aborts then.
pub fn leave(code: i32) -> ! {
    // Nowhere is left to say that a stream is gone.
    let _ = std::io::stdout().flush();
    let _ = std::io::stderr().flush();
    signal_hook::low_level::exit(code)
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::Context;

    #[test]
    fn who_was_taken_out_is_not_to_be_started_again() {
        let refused: anyhow::Result<()> = Err(TakenOut.into());
        let refused = refused.context("looking for the others").unwrap_err();
        assert_eq!(code_of(&refused), TAKEN_OUT);
        assert_eq!(code_of(&anyhow::anyhow!("no drive")), 1);
    }
}
