//! The messages that a worker sends to the node during a task on a shared file.

use lakeport_table_read::worker::Host;
use serde::{Deserialize, Serialize};
use std::io::{BufWriter, Write};

/// Bytes of a generated file that are sent to the node at a time.
const PIECE_BYTES: usize = 1 << 20;

/// The head of a message from a worker.
#[derive(Serialize, Deserialize)]
pub(crate) enum Note {
    /// Asks for the recipe of the plan at this position among the task's.
    Recipe(usize),
    /// The body has the next bytes of a generated file.
    Piece,
    /// Asks for more memory for a pass. The reply is the number of bytes granted.
    Memory,
    /// Ends a copy of a pass. The reply is the number of its bytes.
    CopyEnd { stats: String },
}

/// Returns the writer through which a worker sends a generated file to the node.
pub(crate) fn pipe(host: &Host) -> impl Write + Send {
    BufWriter::with_capacity(PIECE_BYTES, host.writer(Note::Piece))
}
