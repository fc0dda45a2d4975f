//! A node that has lost its metadata joins again under a new id, and keeps its data drives (ADR 10).

use super::super::layout::{Layout, on_drives};
use super::super::meta::MetadataLost;
use super::super::sealing::{SealingKeys, write_sealing_key};
use super::super::survey::{Caution, Plan, survey};
use super::forming::{Forming, JOIN_TIMEOUT};
use super::host::Admission;
use super::join::{JoinStatus, Package, PackageDrive, REJOIN, Welcome, Wish, encode};
use anyhow::{Context, Result, bail};
use bytes::Bytes;
use futures::future::join_all;
use lakeport_kv::MirroredKv;
use lakeport_metadata::control::{ClusterMap, Drive, basis_revision};
use lakeport_metadata::{Freshness, MetadataClient, MetadataError};
use lakeport_proto::control::{DriveRow, NodeRow, RejoinNode, command, outcome};
use lakeport_proto::index::{GroupStatus, query};
use lakeport_types::{ClusterId, NodeId};
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

/// Pause between two attempts.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// A drive whose superblock takes longer to read is left out.
const IDENTIFY_LIMIT: Duration = Duration::from_secs(30);
/// What is left when the cluster can't help.
const LAST_RESORT: &str = "if too many nodes have lost their metadata, see `lakeport recover`; if all have, \
                           `lakeport admin backup restore`";

/// The drives of a node, and its open metadata store.
pub(crate) struct Reopened {
    pub(crate) present: Vec<Layout>,
    pub(crate) absent: Vec<Layout>,
    pub(crate) kv: Arc<MirroredKv>,
}

impl Forming<'_> {
    /// Waits until the cluster has admitted this node again, or until its own metadata is back. Nothing on the drives is
    /// changed before the cluster has agreed.
    pub(crate) async fn rejoin(&self, paths: &[String], caution: &Caution<'_>) -> Result<Reopened> {
        let mut admitted = None;
        let mut logged = String::new();
        loop {
            let Plan::Open { present, absent } = survey(paths, caution)? else {
                bail!("all drives of this node are empty now");
            };
            // Once admitted, the former metadata must not be used even if it returns.
            if admitted.is_none() {
                match self.setup.open_metadata(&present).await {
                    Err(error) if error.is::<MetadataLost>() => {}
                    opened => {
                        let absent = absent.into_iter().map(|(layout, _)| layout).collect();
                        return opened.map(|kv| Reopened { present, absent, kv });
                    }
                }
            }
            if let Err(error) = self.attempt(&present, &mut admitted).await {
                let reason = format!("{error:#}");
                if reason != logged {
                    tracing::warn!("waiting to rejoin the cluster: {reason}");
                    logged = reason;
                }
                tokio::time::sleep(RETRY_AFTER).await;
            }
        }
    }

    /// `admitted` keeps the new id while the new store can't be created, so that retries don't use up ids.
    async fn attempt(&self, present: &[Layout], admitted: &mut Option<Package>) -> Result<()> {
        let package = match admitted {
            Some(package) => package,
            None => admitted.insert(self.ask_to_rejoin(present).await?),
        };
        let drives = package.drives.iter().map(|drive| Layout::new(&drive.path));
        let drives: Vec<Layout> = drives.collect();
        // The key may have been rotated while this node was away. A drive that can't take it is no place for a copy.
        let key = SealingKeys::decode(&package.sealing_key)?;
        let mut drives = on_drives(&drives, move |layout| {
            write_sealing_key(&layout.node(), &key)?;
            let space = rustix::fs::statvfs(&layout.mount);
            Ok(space.map_or(0, |space| space.f_bavail.saturating_mul(space.f_frsize)))
        });
        drives.sort_by_key(|(_, free_bytes)| Reverse(*free_bytes));
        let drives: Vec<Layout> = drives.into_iter().map(|(layout, _)| layout).collect();
        self.setup.create_metadata(package, &drives).await?;
        let node = package.node;
        tracing::warn!(%node, "rejoined the cluster under a new node id; rebuilding metadata from peers");
        *admitted = None;
        Ok(())
    }

    async fn ask_to_rejoin(&self, present: &[Layout]) -> Result<Package> {
        let named = &self.setup.args.meta_dir;
        let is_unmounted = !named.is_empty() && !named.iter().all(|dir| dir.is_dir());
        if is_unmounted && !self.setup.choices.allow_folders {
            bail!(
                "a --meta-dir does not exist\n  fix: mount or create it, or remove it from the command line"
            );
        }
        let others = self.links.probe_peers(self.nodes).await;
        let mut members = others.iter().filter_map(|(_, offer)| {
            let offer = offer.as_ref().ok()?;
            match offer.status {
                JoinStatus::Member { cluster, .. } => Some((cluster, offer)),
                _ => None,
            }
        });
        let (cluster, wish) = self.wish(present).await?;
        let mut failure = "no other node of this store is running".to_owned();
        while let Some((_, member)) = members.find(|(theirs, _)| *theirs == cluster) {
            member.check_version()?;
            let address = &member.cluster_address;
            let requested = self.links.ask(address, REJOIN, encode(&wish), JOIN_TIMEOUT);
            match requested.await.map(|frame| serde_json::from_slice(&frame.head)) {
                Ok(Ok(Welcome::Taken(package))) => return Ok(*package),
                Ok(Ok(Welcome::Refused(why))) => bail!("{why}"),
                Ok(Err(error)) => failure = error.to_string(),
                Err(error) => failure = error,
            }
        }
        bail!(
            "{failure}\n  fix: mount all of this node's drives, and start the other nodes; {LAST_RESORT}"
        )
    }

    /// The store that these drives belong to, and the request that names them.
    async fn wish(&self, present: &[Layout]) -> Result<(ClusterId, Wish)> {
        let read = present.iter().map(|layout| async move {
            let read = tokio::time::timeout(IDENTIFY_LIMIT, self.setup.opener.identify(layout));
            let identity = read.await.context("timed out").and_then(|read| read);
            (layout, identity)
        });
        let mut found = Vec::new();
        let mut failures = String::new();
        for (layout, identity) in join_all(read).await {
            match identity {
                Ok(identity) => found.push((layout, identity)),
                Err(error) => failures += &format!("\n  {}: {error:#}", layout.mount.display()),
            }
        }
        let Some(cluster) = found.first().map(|(_, identity)| identity.cluster) else {
            bail!("no drive can be read:{failures}");
        };
        if found.iter().any(|(_, other)| other.cluster != cluster) {
            bail!("the drives belong to different stores\n  fix: return each to its machine");
        }
        let drives = found.iter().map(|(layout, identity)| PackageDrive {
            path: layout.mount.clone(),
            id: identity.drive,
        });
        let wish = Wish { offer: self.offer(JoinStatus::Blank, &[])?, drives: drives.collect() };
        Ok((cluster, wish))
    }
}

