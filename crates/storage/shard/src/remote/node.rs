//! One question to one node.

use super::answers::{take_answer, take_error, take_status};
use super::messages::{
    Malformed, drive_bytes, put_place, put_purpose, put_shard, take_hashes, take_shard, take_stat,
    take_trailer,
};
use super::service::{ASK, SERVICE, frame_of};
use super::write::RemoteWrite;
use crate::error::Error;
use crate::local::Limits;
use crate::status::DriveStatus;
use bytes::Bytes;
use lakeport_checksum::BLOCK;
use lakeport_drive::{Answer, Blocks, Purpose, ShardPlacement, ShardStat, Trailer};
use lakeport_env::AlignedBuf;
use lakeport_proto::shard::{self as wire, ask, reply};
use lakeport_rpc::{Expected, Fetch, Frame, Lane, Peers};
use lakeport_types::{DriveId, NodeId, PlacementGroupId, ShardId, WriteId};
use prost::Message;
use std::sync::Arc;
use std::time::Duration;

/// How long a node may take to say how its drives are: it asks nobody.
pub(super) const STATUS_DEADLINE: Duration = Duration::from_secs(1);

pub(super) struct RemoteNode<'a> {
    pub(super) peers: &'a Arc<Peers>,
    pub(super) node: NodeId,
    pub(super) limits: &'a Limits,
}

fn request(drive: Option<DriveId>, kind: ask::Kind) -> Frame {
    let ask = wire::Ask { drive_id: drive.map(drive_bytes).unwrap_or_default(), kind: Some(kind) };
    frame_of(&ask, Bytes::new())
}

fn decode(head: Bytes) -> Result<reply::Kind, String> {
    let reply = wire::Reply::decode(head).map_err(|e| e.to_string())?;
    Ok(reply.kind.ok_or("empty response")?)
}

/// Interprets the reply to a question about a shard. A failure on the way says nothing about the shard.
fn verdict(reply: Result<reply::Kind, String>) -> Result<reply::Kind, Answer> {
    match reply {
        Ok(reply::Kind::No(no)) => Err(take_answer(no)),
        Ok(kind) => Ok(kind),
        Err(reason) => Err(Answer::Unknown { reason }),
    }
}

