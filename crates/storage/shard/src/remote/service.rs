use super::answers::{put_answer, put_error, put_status};
use super::messages::{
    Malformed, drive_of, put_hashes, put_shard, put_stat, put_trailer, take_hashes, take_place,
    take_purpose, take_shard, take_trailer,
};
use crate::error::Error;
use crate::store::{ShardStore, ShardWrite};
use async_trait::async_trait;
use bytes::Bytes;
use lakeport_drive::Answer;
use lakeport_env::AlignedBuf;
use lakeport_proto::shard::{self as wire, ask, piece, reply};
use lakeport_rpc::{Caller, Frame, Frames, Refusal, Service};
use lakeport_types::{DriveId, PlacementGroupId, WriteId};
use prost::Message;
use std::sync::Arc;
use std::time::Duration;

/// Name of the service, of its method for questions and orders, and of its stream for writes.
pub(super) const SERVICE: &str = "shard";
pub(super) const ASK: &str = "ask";
pub(super) const WRITE: &str = "write";

/// Serves the drives of this node to the others.
pub struct ShardService {
    drives: Arc<dyn ShardStore>,
}

impl From<Malformed> for Refusal {
    fn from(malformed: Malformed) -> Self {
        Self::NotUnderstood(malformed.to_string())
    }
}

fn unread(error: &prost::DecodeError) -> Refusal {
    Refusal::NotUnderstood(error.to_string())
}

pub(super) fn frame_of(message: &impl Message, body: Bytes) -> Frame {
    Frame { head: Bytes::from(message.encode_to_vec()), body }
}

fn reply(kind: reply::Kind) -> Frame {
    frame_of(&wire::Reply { kind: Some(kind) }, Bytes::new())
}

/// Of a question about a shard.
fn of_answer<T>(answer: Result<T, Answer>, good: impl FnOnce(T) -> reply::Kind) -> reply::Kind {
    match answer {
        Ok(found) => good(found),
        Err(answer) => reply::Kind::No(put_answer(&answer)),
    }
}

/// Of a write or an order.
fn of_done(done: Result<(), Error>) -> reply::Kind {
    match done {
        Ok(()) => reply::Kind::Done(wire::Done {}),
        Err(error) => reply::Kind::Failure(put_error(&error)),
    }
}

impl ShardService {
    pub const NAME: &'static str = SERVICE;

    pub fn new(drives: Arc<dyn ShardStore>) -> Arc<Self> {
        Arc::new(Self { drives })
    }

    async fn ask(&self, request: &Frame) -> Result<Frame, Refusal> {
        let ask = wire::Ask::decode(request.head.clone()).map_err(|e| unread(&e))?;
        let kind = ask.kind.ok_or(Malformed("question"))?;
        if let ask::Kind::Drives(_) = kind {
            let drives = self.drives.drives().iter().map(put_status).collect();
            return Ok(reply(reply::Kind::Drives(wire::DriveList { drives })));
        }
        let drive = drive_of(&ask.drive_id)?;
        if let ask::Kind::Read(read) = kind {
            return self.read(drive, read).await;
        }
        Ok(reply(self.other(drive, kind).await?))
    }

    async fn read(&self, drive: DriveId, read: wire::Read) -> Result<Frame, Refusal> {
        let shard = take_shard(read.shard)?;
        let blocks = self.drives.read(drive, shard, read.first_block, read.n_blocks);
        Ok(match blocks.await {
            Ok(blocks) => {
                let kind = reply::Kind::Blocks(wire::Blocks {
                    hashes: put_hashes(&blocks.hashes),
                    shard_len: blocks.shard_len,
                });
                frame_of(&wire::Reply { kind: Some(kind) }, Bytes::from_owner(blocks.data))
            }
            Err(answer) => reply(reply::Kind::No(put_answer(&answer))),
        })
    }

