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
use lakeport_rpc::{Lane, Peers, Route};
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

impl RemoteNode<'_> {
    async fn ask(
        &self,
        drive: Option<DriveId>,
        kind: ask::Kind,
        (route, allowed): (impl Into<Route>, Duration),
    ) -> Result<(reply::Kind, AlignedBuf), String> {
        let route: Route = route.into();
        let is_bulk = matches!(kind, ask::Kind::Read(_) | ask::Kind::Trailer(_));
        // A trailer has a thousandth of its object's size, and does not wait for the window.
        let bytes = match &kind {
            ask::Kind::Read(read) => Some(u64::from(read.n_blocks) * BLOCK as u64),
            _ => None,
        };
        let ask =
            wire::Ask { drive_id: drive.map(drive_bytes).unwrap_or_default(), kind: Some(kind) };
        let request = frame_of(&ask, Bytes::new());
        let (peers, call) = (self.peers, (SERVICE, ASK));
        let answer = match is_bulk {
            true => peers.fetch(self.node, route, call, request, (drive.zip(bytes), allowed)).await,
            false => peers.call_aligned(self.node, route, call, request, allowed).await,
        };
        let answer = answer.map_err(|e| e.to_string())?;
        let reply = wire::Reply::decode(answer.head).map_err(|e| e.to_string())?;
        let kind = reply.kind.ok_or("empty response")?;
        Ok((kind, answer.body))
    }

    /// A question about a shard: whatever goes wrong on the way says nothing of it.
    async fn about(
        &self,
        drive: DriveId,
        kind: ask::Kind,
        how: (impl Into<Route>, Duration),
    ) -> Result<(reply::Kind, AlignedBuf), Answer> {
        match self.ask(Some(drive), kind, how).await {
            Ok((reply::Kind::No(no), _)) => Err(take_answer(no)),
            Ok(answer) => Ok(answer),
            Err(reason) => Err(Answer::Unknown { reason }),
        }
    }

    async fn order(&self, drive: DriveId, kind: ask::Kind) -> Result<(), Error> {
        let how = (Lane::Calls, self.limits.flush_deadline);
        let failed = |reason: String| Error::Failed { drive, reason };
        match self.ask(Some(drive), kind, how).await {
            Ok((reply::Kind::Done(_), _)) => Ok(()),
            Ok((reply::Kind::Failure(failure), _)) => Err(take_error(drive, failure)),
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
        let (peers, limits) = (Arc::clone(self.peers), self.limits.clone());
        RemoteWrite::begin(peers, (self.node, drive), shard, begin, limits)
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
        let how = (Route::SHARD_READ, self.limits.read_deadline);
        match self.about(drive, read, how).await? {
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
        let how = (Lane::Bulk, self.limits.read_deadline);
        match self.about(drive, ask, how).await? {
            (reply::Kind::Trailer(trailer), _) => take_trailer(&trailer).map_err(garbled),
            _ => Err(garbled(Malformed("trailer"))),
        }
    }

    pub(super) async fn stat(&self, drive: DriveId, shard: ShardId) -> Result<ShardStat, Answer> {
        let ask = ask::Kind::Stat(put_shard(shard));
        let how = (Lane::Calls, self.limits.read_deadline);
        match self.about(drive, ask, how).await? {
            (reply::Kind::Stat(stat), _) => take_stat(Some(stat)).map_err(garbled),
            _ => Err(garbled(Malformed("state"))),
        }
    }

    pub(super) async fn verify(&self, drive: DriveId, shard: ShardId) -> Result<(), Answer> {
        let ask = ask::Kind::Verify(put_shard(shard));
        let how = (Lane::Calls, self.limits.verify_deadline);
        match self.about(drive, ask, how).await? {
            (reply::Kind::Done(_), _) => Ok(()),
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
        let how = (Lane::Calls, self.limits.flush_deadline);
        match self.about(drive, list, how).await? {
            (reply::Kind::Listed(listed), _) => {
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
        let how = (Lane::Raft, STATUS_DEADLINE);
        let requested = self.ask(None, ask::Kind::Drives(wire::Drives {}), how);
        match requested.await {
            Ok((reply::Kind::Drives(list), _)) => {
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
