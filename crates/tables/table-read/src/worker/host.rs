//! The node, as a task sees it.

use super::counters;
use super::protocol::{Message, broken, encode, kind};
use crate::error::Error;
use crate::iceberg::files::Files;
use crate::kernel::Cancel;
use arrow::array::RecordBatch;
use arrow_ipc::writer::StreamWriter;
use lakeport_worker::{Frame, Link};
use parking_lot::Mutex;
use serde::Serialize;
use std::io::{self, Write};
use std::sync::Arc;

/// The most that [`Host::writer`] sends in one message.
const PIECE_BYTES: usize = 1 << 20;

/// A worker's end of the link, for one task. Its threads take turns, each with a whole request and its answer.
pub(crate) struct NodeLink {
    pub(super) link: Arc<Mutex<Link>>,
    pub(super) memory_bytes: u64,
    /// Set when the node has given the task up, and when the task has ended: a thread that outlives it must not reach the next one.
    pub(super) cancel: Cancel,
    /// The key of the last [`Self::note_use`].
    pub(super) used: Mutex<String>,
}

impl NodeLink {
    /// Tells the node which object to blame if the worker ends now. A task may alternate between files that it has in memory.
    pub(crate) fn note_use(&self, key: &str) {
        let mut used = self.used.lock();
        if *used != key {
            key.clone_into(&mut used);
            // The task's next read reports a failure.
            let _ = self.send(&mut self.link.lock(), kind::USES, key.as_bytes(), &[]);
        }
    }

    fn send(&self, link: &mut Link, kind: u8, head: &[u8], body: &[u8]) -> Result<(), Error> {
        if self.cancel.is_cancelled() {
            return Err(Error::Cancelled);
        }
        link.send(kind, head, &[body], &|| false).map_err(|_| Error::Cancelled)
    }

    /// Sends a message, and before it the counters, so that the node's metrics are never behind its results.
    fn tell(&self, link: &mut Link, kind: u8, head: &[u8], body: &[u8]) -> Result<(), Error> {
        if let Some(counters) = counters::take() {
            self.send(link, kind::COUNTERS, &encode(&counters)?, &[])?;
        }
        self.send(link, kind, head, body)
    }

    pub(super) fn request(&self, kind: u8, head: &[u8], body: &[u8]) -> Result<Message, Error> {
        let mut link = self.link.lock();
        self.tell(&mut link, kind, head, body)?;
        match link.receive(u64::MAX, &|| false) {
            Ok(Frame { kind: kind::REPLY, head, body }) => Ok(Message { head, body }),
            _ => {
                self.cancel.cancel();
                Err(Error::Cancelled)
            }
        }
    }
}

/// Gives a task its files, and its way to the caller.
#[derive(Clone)]
pub struct Host {
    pub(super) files: Files,
    pub(super) node: Arc<NodeLink>,
}

impl Host {
    /// The caller's files. Their store only reads objects and their sizes.
    pub fn files(&self) -> &Files {
        &self.files
    }

    /// The worker's memory limit.
    pub fn memory_bytes(&self) -> u64 {
        self.node.memory_bytes
    }

    /// Sends a message to [`super::Running::receive`]. Waits while the caller is behind.
    pub fn send(&self, head: &impl Serialize, body: &[u8]) -> Result<(), Error> {
        let head = encode(head)?;
        self.node.tell(&mut self.node.link.lock(), kind::SEND, &head, body)
    }

    /// Sends a message, and waits for [`super::Running::reply`].
    pub fn ask(&self, head: &impl Serialize, body: &[u8]) -> Result<Message, Error> {
        self.node.request(kind::ASK, &encode(head)?, body)
    }

    /// Sends a message for [`Message::batch`].
    pub fn send_batch(&self, batch: &RecordBatch) -> Result<(), Error> {
        let mut writer = StreamWriter::try_new(Vec::new(), &batch.schema()).map_err(broken)?;
        writer.write(batch).map_err(broken)?;
        self.send(&(), &writer.into_inner().map_err(broken)?)
    }

    /// Returns an unbuffered writer that sends its bytes as messages with this head.
    pub fn writer<H: Serialize>(&self, head: H) -> impl Write + Send + use<H> {
        Pieces { node: Arc::clone(&self.node), head: encode(&head) }
    }
}

struct Pieces {
    node: Arc<NodeLink>,
    head: Result<Vec<u8>, Error>,
}

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let head = self.head.as_ref().map_err(|error| io::Error::other(error.clone()))?;
        let piece = &bytes[..bytes.len().min(PIECE_BYTES)];
        let sent = self.node.tell(&mut self.node.link.lock(), kind::SEND, head, piece);
        sent.map(|()| piece.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
