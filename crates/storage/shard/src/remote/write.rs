use super::answers::take_error;
use super::messages::{put_hashes, put_trailer};
use super::service::{SERVICE, WRITE, frame_of};
use crate::error::Error;
use crate::local::Limits;
use crate::store::ShardWrite;
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};
use lakeport_checksum::Hash;
use lakeport_drive::Trailer;
use lakeport_env::AlignedBuf;
use lakeport_proto::shard::{self as wire, piece, reply};
use lakeport_rpc::{Destination, Frame, Outflow, Peers};
use lakeport_types::{DriveId, NodeId, ShardId};
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::task::JoinHandle;

/// Pieces that wait for the connection.
const PIECES_AHEAD: usize = 1;
/// A shard is open as long as its upload; who has gone away is found out by the connection.
const ALLOWED: Duration = Duration::from_secs(24 * 3_600);

/// A first cell up to this size is held back until the shard is finished. Its three pieces then leave in one network
/// write, which saves both nodes two wake-ups.
const HELD_BYTES_MAX: usize = 128 * 1024;
/// Held cells are outside the upload budget, so they take 32 MiB at most.
static HELD_CELLS: Semaphore = Semaphore::const_new(256);

type Response = Result<Frame, lakeport_rpc::Error>;

pub(super) struct RemoteWrite {
    peers: Arc<Peers>,
    node: NodeId,
    drive: DriveId,
    shard: ShardId,
    /// Pieces from before the call began.
    held: Vec<Frame>,
    held_cell: Option<SemaphorePermit<'static>>,
    /// The call of a shard that is streamed, once it has begun.
    call: Option<OpenCall>,
    limits: Limits,
}

struct OpenCall {
    outflow: Outflow,
    /// `None` after the last piece.
    pieces: Option<mpsc::Sender<Frame>>,
    /// The node's one answer. It comes early when something went wrong.
    answer: JoinHandle<Response>,
}

impl Drop for OpenCall {
    /// Breaks the stream off, unless it has ended.
    fn drop(&mut self) {
        self.answer.abort();
    }
}

fn piece(kind: piece::Kind, body: Bytes) -> Frame {
    frame_of(&wire::Piece { kind: Some(kind) }, body)
}

impl RemoteWrite {
    /// Begins to write. Whether the drive takes it is told by a later call.
    pub(super) fn begin(
        peers: Arc<Peers>,
        node: NodeId,
        drive: DriveId,
        shard: ShardId,
        begin: wire::Begin,
        limits: Limits,
    ) -> Self {
        Self {
            peers,
            node,
            drive,
            shard,
            held: vec![piece(piece::Kind::Begin(begin), Bytes::new())],
            held_cell: None,
            call: None,
            limits,
        }
    }

    /// Waits for the connection that `key` selects.
    async fn connect(&self, key: u64, after: Duration) -> Result<Outflow, Error> {
        let to =
            Destination { node: self.node, drive: self.drive, service: SERVICE, method: WRITE };
        let connected = Outflow::connect(Arc::clone(&self.peers), to, key, after).await;
        connected.map_err(|error| self.failed(error))
    }

    /// Returns the held pieces, once the node's window has room for them.
    async fn admit_held(&mut self, outflow: &mut Outflow) -> Vec<Frame> {
        let mut held = std::mem::take(&mut self.held);
        for piece in &mut held {
            *piece = outflow.admit(std::mem::take(piece)).await;
        }
        held
    }

    /// Begins the call for a shard that is streamed.
    async fn open(&mut self) -> Result<(), Error> {
        // Unlike small shards, those of one large write are spread over the connections.
        let key = self.shard.write.counter.wrapping_add(self.shard.index.into());
        let mut outflow = self.connect(key, self.limits.append_deadline).await?;
        let held = self.admit_held(&mut outflow).await;
        let (pieces, waiting) = mpsc::channel(PIECES_AHEAD);
        let later =
            stream::unfold(
                waiting,
                |mut waiting| async move { Some((waiting.recv().await?, waiting)) },
            );
        let frames = stream::iter(held).chain(later);
        let sender = outflow.clone();
        let answer = tokio::spawn(async move { sender.send(frames, ALLOWED).await });
        self.call = Some(OpenCall { outflow, pieces: Some(pieces), answer });
        Ok(())
    }