impl RemoteNode<'_> {
    /// Makes a small call.
    async fn ask(
        &self,
        lane: Lane,
        request: Frame,
        allowed: Duration,
    ) -> Result<reply::Kind, String> {
        let answer = self.peers.call(self.node, lane, SERVICE, ASK, request, allowed).await;
        decode(answer.map_err(|e| e.to_string())?.head)
    }

    /// Asks a question about a shard that has a small answer.
    async fn about(
        &self,
        drive: DriveId,
        kind: ask::Kind,
        allowed: Duration,
    ) -> Result<reply::Kind, Answer> {
        verdict(self.ask(Lane::Calls, request(Some(drive), kind), allowed).await)
    }

    /// Reads blocks or a trailer over a framed connection.
    async fn fetch(
        &self,
        drive: DriveId,
        kind: ask::Kind,
        expected: Option<Expected>,
    ) -> Result<(reply::Kind, AlignedBuf), Answer> {
        let fetch = Fetch {
            node: self.node,
            service: SERVICE,
            method: ASK,
            request: request(Some(drive), kind),
            expected,
            allowed: self.limits.read_deadline,
        };
        let answer = self.peers.fetch(fetch).await;
        let answer = answer.map_err(|error| Answer::Unknown { reason: error.to_string() })?;
        Ok((verdict(decode(answer.head))?, answer.body))
    }

    async fn order(&self, drive: DriveId, kind: ask::Kind) -> Result<(), Error> {
        let failed = |reason: String| Error::Failed { drive, reason };
        match self.ask(Lane::Calls, request(Some(drive), kind), self.limits.flush_deadline).await {
            Ok(reply::Kind::Done(_)) => Ok(()),
            Ok(reply::Kind::Failure(failure)) => Err(take_error(drive, failure)),
            Ok(_) => Err(failed("malformed response".to_owned())),
            Err(reason) => Err(failed(reason)),
        }
    }

    pub(super) fn begin(
        &self,
        drive: DriveId,
        shard: ShardId,
        place: ShardPlacement,
        purpose: Purpose,
    ) -> RemoteWrite {
        let begin = wire::Begin {
            drive_id: drive_bytes(drive),
            shard: Some(put_shard(shard)),
            place: Some(put_place(place)),
            purpose: put_purpose(purpose).into(),
        };
        let peers = Arc::clone(self.peers);
        let limits = self.limits.clone();
        RemoteWrite::begin(peers, self.node, drive, shard, begin, limits)
    }

    pub(super) async fn read(
        &self,
        drive: DriveId,
        shard: ShardId,
        first_block: u64,
        n_blocks: u32,
    ) -> Result<Blocks, Answer> {
        let read =
            ask::Kind::Read(wire::Read { shard: Some(put_shard(shard)), first_block, n_blocks });
        let expected = Expected { drive, bytes: u64::from(n_blocks) * BLOCK as u64 };
        match self.fetch(drive, read, Some(expected)).await? {
            (reply::Kind::Blocks(blocks), data) => Ok(Blocks {
                data,
                hashes: take_hashes(&blocks.hashes).map_err(garbled)?,
                shard_len: blocks.shard_len,
            }),
            _ => Err(garbled(Malformed("blocks"))),
        }
    }

    pub(super) async fn trailer(&self, drive: DriveId, shard: ShardId) -> Result<Trailer, Answer> {
        let ask = ask::Kind::Trailer(put_shard(shard));
        // A trailer has a thousandth of its object's size, and does not wait for the window.
        match self.fetch(drive, ask, None).await? {
            (reply::Kind::Trailer(trailer), _) => take_trailer(&trailer).map_err(garbled),
            _ => Err(garbled(Malformed("trailer"))),
        }
    }

    pub(super) async fn stat(&self, drive: DriveId, shard: ShardId) -> Result<ShardStat, Answer> {
        let ask = ask::Kind::Stat(put_shard(shard));
        match self.about(drive, ask, self.limits.read_deadline).await? {
            reply::Kind::Stat(stat) => take_stat(Some(stat)).map_err(garbled),
            _ => Err(garbled(Malformed("state"))),
        }
    }

    pub(super) async fn verify(&self, drive: DriveId, shard: ShardId) -> Result<(), Answer> {
        let ask = ask::Kind::Verify(put_shard(shard));
        match self.about(drive, ask, self.limits.verify_deadline).await? {
            reply::Kind::Done(_) => Ok(()),
            _ => Err(garbled(Malformed("verdict"))),
        }
    }

    pub(super) async fn delete(&self, drive: DriveId, shards: &[ShardId]) -> Result<(), Error> {
        let shards = shards.iter().copied().map(put_shard).collect();
        self.order(drive, ask::Kind::Delete(wire::Delete { shards })).await
    }

    pub(super) async fn shards_of(
        &self,
        drive: DriveId,
        group: PlacementGroupId,
        after: Option<WriteId>,
        max: usize,
    ) -> Result<Vec<(ShardId, ShardStat)>, Answer> {
        let after = after.map(|write| Bytes::copy_from_slice(&write.to_bytes()));
        let list = ask::Kind::List(wire::List {
            placement_group: group.0,
            after_write_id: after.unwrap_or_default(),
            max: u32::try_from(max).unwrap_or(u32::MAX),
        });
        match self.about(drive, list, self.limits.flush_deadline).await? {
            reply::Kind::Listed(listed) => {
                let found = listed.found.into_iter();
                let found = found.map(|f| Ok((take_shard(f.shard)?, take_stat(f.stat)?)));
                found.collect::<Result<_, Malformed>>().map_err(garbled)
            }
            _ => Err(garbled(Malformed("list"))),
        }
    }

    pub(super) async fn set_epochs(
        &self,
        drive: DriveId,
        epochs: &[(PlacementGroupId, u64)],
    ) -> Result<(), Error> {
        let epochs = epochs
            .iter()
            .map(|(group, epoch)| wire::Place { placement_group: group.0, group_epoch: *epoch });
        let epochs = epochs.collect();
        self.order(drive, ask::Kind::SetEpochs(wire::SetEpochs { epochs })).await
    }

    /// How its drives are; `None` when it does not say.
    pub(super) async fn drives(&self) -> Option<Vec<DriveStatus>> {
        let request = request(None, ask::Kind::Drives(wire::Drives {}));
        match self.ask(Lane::Raft, request, STATUS_DEADLINE).await {
            Ok(reply::Kind::Drives(list)) => {
                let drives = list.drives.into_iter().map(take_status);
                drives.collect::<Result<_, _>>().ok()
            }
            _ => None,
        }
    }
}

fn garbled(malformed: Malformed) -> Answer {
    Answer::unknown(malformed)
}
