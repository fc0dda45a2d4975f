//! Runs decoders of writers' files in worker processes. Design: `docs/internals/adr/0044-worker-processes.md`.
//!
//! A thread of the node starts a [`Task`] by [`Files::start`], and serves the worker's reads until the task ends. The
//! worker thus needs no credentials, and reads only what that thread may read. A process without a supervisor, such as the
//! CLI, runs the same protocol on a thread.
//!
//! [`Files::start`]: crate::low_level::Files::start

mod counters;
mod host;
mod protocol;
mod remote_store;
mod running;
mod serve;
#[cfg(test)]
mod tests;
mod verdicts;

pub use host::Host;
pub(crate) use host::NodeLink;
pub use protocol::{Blob, Message};
pub use running::Running;
pub use serve::{Handler, serve};
pub use verdicts::{Verdicts, install_verdicts};

use crate::error::Error;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Work that decodes a writer's files. It travels to the worker as JSON.
pub trait Task: Serialize + DeserializeOwned + Send + 'static {
    /// Unique among the tasks of the binary.
    const NAME: &'static str;

    type Output: Serialize + DeserializeOwned;

    /// Whatever decides its need for memory besides the file. A verdict stops only tasks of the same name and variant.
    fn variant(&self) -> String {
        String::new()
    }

    /// Runs in the worker.
    fn run(self, host: &Host) -> Result<Self::Output, Error>;
}