    async fn other(&self, drive: DriveId, kind: ask::Kind) -> Result<reply::Kind, Refusal> {
        let store = &self.drives;
        Ok(match kind {
            ask::Kind::Trailer(shard) => {
                let trailer = store.trailer(drive, take_shard(Some(shard))?).await;
                of_answer(trailer, |t| reply::Kind::Trailer(put_trailer(&t)))
            }
            ask::Kind::Stat(shard) => {
                let stat = store.stat(drive, take_shard(Some(shard))?).await;
                of_answer(stat, |s| reply::Kind::Stat(put_stat(s)))
            }
            ask::Kind::Verify(shard) => {
                let verified = store.verify(drive, take_shard(Some(shard))?).await;
                of_answer(verified, |()| reply::Kind::Done(wire::Done {}))
            }
            ask::Kind::Delete(delete) => {
                let shards = delete.shards.into_iter().map(|s| take_shard(Some(s)));
                let shards = shards.collect::<Result<Vec<_>, _>>()?;
                of_done(store.delete(drive, &shards).await)
            }
            ask::Kind::List(list) => {
                let after = match list.after_write_id.as_ref() {
                    [] => None,
                    id => Some(WriteId::from_bytes(id).ok_or(Malformed("write"))?),
                };
                let group = PlacementGroupId(list.placement_group);
                let found = store.shards_of(drive, group, after, list.max as usize);
                of_answer(found.await, |found| {
                    let found = found.into_iter().map(|(shard, stat)| wire::Found {
                        shard: Some(put_shard(shard)),
                        stat: Some(put_stat(stat)),
                    });
                    reply::Kind::Listed(wire::Listed { found: found.collect() })
                })
            }
            ask::Kind::SetEpochs(set) => {
                let epochs = set.epochs.into_iter();
                let epochs = epochs.map(|e| (PlacementGroupId(e.placement_group), e.group_epoch));
                let epochs: Vec<_> = epochs.collect();
                of_done(store.set_epochs(drive, &epochs).await)
            }
            ask::Kind::Read(_) | ask::Kind::Drives(_) => {
                return Err(Malformed("request").into());
            }
        })
    }

    /// Writes a shard as it arrives. What is not finished is given up. An empty stream is refused, which 0.3.0 uses as a ping.
    async fn write(&self, mut frames: Frames) -> Result<reply::Kind, Refusal> {
        let Some((piece::Kind::Begin(begin), _)) = next_piece(&mut frames).await? else {
            return Err(Malformed("begin").into());
        };
        let drive = drive_of(&begin.drive_id)?;
        let purpose = take_purpose(begin.purpose());
        let shard = take_shard(begin.shard)?;
        let place = take_place(begin.place)?;
        let mut writer = match self.drives.begin(drive, shard, place, purpose).await {
            Ok(writer) => writer,
            Err(error) => return Ok(of_done(Err(error))),
        };
        match append_all(&mut *writer, &mut frames).await {
            Ok(Appended::All(trailer)) => Ok(of_done(writer.finish(trailer).await)),
            Ok(Appended::Failed(error)) => {
                writer.abort().await;
                Ok(of_done(Err(error)))
            }
            Err(refusal) => {
                writer.abort().await;
                Err(refusal)
            }
        }
    }
}

enum Appended {
    All(lakeport_drive::Trailer),
    Failed(Error),
}

async fn append_all(writer: &mut dyn ShardWrite, frames: &mut Frames) -> Result<Appended, Refusal> {
    loop {
        match next_piece(frames).await? {
            Some((piece::Kind::Append(append), data)) => {
                let hashes = take_hashes(&append.hashes)?;
                if let Err(error) = writer.append(data, hashes).await {
                    return Ok(Appended::Failed(error));
                }
            }
            Some((piece::Kind::Finish(trailer), _)) => {
                return Ok(Appended::All(take_trailer(&trailer)?));
            }
            Some((piece::Kind::Begin(_), _)) => return Err(Malformed("end").into()),
            None => return Err(Refusal::NotNow("the shard write was aborted".into())),
        }
    }
}

async fn next_piece(frames: &mut Frames) -> Result<Option<(piece::Kind, AlignedBuf)>, Refusal> {
    let Some(frame) = frames.next_aligned().await.map_err(Refusal::NotNow)? else {
        return Ok(None);
    };
    let piece = wire::Piece::decode(frame.head).map_err(|e| unread(&e))?;
    Ok(Some((piece.kind.ok_or(Malformed("piece"))?, frame.body)))
}

#[async_trait]
impl Service for ShardService {
    async fn call(
        &self,
        _: Caller,
        method: &str,
        request: Frame,
        _: Duration,
    ) -> Result<Frame, Refusal> {
        match method {
            ASK => self.ask(&request).await,
            _ => Err(Refusal::unknown_method(method)),
        }
    }

    async fn take(
        &self,
        _: Caller,
        method: &str,
        frames: Frames,
        _: Duration,
    ) -> Result<Frame, Refusal> {
        match method {
            WRITE => self.write(frames).await.map(reply),
            _ => Err(Refusal::unknown_method(method)),
        }
    }
}