    fn failed(&self, reason: impl ToString) -> Error {
        Error::Failed { drive: self.drive, reason: reason.to_string() }
    }

    /// Hands a piece on. A cell is the upload's until the connection has taken it: many uploads to a node that takes
    /// little would hold more memory than they may.
    async fn send(&mut self, piece: Frame, is_cell: bool, after: Duration) -> Result<(), Error> {
        let Some(OpenCall { outflow, pieces: Some(pieces), .. }) = &mut self.call else {
            return Err(Error::Misuse { rule: "a finished shard cannot be appended to" });
        };
        let piece = outflow.admit(piece).await;
        let sending = async {
            pieces.send(piece).await.map_err(drop)?;
            if is_cell { pieces.reserve().await.map(drop).map_err(drop) } else { Ok(()) }
        };
        let sent = outflow.within(after, sending).await;
        match sent {
            Some(Ok(())) => Ok(()),
            // Nobody takes more: the answer is there, and says why.
            Some(Err(())) => match self.outcome(after).await {
                Ok(()) => Err(self.failed("the remote node closed the shard write")),
                Err(error) => Err(error),
            },
            None => Err(Error::Deadline { drive: self.drive, operation: "append", after }),
        }
    }

    /// Waits for the response. If the call has not begun, it consists of the held pieces.
    async fn outcome(&mut self, after: Duration) -> Result<(), Error> {
        let drive = self.drive;
        let response = if let Some(call) = &mut self.call {
            call.outflow.within(after, &mut call.answer).await
        } else {
            let mut outflow = self.connect(self.shard.write.counter, after).await?;
            let held = self.admit_held(&mut outflow).await;
            outflow.within(after, outflow.send(stream::iter(held), ALLOWED)).await.map(Ok)
        };
        let frame = match response {
            Some(Ok(Ok(frame))) => frame,
            Some(Ok(Err(error))) => return Err(self.failed(error)),
            Some(Err(error)) => return Err(self.failed(error)),
            None => {
                return Err(Error::Deadline { drive, operation: "finish", after });
            }
        };
        let reply = wire::Reply::decode(frame.head).map_err(|e| self.failed(e))?;
        match reply.kind {
            Some(reply::Kind::Done(_)) => Ok(()),
            Some(reply::Kind::Failure(failure)) => Err(take_error(drive, failure)),
            _ => Err(self.failed("malformed response")),
        }
    }
}

#[async_trait]
impl ShardWrite for RemoteWrite {
    async fn append(&mut self, data: AlignedBuf, blocks: Vec<Hash>) -> Result<(), Error> {
        let append = piece::Kind::Append(wire::Append { hashes: put_hashes(&blocks) });
        let piece = piece(append, Bytes::from_owner(data));
        if self.call.is_none() {
            if self.held_cell.is_none()
                && piece.body.len() <= HELD_BYTES_MAX
                && let Ok(permit) = HELD_CELLS.try_acquire()
            {
                self.held.push(piece);
                self.held_cell = Some(permit);
                return Ok(());
            }
            self.open().await?;
        }
        self.send(piece, true, self.limits.append_deadline).await
    }

    async fn finish(mut self: Box<Self>, trailer: Trailer) -> Result<(), Error> {
        let finish = piece(piece::Kind::Finish(put_trailer(&trailer)), Bytes::new());
        let after = self.limits.flush_deadline;
        match self.call {
            Some(_) => self.send(finish, false, after).await?,
            None => self.held.push(finish),
        }
        if let Some(call) = &mut self.call {
            call.pieces = None;
        }
        self.outcome(after).await
    }

    async fn abort(mut self: Box<Self>) {
        let Some(call) = &mut self.call else {
            return;
        };
        // The stream ends without an end of the shard: the other node gives it up, and says so.
        call.pieces = None;
        if !call.answer.is_finished() {
            let _ = self.outcome(self.limits.append_deadline).await;
        }
    }
}
