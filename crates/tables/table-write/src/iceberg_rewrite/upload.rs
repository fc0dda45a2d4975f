//! Stores the files that a worker sends, piece by piece.

use super::group::{RewriteOptions, Rewritten};
use super::merge::Merge;
use super::output::Event;
use crate::FileIo;
use crate::fault::Fault;
use crate::tasks::bad_answer;
use bytes::Bytes;
use futures::{StreamExt, stream};
use lakeport_env::Priority;
use lakeport_table_read::low_level::Files;
use lakeport_table_read::{Body, Error, Payload, StoreError};
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// Pieces of a file that may wait for the store.
const PIECES_IN_FLIGHT: usize = 16;

/// Runs the task, and stores its new files and sort runs. Blocks.
pub(super) fn store_files(
    files: &Files,
    task: &Merge,
    options: &RewriteOptions,
    store: &Arc<FileIo>,
) -> Result<Result<Rewritten, Fault>, Error> {
    let mut running = files.start(task)?;
    let mut uploads: HashMap<String, Upload> = HashMap::new();
    while let Some(message) = running.receive()? {
        match message.head::<Event>()? {
            Event::Piece { uri } => {
                let upload = match uploads.remove(&uri) {
                    Some(upload) => upload,
                    None if is_new_file(&uri, options) => Upload::begin(files, store, uri.clone()),
                    None => return Err(bad_answer()),
                };
                uploads.insert(uri, upload.send(files, Piece::Bytes(message.body))?);
            }
            Event::End { uri } => {
                let upload = uploads.remove(&uri).ok_or_else(bad_answer)?;
                upload.send(files, Piece::End)?.wait(files)?;
                running.reply(&(), &[])?;
            }
            Event::Progress { bytes } => (options.progress)(bytes),
        }
    }
    running.finish()
}

/// Whether a worker may create this file: it is in the data folder, and has a name of this rewrite.
fn is_new_file(uri: &str, options: &RewriteOptions) -> bool {
    let path = uri.strip_prefix(&options.folder).filter(|path| path.starts_with('/'));
    let name = path.and_then(|path| path.rsplit('/').next());
    name.is_some_and(|name| name.contains(&options.name))
}

/// A file on its way to the store. It is not created if this is dropped before [`Piece::End`].
struct Upload {
    pieces: mpsc::Sender<Piece>,
    done: JoinHandle<Result<(), StoreError>>,
}

enum Piece {
    Bytes(Bytes),
    End,
}

impl Upload {
    fn begin(files: &Files, store: &Arc<FileIo>, uri: String) -> Self {
        let (pieces, receiver) = mpsc::channel(PIECES_IN_FLIGHT);
        let store = Arc::clone(store);
        let write = async move { store.write(&uri, Payload::stream(body(receiver))).await };
        Self { pieces, done: files.handle.spawn(Priority::Background.scope(write)) }
    }

    fn send(self, files: &Files, piece: Piece) -> Result<Self, StoreError> {
        if files.wait(async { Ok(self.pieces.send(piece).await.is_ok()) }) == Ok(true) {
            Ok(self)
        } else {
            self.wait(files).and(Err(given_up()))
        }
    }

    /// Waits for the store's result even after a cancellation, so that a file that was created is on record.
    fn wait(self, files: &Files) -> Result<(), StoreError> {
        drop(self.pieces);
        files.handle.block_on(self.done).unwrap_or_else(|error| {
            Err(StoreError::unavailable(format!("a file was not written: {error}")))
        })
    }
}

/// The pieces as a body, which fails if they stop before [`Piece::End`].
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
    StoreError::unavailable("the work was cancelled")
}
