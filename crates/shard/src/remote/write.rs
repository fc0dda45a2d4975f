use super::answers::take_error;
use super::messages::{put_hashes, put_trailer};
use super::service::{SERVICE, WRITE, frame_of};
use crate::error::Error;
use crate::local::Limits;
use crate::store::ShardWrite;
use async_trait::async_trait;
use bytes::Bytes;
use futures::stream;
use lakeport_checksum::Hash;
use lakeport_drive::Trailer;
use lakeport_env::AlignedBuf;
use lakeport_proto::shard::{self as wire, piece, reply};
use lakeport_rpc::{Frame, Lane, Peers};
use lakeport_types::{DriveId, NodeId};
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// Pieces that wait for the connection.
const PIECES_AHEAD: usize = 1;
/// A shard is open as long as its upload; who has gone away is found out by the connection.
const ALLOWED: Duration = Duration::from_secs(24 * 3_600);

/// A shard on its way to a drive of another node.
pub(super) struct RemoteWrite {
    drive: DriveId,
    /// None after the last piece.
    pieces: Option<mpsc::Sender<Frame>>,
    /// The node's one answer. It comes early when something went wrong.
    answer: JoinHandle<Result<Frame, lakeport_rpc::Error>>,
    limits: Limits,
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
        begin: wire::Begin,
        limits: Limits,
    ) -> Self {
        let (pieces, waiting) = mpsc::channel(PIECES_AHEAD);
        let first = piece(piece::Kind::Begin(begin), Bytes::new());
        let frames = stream::unfold(
            (Some(first), waiting),
            |(first, mut waiting): (Option<Frame>, mpsc::Receiver<Frame>)| async move {
                let next = match first {
                    Some(first) => first,
                    None => waiting.recv().await?,
                };
                Some((next, (None, waiting)))
            },
        );
        let answer = tokio::spawn(async move {
            let sent = peers.send(node, Lane::Bulk, (SERVICE, WRITE), frames, ALLOWED);
            sent.await
        });
        Self {
            drive,
            pieces: Some(pieces),
            answer,
            limits,
        }
    }

    fn failed(&self, reason: impl ToString) -> Error {
        Error::Failed {
            drive: self.drive,
            reason: reason.to_string(),
        }
    }

    /// Hands a piece on. A cell is the upload's until the connection has taken it: many uploads to a node that takes
    /// little would hold more memory than they may.
    async fn send(&mut self, piece: Frame, is_cell: bool, after: Duration) -> Result<(), Error> {
        let Some(pieces) = &self.pieces else {
            return Err(Error::Misuse {
                rule: "a finished shard cannot be appended to",
            });
        };
        let sending = async {
            pieces.send(piece).await.map_err(drop)?;
            match is_cell {
                true => pieces.reserve().await.map(drop).map_err(drop),
                false => Ok(()),
            }
        };
        match timeout(after, sending).await {
            Ok(Ok(())) => Ok(()),
            // Nobody takes more: the answer is there, and says why.
            Ok(Err(())) => match self.outcome(after).await {
                Ok(()) => Err(self.failed("the remote node closed the shard write")),
                Err(error) => Err(error),
            },
            Err(_) => Err(Error::Deadline {
                drive: self.drive,
                operation: "append",
                after,
            }),
        }
    }

    async fn outcome(&mut self, after: Duration) -> Result<(), Error> {
        let drive = self.drive;
        let answered = match timeout(after, &mut self.answer).await {
            Ok(answered) => answered,
            Err(_) => {
                return Err(Error::Deadline {
                    drive,
                    operation: "finish",
                    after,
                });
            }
        };
        let frame = match answered {
            Ok(Ok(frame)) => frame,
            Ok(Err(error)) => return Err(self.failed(error)),
            Err(error) => return Err(self.failed(error)),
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
        let append = piece::Kind::Append(wire::Append {
            hashes: put_hashes(&blocks),
        });
        let piece = piece(append, Bytes::from_owner(data));
        self.send(piece, true, self.limits.append_deadline).await
    }

    async fn finish(mut self: Box<Self>, trailer: Trailer) -> Result<(), Error> {
        let finish = piece::Kind::Finish(put_trailer(&trailer));
        let after = self.limits.flush_deadline;
        self.send(piece(finish, Bytes::new()), false, after).await?;
        self.pieces = None;
        self.outcome(after).await
    }

    async fn abort(mut self: Box<Self>) {
        // The stream ends without an end of the shard: the other node gives it up, and says so.
        self.pieces = None;
        let _ = self.outcome(self.limits.append_deadline).await;
    }
}

impl Drop for RemoteWrite {
    /// Breaks the stream off, unless it has ended.
    fn drop(&mut self) {
        self.answer.abort();
    }
}