impl Admission {
    /// Gives the drives of a node that has lost its metadata to a new node id. The inner error says why not.
    pub(super) async fn readmit(
        &self,
        wish: &Wish,
    ) -> Result<Result<(NodeId, Vec<PackageDrive>), String>, MetadataError> {
        let view = self.metadata.control(Freshness::Linearizable).await?;
        let Some(map) = view.map()? else {
            return Ok(Err("the store is not bootstrapped".to_owned()));
        };
        let known = wish.drives.iter().filter_map(|drive| {
            let row = map.drives.get(&drive.id).filter(|row| !row.is_gone())?;
            Some((drive, row))
        });
        let known: Vec<(&PackageDrive, &Drive)> = known.collect();
        let Some(former) = known.first().and_then(|(_, row)| map.nodes.get(&row.node)) else {
            return Ok(Err(
                "all of these drives were replaced or removed\n  fix: empty them to join as a new node".to_owned(),
            ));
        };
        if let Some((drive, row)) = known.iter().find(|(_, row)| row.node != former.id) {
            let path = drive.path.display();
            let other = row.node;
            let first = former.id;
            return Ok(Err(format!(
                "{path} belongs to node {other}, and another drive to node {first}\n  fix: return each to its machine"
            )));
        }
        if let Some(groups) = groups_that_need(&*self.metadata, &map, former.id).await {
            return Ok(Err(format!(
                "{groups}\n  fix: mount this node's drives, or start the other nodes; {LAST_RESORT}"
            )));
        }
        let drives = known.iter().map(|(drive, _)| DriveRow {
            drive_id: Bytes::copy_from_slice(drive.id.0.as_bytes()),
            label: drive.path.display().to_string(),
            ..DriveRow::default()
        });
        let rejoin = command::Kind::RejoinNode(RejoinNode {
            former_node_id: former.id.0,
            based_on: basis_revision(former.revision),
            node: Some(NodeRow {
                cluster_address: wish.offer.cluster_address.clone(),
                api_address: wish.offer.api_address.clone(),
                feature_level: wish.offer.feature_level,
                ..NodeRow::default()
            }),
            drives: drives.collect(),
        });
        Ok(match self.metadata.propose_control(rejoin).await? {
            outcome::Kind::NodeAdded(added) => {
                let drives = known.into_iter().map(|(drive, _)| drive.clone());
                Ok((NodeId(added.node_id), drives.collect()))
            }
            outcome::Kind::Refused(why) => Err(why.detail),
            other => Err(format!("unexpected response from the control plane: {other:?}")),
        })
    }
}

/// Names the index groups that have no quorum without `node`, if there are any. Its metadata may be their only way back,
/// so it must not be deleted unless an operator has declared the node lost.
pub(crate) async fn groups_that_need(
    metadata: &dyn MetadataClient,
    map: &ClusterMap,
    node: NodeId,
) -> Option<String> {
    if map.nodes.get(&node).is_none_or(|node| node.lost) {
        return None;
    }
    let groups = map.index_groups.values();
    let groups = groups.filter(|g| g.voters.contains(&node) || g.former_voters.contains(&node));
    // Queries are linearizable, so a response proves a quorum.
    let requested = groups.map(|group| async move {
        let status = metadata.query_index(group.id, query::Kind::GroupStatus(GroupStatus {}));
        status.await.is_err().then(|| group.id.to_string())
    });
    let silent: Vec<String> = join_all(requested).await.into_iter().flatten().collect();
    let names = silent.join(", ");
    (!silent.is_empty()).then(|| format!("index groups {names} have no quorum without node {node}"))
}
