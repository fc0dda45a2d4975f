//! New data files on their way from the thread that makes them to the store.

use super::input::Inputs;
use crate::data_file::ROW_GROUP_BYTES;
use crate::{FileIo, FileStats, FileWriter, WriteSpec};
use bytes::Bytes;
use futures::{StreamExt, stream};
use lakeport_table_read::low_level::Files;
use lakeport_table_read::{Body, Error, Payload, StoreError};
use std::io;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// Bytes that are handed over at once.
const PIECE_BYTES: usize = 1024 * 1024;

/// Pieces on their way: a row group comes as a whole, and the next one is made while it is sent.
const PIECES_IN_FLIGHT: usize = ROW_GROUP_BYTES / PIECE_BYTES;

/// Begins a file with the columns of the table.
pub(super) fn begin(
    inputs: &Inputs<'_>,
    store: &Arc<FileIo>,
    uri: &str,
    spec: &WriteSpec,
) -> Result<FileWriter<Upload>, Error> {
    let upload = Upload {
        files: inputs.files.clone(),
        store: Arc::clone(store),
        uri: uri.to_owned(),
        piece: Vec::new(),
        running: None,
    };
    let schema = &inputs.target.schema;
    let descriptor = &inputs.target.descriptor;
    Ok(FileWriter::new(spec, schema, Some(descriptor), upload)?)
}

/// Waits until the file is stored, and returns its statistics and size.
pub(super) fn finish(mut file: FileWriter<Upload>) -> Result<(FileStats, u64), Error> {
    let stats = file.finish()?;
    file.sink().finish()?;
    Ok((stats, file.size()))
}

/// A file that is being written. One that is dropped before its end never comes to be.
pub(super) struct Upload {
    files: Files,
    store: Arc<FileIo>,
    uri: String,
    piece: Vec<u8>,
    running: Option<Running>,
}

struct Running {
    pieces: mpsc::Sender<Piece>,
    done: JoinHandle<Result<(), StoreError>>,
}

enum Piece {
    Bytes(Bytes),
    /// The file is whole.
    End,
}

impl Upload {
    /// Sends the rest, and waits until the file is there.
    fn finish(&mut self) -> Result<(), Error> {
        let rest = Bytes::from(std::mem::take(&mut self.piece));
        if !rest.is_empty() {
            self.send(Piece::Bytes(rest))?;
        }
        self.send(Piece::End)?;
        Ok(self.wait_done()?)
    }

    /// Begins with the first piece: until a row group is whole there is nothing to send, and nobody should wait
    /// for it.
    fn send(&mut self, piece: Piece) -> Result<(), StoreError> {
        let running = self.running.get_or_insert_with(|| {
            let (pieces, receiver) = mpsc::channel(PIECES_IN_FLIGHT);
            let store = Arc::clone(&self.store);
            let uri = self.uri.clone();
            let write = async move { store.write(&uri, Payload::stream(body(receiver))).await };
            let write = lakeport_env::Priority::Background.scope(write);
            Running { pieces, done: self.files.handle.spawn(write) }
        });
        let cancel = &self.files.cancel;
        let sent = self.files.handle.block_on(async {
            tokio::select! {
                sent = running.pieces.send(piece) => sent.is_ok(),
                () = cancel.cancelled() => false,
            }
        });
        if sent {
            Ok(())
        } else {
            match self.wait_done() {
                Err(error) => Err(error),
                Ok(()) => Err(given_up()),
            }
        }
    }

    fn wait_done(&mut self) -> Result<(), StoreError> {
        let Some(Running { pieces, done }) = self.running.take() else {
            return Err(given_up());
        };
        drop(pieces);
        let done = self.files.handle.block_on(done);
        done.unwrap_or_else(|error| {
            let what = format!("a file was not written: {error}");
            Err(StoreError::Unavailable { what })
        })
    }
}

impl io::Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Room for a whole piece, and no more: many of them may wait.
        self.piece.reserve_exact(PIECE_BYTES - self.piece.len());
        let n_taken = bytes.len().min(PIECE_BYTES - self.piece.len());
        self.piece.extend_from_slice(&bytes[..n_taken]);
        if self.piece.len() == PIECE_BYTES {
            let piece = Bytes::from(std::mem::take(&mut self.piece));
            self.send(Piece::Bytes(piece)).map_err(io::Error::other)?;
        }
        Ok(n_taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The pieces as the store takes them. Who stops without a word has not come to the end.
fn body(pieces: mpsc::Receiver<Piece>) -> Body {
    let next = |pieces: Option<mpsc::Receiver<Piece>>| async move {
        let mut pieces = pieces?;
        match pieces.recv().await {
            Some(Piece::Bytes(bytes)) => Some((Ok(bytes), Some(pieces))),
            Some(Piece::End) => None,
            None => Some((Err(given_up()), None)),
        }
    };
    stream::unfold(Some(pieces), next).boxed()
}

fn given_up() -> StoreError {
    StoreError::Unavailable { what: "the work was cancelled".to_owned() }
}
