//! Sends new files from the worker that encodes them to the node, which stores them.

use super::input::Inputs;
use crate::tasks::PIECE_BYTES;
use crate::{FileStats, FileWriter, WriteError, WriteSpec};
use lakeport_table_read::Error;
use lakeport_table_read::worker::Host;
use serde::{Deserialize, Serialize};
use std::io::{self, BufWriter, Write};

/// The head of a message to the node.
#[derive(Serialize, Deserialize)]
pub(super) enum Event {
    /// The body has the next bytes of a new file.
    Piece { uri: String },
    /// The file is complete. The node replies when it is stored.
    End { uri: String },
    /// The rows of so many more bytes of old files are written.
    Progress { bytes: u64 },
}

/// A file that is being written. It is stored only by [`finish`].
pub(super) type NewFile = FileWriter<BufWriter<Pieces>>;

pub(super) struct Pieces {
    host: Host,
    uri: String,
}

/// Begins a file with the columns of the table.
pub(super) fn begin(
    inputs: &Inputs<'_>,
    host: &Host,
    uri: &str,
    spec: &WriteSpec,
) -> Result<NewFile, Error> {
    let pieces = Pieces { host: host.clone(), uri: uri.to_owned() };
    let sink = BufWriter::with_capacity(PIECE_BYTES, pieces);
    Ok(FileWriter::new(spec, &inputs.target.schema, Some(&inputs.target.descriptor), sink)?)
}

/// Waits until the file is stored, and returns its statistics and size.
pub(super) fn finish(mut file: NewFile) -> Result<(FileStats, u64), Error> {
    let stats = file.finish()?;
    file.sink().flush().map_err(WriteError::Io)?;
    let Pieces { host, uri } = file.sink().get_ref();
    host.ask(&Event::End { uri: uri.clone() }, &[])?;
    Ok((stats, file.size()))
}

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = &bytes[..bytes.len().min(PIECE_BYTES)];
        let head = Event::Piece { uri: self.uri.clone() };
        self.host.send(&head, piece).map_err(io::Error::other)?;
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
