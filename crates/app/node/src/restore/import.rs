//! Writes a backup into a new metadata store of one node.

use super::drives::OpenNode;
use super::marker::Marker;
use crate::cluster::AUTHORITY;
use crate::layout::Layout;
use crate::meta::MetaStore;
use crate::sealing::{SealingKeys, write_sealing_key};
use anyhow::{Context, Result};
use bytes::Bytes;
use lakeport_backup::restore::{LockReplay, Plan};
use lakeport_backup::{Error, Reader};
use lakeport_cluster::{ExportReader, GroupStart, Import, NodeIdentity};
use lakeport_env::SeededRandom;
use lakeport_gateway::Sealer;
use lakeport_metadata::Plane;
use lakeport_metadata::control::{ClusterRows, FIRST_SEALING_KEY, OfflineControl};
use lakeport_metadata::index::restore_changes;
use lakeport_proto::control::Sealed;
use lakeport_types::{IndexGroupId, NodeId, PlacementGroupId, TimestampMs};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// An Ed25519 private key in PKCS #8 is this and its 32 bytes (RFC 8410).
const ED25519_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// Reads a whole backup, validates every frame, and passes on every row.
async fn for_each_row(
    reader: &mut Reader<'_>,
    mut take: impl FnMut(Plane, &[u8], Bytes) -> Result<()>,
) -> Result<(), Error> {
    let backup = reader.summary().id.to_string();
    let damaged = |error: lakeport_cluster::FormatError| Error::Damaged {
        backup: backup.clone(),
        what: error.to_string(),
    };
    let mut current = Plane::Control;
    let mut group = ExportReader::new(Plane::Control);
    while let Some((plane, frame)) = reader.frame().await? {
        if std::mem::replace(&mut current, plane) != plane {
            let ended = std::mem::replace(&mut group, ExportReader::new(plane));
            ended.finish().map_err(damaged)?;
        }
        for (key, value) in group.frame(&frame).map_err(damaged)? {
            take(plane, &key, value).map_err(Error::failed)?;
        }
    }
    group.finish().map_err(damaged)
}

/// What a restore repeats. The default is nothing.
#[derive(Default)]
pub(super) struct Repeated {
    pub(super) control: BTreeMap<Vec<u8>, Option<Bytes>>,
    pub(super) locks: LockReplay,
}

/// Validates a whole backup, and returns the rows that a plan needs. `control` and `locks` get to see theirs.
pub(super) async fn validate(
    reader: &mut Reader<'_>,
    control: &mut OfflineControl,
    locks: &mut LockReplay,
) -> Result<ClusterRows, Error> {
    let mut rows = ClusterRows::default();
    let take = |plane, key: &[u8], value: Bytes| match plane {
        Plane::Control => {
            control.load(key, &value)?;
            Ok(rows.add(key, value)?)
        }
        Plane::Index(_) => Ok(locks.row(key, &value).map(drop)?),
    };
    for_each_row(reader, take).await?;
    Ok(rows)
}

/// Gives the cluster a certificate authority that follows from the plan. A node that was not restored, or was restored
/// with another backup or other surveys, has other rows at the same log positions; this way it can't connect at all.
pub(super) fn replace_authority(plan: &mut Plan, keys: &SealingKeys) -> Result<()> {
    let key_id = plan.rows.sealing_key.as_ref();
    let key_id = key_id.map_or(FIRST_SEALING_KEY, |row| &row.key_id).to_owned();
    keys.select(&key_id)?;
    let seed = keys.sealer().derive(&format!("authority of restore {}", hex::encode(plan.hash())));
    // All nodes need the same ciphertext. The nonce differs between plans, as the plaintext does.
    let nonces =
        SeededRandom::new(u64::from_be_bytes(*plan.hash().first_chunk().context("short hash")?));
    let sealer = Sealer::new(&keys.current(), Arc::new(nonces));
    let sealed = Sealed {
        key_id,
        ciphertext: sealer.seal(AUTHORITY, &[ED25519_PREFIX, seed.expose()].concat()).into(),
    };
    let rows = plan.rows.sealed_secrets.values_mut();
    for row in rows.filter(|row| row.name.starts_with(AUTHORITY)) {
        row.secret = Some(sealed.clone());
        row.revision = plan.rows.counters.revision;
    }
    Ok(())
}

/// Replaces the metadata of node `me`. Until the last step the new store belongs to no node, and can't be started.
pub(super) async fn apply(
    node: &OpenNode,
    mut reader: Reader<'_>,
    plan: &Plan,
    me: u64,
    mut repeated: Repeated,
    keys: &SealingKeys,
) -> Result<()> {
    let layouts: Vec<Layout> = node.layouts().cloned().collect();
    let store = MetaStore { opener: &node.opener, named: &node.meta_dirs, present: &layouts };
    let kv = store.create(COPIES)?;
    let mut import = Import::new(kv.as_ref())?;

    let index_groups = reader.summary().index_groups.clone();
    let rows = index_groups.iter().filter_map(|group| plan.rows.index_groups.get(group));
    let own: Vec<_> = rows.filter(|row| row.voters.contains(&me)).collect();
    let wanted: BTreeSet<u32> = own.iter().map(|row| row.index_group).collect();
    let take = |plane: Plane, key: &[u8], value: Bytes| match plane.number() {
        Some(group) if !wanted.contains(&group) => Ok(()),
        Some(_) => {
            let value = repeated.locks.row(key, &value)?.unwrap_or(value);
            Ok(import.put(plane, key, Some(&value))?)
        }
        None => Ok(import.put(plane, key, Some(&value))?),
    };
    for_each_row(&mut reader, take).await?;

    for (key, value) in plan.rows.encode() {
        import.put(Plane::Control, &key, Some(&value))?;
    }
    for (key, value) in &repeated.control {
        import.put(Plane::Control, key, value.as_deref())?;
    }
    let everyone: BTreeSet<u64> = plan.nodes.keys().copied().collect();
    import.finish_group(Plane::Control, &start(plan, &plan.control_voters, &everyone))?;
    for row in own {
        let plane = Plane::Index(IndexGroupId(row.index_group));
        let changes = restore_changes(import.rows(plane)?.as_ref(), |last| plan.skip(last))?;
        for (key, value) in changes {
            import.put(plane, &key, value.as_deref())?;
        }
        let voters = row.voters.iter().copied().collect();
        import.finish_group(plane, &start(plan, &voters, &voters))?;
    }

    let unknown = plan.findings.unknown_placement_groups.iter();
    let unknown: Vec<PlacementGroupId> = unknown.map(|id| PlacementGroupId(*id)).collect();
    let marker = Marker::new(plan, index_groups);
    for (layout, drive) in &node.drives {
        // Their IDs may be used again, from epoch 1.
        drive.forget_epochs(&unknown).await?;
        write_sealing_key(&layout.node(), keys)?;
        marker.write(layout)?;
    }
    Ok(import.finish(NodeIdentity { cluster: node.cluster, node: NodeId(me) })?)
}

/// The server adds the copies that its layout asks for.
const COPIES: usize = 2;

fn start(plan: &Plan, voters: &BTreeSet<u64>, members: &BTreeSet<u64>) -> GroupStart {
    let address = |id: &u64| plan.rows.nodes.get(id).map(|node| node.cluster_address.clone());
    GroupStart {
        position: plan.floor,
        stamp: TimestampMs(plan.rows.counters.last_stamp_ms),
        voters: voters.clone(),
        members: members.iter().map(|id| (*id, address(id).unwrap_or_default())).collect(),
    }
}
