//! Ids, places and trailers on the wire.

use bytes::Bytes;
use lakeport_checksum::Hash;
use lakeport_drive::{Purpose, ShardPlacement, ShardStat, Trailer};
use lakeport_proto::shard as wire;
use lakeport_types::{DriveId, PlacementGroupId, ShardId, WriteId};
use uuid::Uuid;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed shard message: missing {0}")]
pub(super) struct Malformed(pub(super) &'static str);

pub(super) fn drive_bytes(drive: DriveId) -> Bytes {
    Bytes::copy_from_slice(drive.0.as_bytes())
}

pub(super) fn drive_of(bytes: &[u8]) -> Result<DriveId, Malformed> {
    let id = Uuid::from_slice(bytes).map_err(|_| Malformed("drive"))?;
    Ok(DriveId(id))
}

pub(super) fn put_shard(shard: ShardId) -> wire::Shard {
    wire::Shard {
        write_id: Bytes::copy_from_slice(&shard.write.to_bytes()),
        index: u32::from(shard.index),
    }
}

pub(super) fn take_shard(shard: Option<wire::Shard>) -> Result<ShardId, Malformed> {
    let bad = Malformed("shard");
    let shard = shard.ok_or(bad)?;
    Ok(ShardId {
        write: WriteId::from_bytes(&shard.write_id).ok_or(bad)?,
        index: u8::try_from(shard.index).map_err(|_| bad)?,
    })
}

pub(super) fn put_place(place: ShardPlacement) -> wire::Place {
    wire::Place { placement_group: place.placement_group.0, group_epoch: place.group_epoch }
}

pub(super) fn take_place(place: Option<wire::Place>) -> Result<ShardPlacement, Malformed> {
    let place = place.ok_or(Malformed("place"))?;
    Ok(ShardPlacement {
        placement_group: PlacementGroupId(place.placement_group),
        group_epoch: place.group_epoch,
    })
}

pub(super) fn put_stat(stat: ShardStat) -> wire::Stat {
    wire::Stat { place: Some(put_place(stat.place)), shard_len: stat.shard_len }
}

pub(super) fn take_stat(stat: Option<wire::Stat>) -> Result<ShardStat, Malformed> {
    let stat = stat.ok_or(Malformed("state"))?;
    Ok(ShardStat { place: take_place(stat.place)?, shard_len: stat.shard_len })
}

pub(super) fn put_purpose(purpose: Purpose) -> wire::Purpose {
    match purpose {
        Purpose::Client => wire::Purpose::Client,
        Purpose::Heal => wire::Purpose::Heal,
    }
}

/// A purpose that this version does not know gets no more than a client.
pub(super) fn take_purpose(purpose: wire::Purpose) -> Purpose {
    match purpose {
        wire::Purpose::Heal => Purpose::Heal,
        wire::Purpose::Client | wire::Purpose::Unspecified => Purpose::Client,
    }
}

pub(super) fn put_hashes(hashes: &[Hash]) -> Bytes {
    Bytes::from(hashes.concat())
}

pub(super) fn take_hashes(bytes: &[u8]) -> Result<Vec<Hash>, Malformed> {
    let (hashes, rest) = bytes.as_chunks::<32>();
    match rest {
        [] => Ok(hashes.to_vec()),
        _ => Err(Malformed("whole hashes")),
    }
}

pub(super) fn put_trailer(trailer: &Trailer) -> wire::Trailer {
    wire::Trailer {
        shard_len: trailer.shard_len,
        roots: put_hashes(&trailer.roots),
        all_blocks: trailer.all_blocks.iter().map(|b| put_hashes(b)).collect(),
    }
}

pub(super) fn take_trailer(trailer: &wire::Trailer) -> Result<Trailer, Malformed> {
    let all_blocks = trailer.all_blocks.iter().map(|b| take_hashes(b));
    Ok(Trailer {
        shard_len: trailer.shard_len,
        roots: take_hashes(&trailer.roots)?,
        all_blocks: all_blocks.collect::<Result<_, _>>()?,
    })
}
