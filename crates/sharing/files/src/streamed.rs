//! Sends a range of a unit that is too large for memory while it is written.
//!
//! The rewrite holds a thread and a worker, so it waits for a slow client only about as long as starting again would take. Then it
//! ends, and another one continues when the client does.
//!
//! **Invariant:** the last byte is sent only after the hash of the whole unit has matched, so a body with other bytes than those
//! that were listed never completes.

use crate::cache::{store_error, unavailable};
use crate::job::Job;
use crate::unit::{Digest, Unit};
use crate::unstored::part_of;
use bytes::Bytes;
use futures::{StreamExt, stream};
use lakeport_fair_queue::{Party, Permit};
use lakeport_sharing_policy::internal;
use lakeport_table_read::{Body, Error};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

/// Bounds the time for which a rewrite waits for its client.
const PATIENCE_MIN: Duration = Duration::from_secs(1);
const PATIENCE_MAX: Duration = Duration::from_secs(15);

/// Streams a range of a unit for the current party.
pub(crate) fn stream_unit(job: Arc<Job>, unit: Unit, range: Range<u64>) -> Body {
    let (client, mut receiver) = mpsc::channel(1);
    // In a task of its own: a client that stops reading must not keep the permit.
    let send = Party::current().scope(Box::pin(send(job, unit, range, client)));
    let task = AbortOnDropHandle::new(tokio::spawn(send));
    let last = stream::once(task).map(|last| last.map_err(internal).flatten().map_err(store_error));
    let earlier = stream::poll_fn(move |context| receiver.poll_recv(context));
    earlier.map(Ok).chain(last).boxed()
}

/// Sends all of a range but its last byte, and returns that.
async fn send(
    job: Arc<Job>,
    unit: Unit,
    range: Range<u64>,
    client: mpsc::Sender<Bytes>,
) -> Result<Bytes, Error> {
    let unstored = &job.context.resources.unstored;
    let party = Party::current();
    let mut transfer = Transfer {
        digest: Digest::new(unit.rows.as_ref()),
        position: unit.origin(),
        backlog: Backlog::new(unstored.read_ahead.acquire(&party, 0).await),
        last: None,
        range,
        client,
    };
    loop {
        let permit = unstored.streams.acquire(&party, 1).await;
        let (rewrite, pieces) = job.start_unit(unit.rows.as_ref());
        let (written, has_ended) =
            tokio::join!(rewrite, transfer.forward(pieces, unit.origin(), &permit));
        drop(permit);
        if has_ended {
            written?;
        }
        while !transfer.backlog.pieces.is_empty() {
            let slot = transfer.client.reserve().await.map_err(|_| Error::Cancelled)?;
            slot.send(transfer.backlog.pop());
        }
        if has_ended {
            let is_listed = transfer.digest.finish() == unit.hash;
            let last = transfer.last.filter(|_| is_listed);
            return last.ok_or_else(|| unavailable("a file was rewritten with other bytes"));
        }
        // The next rewrite begins only when the client has taken everything.
        drop(transfer.client.reserve().await.map_err(|_| Error::Cancelled)?);
    }
}

/// The pieces that the client has not taken yet.
struct Backlog {
    pieces: VecDeque<Bytes>,
    n_bytes: usize,
    memory: Permit,
}

impl Backlog {
    fn new(memory: Permit) -> Self {
        Self { pieces: VecDeque::new(), n_bytes: 0, memory }
    }

    /// Whether it can take another piece. One piece needs no permit, so a stream never waits for memory.
    fn has_room(&mut self) -> bool {
        let lacking = self.n_bytes.saturating_sub(self.memory.units());
        lacking == 0 || self.memory.try_grow(lacking)
    }

    fn push(&mut self, piece: Bytes) {
        self.n_bytes += piece.len();
        self.pieces.extend(Some(piece).filter(|piece| !piece.is_empty()));
    }

    fn pop(&mut self) -> Bytes {
        let piece = self.pieces.pop_front().unwrap_or_default();
        self.n_bytes -= piece.len();
        self.memory.shrink_to(self.n_bytes.min(self.memory.units()));
        piece
    }
}

/// The progress of one range, over as many rewrites as it takes.
struct Transfer {
    range: Range<u64>,
    /// The end of the bytes that were hashed, and passed on if they are in the range.
    position: u64,
    digest: Digest,
    backlog: Backlog,
    last: Option<Bytes>,
    client: mpsc::Sender<Bytes>,
}

impl Transfer {
    /// Passes on the pieces of a rewrite that begins at `position`. Returns `false` if it gives way before their end.
    async fn forward(
        &mut self,
        mut pieces: mpsc::Receiver<Bytes>,
        mut position: u64,
        permit: &Permit,
    ) -> bool {
        let began = Instant::now();
        let mut waited = Duration::ZERO;
        loop {
            // What follows the range is only hashed.
            if self.position >= self.range.end || self.backlog.has_room() {
                let piece = tokio::select! {
                    biased;
                    Ok(slot) = self.client.reserve(), if !self.backlog.pieces.is_empty() => {
                        slot.send(self.backlog.pop());
                        continue;
                    }
                    piece = pieces.recv() => piece,
                };
                let Some(piece) = piece else {
                    return true;
                };
                self.take(&part_of(&piece, &mut position, &(self.position..u64::MAX)));
                continue;
            }
            let worked = began.elapsed().saturating_sub(waited);
            let patience = worked.clamp(PATIENCE_MIN, PATIENCE_MAX);
            if waited >= patience && permit.is_wanted_by_others() {
                return false;
            }
            let since = Instant::now();
            let Ok(Ok(slot)) = timeout(patience, self.client.reserve()).await else {
                return false;
            };
            slot.send(self.backlog.pop());
            waited += since.elapsed();
        }
    }

    /// Takes the bytes that follow [`Self::position`].
    fn take(&mut self, piece: &Bytes) {
        self.digest.update(piece);
        let mut part = part_of(piece, &mut self.position, &self.range);
        if !part.is_empty() && self.position >= self.range.end {
            self.last = Some(Bytes::copy_from_slice(&part.split_off(part.len() - 1)));
        }
        self.backlog.push(part);
    }
}
