//! Opens the store that a server serves, and makes a new one.
//!
//! A new store is made in two steps: [`Setup::prepare`] writes everything that each node needs, and the
//! end of the founding (see [`super::founding`]) makes it count. After that it is opened like any other.

use crate::args::ServerArgs;
use crate::cluster::{Keyring, Links, Member, Others, Package};
use crate::drive_set::DriveSet;
use crate::found::{self, NewNode};
use crate::founded::Founded;
use crate::founding::Founding;
use crate::layout::{Layout, make_dir};
use crate::sealing::{SealingKeys, read_sealing_key, write_sealing_key};
use crate::start::Choices;
use crate::store::Opener;
use anyhow::{Context, Result, bail};
use bytes::Bytes;
use lakeport_cluster::{
    ClusterNode, NoPeers, NodeIdentity, PeerService, PeerTransport, RpcTransport, Stored,
};
use lakeport_env::{Clock, Randomness};
use lakeport_gateway::{RootCredentials, access_key_purpose};
use lakeport_kv::MirroredKv;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::control::FEATURE_LEVEL;
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_placement::default_geometry;
use lakeport_proto::control::Found;
use lakeport_types::{ClusterId, Secret};
use prost::Message;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// How long a node of a cluster waits for the others at its start: until somebody ends it. It says what
/// it waits for.
const CLUSTER_START_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3_600);
/// How long a node may take to get its copy of control state: a few gigabytes at most.
const VIEW_LIMIT: Duration = Duration::from_secs(600);
/// How long a store that was just made may take to close before it is opened.
const CLOSE_LIMIT: Duration = Duration::from_secs(30);

/// A store with its keys, opened but not served.
pub(crate) struct Store {
    pub(crate) node: Arc<ClusterNode>,
    pub(crate) kv: Arc<MirroredKv>,
    pub(crate) drives: Arc<DriveSet>,
    pub(crate) sealing_key: SealingKeys,
    pub(crate) cluster: ClusterId,
}

/// What opening and founding need.
pub(crate) struct Setup<'a> {
    pub(crate) args: &'a ServerArgs,
    pub(crate) choices: &'a Choices,
    pub(crate) opener: &'a Opener,
    pub(crate) clock: &'a Arc<dyn Clock>,
    pub(crate) random: &'a Arc<dyn Randomness>,
    /// The other nodes, and what they are reached by.
    pub(crate) cluster: Option<(&'a Others, &'a Arc<Links>)>,
}

impl Setup<'_> {
    fn cluster_settings(
        &self,
        layouts: &[Layout],
        endpoint: &str,
    ) -> Result<lakeport_cluster::Settings> {
        let mut settings = lakeport_cluster::Settings::new(|report| {
            tracing::error!(?report, "fatal error; exiting");
            super::leave::leave(match report.taken_out {
                true => super::leave::TAKEN_OUT,
                false => super::leave::BROKEN,
            });
        });
        settings.kept_log.entries = self.args.raft_log_entries;
        settings.kept_log.entries_min = self.args.raft_log_entries / 10;
        settings.accept_log_loss = self.args.accept_log_loss;
        settings.door_address = endpoint.to_owned();
        settings.feature_level = FEATURE_LEVEL;
        settings.hold_feature_level = self.args.hold_feature_level;
        if let Some((_, links)) = self.cluster {
            settings.cluster_address.clone_from(&links.address);
            settings.start_timeout = CLUSTER_START_TIMEOUT;
            settings.runtime = Some(links.quick.clone());
        }
        for layout in layouts {
            make_dir(&layout.guard())?;
            settings.guard_dirs.push(layout.guard());
        }
        Ok(settings)
    }

    /// Copies of the metadata: for a node alone one more than drives may die (ADR 8).
    fn n_copies(&self, n_drives: usize) -> Result<usize> {
        if self.cluster.is_some() {
            return Ok(CLUSTER_COPIES.min(n_drives));
        }
        let n = u16::try_from(n_drives).context("too many drives")?;
        let parity = usize::from(default_geometry(&[n])?.geometry.parity);
        Ok((parity + 1).min(n_drives))
    }

    fn cluster_deps(&self, kv: &Arc<MirroredKv>) -> lakeport_cluster::Deps {
        let (transport, service): (Arc<dyn PeerTransport>, PeerService) = match self.cluster {
            Some((_, links)) => {
                let transport = RpcTransport::new(Arc::clone(&links.peers));
                (transport, links.raft.clone())
            }
            None => (Arc::new(NoPeers), PeerService::default()),
        };
        lakeport_cluster::Deps {
            kv: Arc::clone(kv) as Arc<dyn lakeport_kv::Kv>,
            clock: Arc::clone(self.clock),
            transport,
            service,
        }
    }

    /// Clears the way for a founding over empty drives, or over those of one that was broken off.
    pub(crate) fn clear_for_founding(
        &self,
        layouts: &[Layout],
        begun: Option<&Founding>,
        founded: Option<&Founded>,
    ) -> Result<()> {
        if let Some(founded) = founded.filter(|_| self.args.found_new) {
            let mounts: Vec<PathBuf> = layouts.iter().map(|l| l.mount.clone()).collect();
            founded
                .forget(&mounts)
                .context("clearing the record of the previous store")?;
        }
        match begun {
            Some(begun) => {
                tracing::warn!(cluster = %begun.cluster, "bootstrap was interrupted; restarting it");
                Ok(())
            }
            None => self.check_meta_dirs_are_blank(),
        }
    }

    /// Founds a store of this node alone.
    ///
    /// # Durability
    /// On `Ok` it exists. A crash before leaves drives that the next start founds anew.
    pub(crate) async fn found_alone(&self, layouts: &[Layout]) -> Result<()> {
        tracing::info!(n_drives = layouts.len(), "bootstrapping a new store");
        let cluster = ClusterId(Uuid::from_bytes(self.random.uuid_bytes()));
        let node = NewNode {
            drives: found::offers(layouts)?,
            ..NewNode::default()
        };
        let (n_groups, makes_root) = (self.args.index_groups, self.choices.makes_root);
        let new = found::plan(&[node], n_groups, makes_root, cluster, self.random)?;
        self.prepare(&new.package(0), layouts).await?;
        new.show_root();
        Founding::end(layouts)?;
        tracing::info!(%cluster, promise = new.promise(), "store created");
        Ok(())
    }

    /// Makes the drives and the metadata store of a node of a new store. What an earlier attempt left
    /// is cleared away first. None of it counts before [`Founding::end`].
    pub(crate) async fn prepare(&self, package: &Package, layouts: &[Layout]) -> Result<()> {
        let mounts: Vec<PathBuf> = layouts.iter().map(|l| l.mount.clone()).collect();
        let mut begun = Founding::new(package.cluster, &mounts, &self.args.meta_dir)?;
        begun.joins = package.joins;
        begun.begin(layouts, &self.args.meta_dir)?;
        let sealing_key = SealingKeys::decode(&package.sealing_key)?;
        if package.drives.len() != layouts.len() {
            bail!("the bootstrap plan does not match this node's drives");
        }
        for drive in &package.drives {
            let layout = layouts.iter().find(|l| l.mount == drive.path);
            let layout = layout.with_context(|| format!("no drive {}", drive.path.display()))?;
            self.opener
                .format(layout, package.cluster, drive.id)
                .await
                .with_context(|| format!("{} can't be formatted", layout.mount.display()))?;
            write_sealing_key(&layout.node(), &sealing_key)?;
        }
        let holders = &layouts[..self.n_copies(layouts.len())?];
        let dirs = meta_dirs(&self.args.meta_dir, holders);
        for dir in &dirs {
            make_dir(dir)?;
        }
        let command = Bytes::from(hex::decode(&package.command).context("command")?);
        let command = Found::decode(command).context("command")?;
        let witnesses = witness_dirs(layouts, holders)?;
        let (kv, _) = self.opener.metadata(dirs, witnesses, true)?;
        let (cluster, node) = (package.cluster, package.node);
        match package.joins {
            true => ClusterNode::join(NodeIdentity { cluster, node }, &command, &*kv)?,
            false => {
                let founding = lakeport_cluster::Founding { node, command };
                ClusterNode::prepare(founding, &*kv, &**self.clock)?;
            }
        }
        drop(kv);
        // It is opened next, and one process opens a database once.
        let closed =
            tokio::task::spawn_blocking(|| lakeport_kv_rocksdb::wait_until_closed(CLOSE_LIMIT))
                .await;
        if closed? > 0 {
            bail!("the new metadata store did not close in time: a drive may be hanging");
        }
        Ok(())
    }

    /// A founding clears these when it is begun anew, so there must be nothing in them before.
    fn check_meta_dirs_are_blank(&self) -> Result<()> {
        for dir in &self.args.meta_dir {
            let mut entries = match std::fs::read_dir(dir) {
                Err(e) if e.kind() == std::io::ErrorKind::NotFound => continue,
                entries => entries.with_context(|| dir.display().to_string())?,
            };
            if entries.next().is_some() {
                bail!(
                    "{} is not empty\n  fix: pass an empty directory as --meta-dir for a new store",
                    dir.display()
                );
            }
        }
        Ok(())
    }

    /// Who this node is to the others.
    pub(crate) fn member(&self, identity: NodeIdentity, key: &SealingKeys) -> Member {
        let NodeIdentity { cluster, node } = identity;
        Member {
            cluster,
            node,
            sealer: Arc::clone(key.sealer()),
            clock: Arc::clone(self.clock),
        }
    }

    fn drive_set(&self, cluster: ClusterId, layouts: &[Layout]) -> Arc<DriveSet> {
        let set = DriveSet::new(self.opener.clone(), cluster, layouts.to_vec());
        Arc::new(set)
    }

    /// Opens the store on these drives. `announce` is told whose it is before other nodes are waited for.
    pub(crate) async fn open(
        &self,
        present: &[Layout],
        absent: &[Layout],
        founded: Option<&Founded>,
        endpoint: &str,
        announce: impl FnOnce(NodeIdentity) -> Result<()>,
    ) -> Result<Store> {
        let all: Vec<Layout> = present.iter().chain(absent).cloned().collect();
        let n_copies = self.n_copies(all.len())?;
        let kv = open_metadata(self.opener, &self.args.meta_dir, present, absent, n_copies)?;
        let stored = Stored::read(kv.as_ref())?;
        let stored = stored.context("the metadata store belongs to no cluster")?;
        let identity = stored.identity;
        let key_dirs: Vec<PathBuf> = present.iter().map(Layout::node).collect();
        let sealing_key = read_sealing_key(&key_dirs)?;
        if let Some((_, links)) = self.cluster {
            let keyring = Keyring::read(|name| stored.sealed_secret(name))?;
            if keyring.is_empty() {
                bail!(
                    "this store was created by a version without cluster support\n  fix: start it with \
                     paths instead of URLs"
                );
            }
            // Who was removed keeps its certificate, and is out from the first call on.
            if let Ok(Some(map)) = stored.map() {
                links.set_map(map);
            }
            links.be_node(&self.member(identity, &sealing_key), keyring)?;
        }
        announce(identity)?;
        let drives = self.drive_set(identity.cluster, &all);
        // Before this node takes part: with drives of another store it would do so there.
        tokio::try_join!(drives.open_all(present), self.look_at_others())?;
        let settings = self.cluster_settings(&guard_holders(present, n_copies), endpoint)?;
        let node = ClusterNode::start(settings, self.cluster_deps(&kv)).await?;
        // What a founding that was killed while it ended left; one that ended on one drive ended.
        let opened: Vec<Layout> = present
            .iter()
            .filter(|l| drives.at(l).is_some())
            .cloned()
            .collect();
        Founding::end(&opened)?;
        let mounts: Vec<PathBuf> = opened.iter().map(|l| l.mount.clone()).collect();
        remember(founded, &mounts, identity.cluster);
        Ok(Store {
            node,
            kv,
            drives,
            sealing_key,
            cluster: identity.cluster,
        })
    }

    /// Looks whose store the other nodes listed are.
    async fn look_at_others(&self) -> Result<()> {
        let Some((nodes, links)) = self.cluster else {
            return Ok(());
        };
        for node in links.look_for_members(nodes).await?.other_root {
            tracing::warn!(
                node,
                "that node has different root credentials: one of the two will refuse root's requests"
            );
        }
        Ok(())
    }

    /// The root credentials: given, or those made at the founding.
    pub(crate) async fn root(&self, store: &Store) -> Result<RootCredentials> {
        if let Some((access_key, secret_key)) = self.choices.root.clone() {
            return Ok(RootCredentials {
                access_key,
                secret_key,
            });
        }
        let view = first_view(store).await?;
        let key = view.root_key()?.context(
            "no root credentials: this store was created with credentials from the environment, or with the loopback \
             defaults, and stores none\n  \
             fix: set LAKEPORT_ROOT_USER and LAKEPORT_ROOT_PASSWORD",
        )?;
        let sealer = store.sealing_key.sealer();
        let secret = sealer.open(&access_key_purpose(&key.id), &key.sealed_secret)?;
        let secret = String::from_utf8(secret.expose().clone())?;
        Ok(RootCredentials {
            access_key: key.id,
            secret_key: Secret::new(secret),
        })
    }
}

/// Copies of the metadata store: the directories named, or those of `layouts`.
fn meta_dirs(named: &[PathBuf], layouts: &[Layout]) -> Vec<PathBuf> {
    match named {
        [] => layouts.iter().map(Layout::meta).collect(),
        named => named.to_vec(),
    }
}

/// Opens the metadata store of a node that there is already.
fn open_metadata(
    opener: &Opener,
    named: &[PathBuf],
    present: &[Layout],
    absent: &[Layout],
    n_copies: usize,
) -> Result<Arc<MirroredKv>> {
    let holders = holders(present, absent, n_copies)?;
    let witnesses = witness_dirs(present, &holders)?;
    let (kv, report) = opener.metadata(meta_dirs(named, &holders), witnesses, false)?;
    for copy in report.copies.iter().filter(|copy| !copy.state.is_live()) {
        tracing::warn!(place = %copy.place, state = ?copy.state, "copy of the metadata");
    }
    Ok(kv)
}

/// Opens the metadata store of a node of a cluster that is stopped.
pub(crate) fn open_stopped(
    opener: &Opener,
    named: &[PathBuf],
    present: &[Layout],
    absent: &[Layout],
) -> Result<Arc<MirroredKv>> {
    let n_copies = CLUSTER_COPIES.min(present.len() + absent.len());
    open_metadata(opener, named, present, absent, n_copies)
}

/// A view of control state, for a node that starts. Its copy may still be on its way, and the leader may be lost
/// at that moment.
pub(crate) async fn first_view(store: &Store) -> Result<ControlView> {
    let until = tokio::time::Instant::now() + VIEW_LIMIT;
    loop {
        match store.node.client().control(Freshness::Linearizable).await {
            Err(MetadataError::Unavailable { .. }) if tokio::time::Instant::now() < until => {}
            view => return Ok(view?),
        }
    }
}

/// Copies of the metadata in a cluster, where other nodes have it too (ADR 8).
const CLUSTER_COPIES: usize = lakeport_placement::METADATA_COPIES;

/// The drives that hold copies of the metadata. Places of lost copies are among them, so that a
/// drive that comes back, or is replaced, can be filled while we run.
fn holders(present: &[Layout], absent: &[Layout], wanted: usize) -> Result<Vec<Layout>> {
    let (with, without): (Vec<&Layout>, Vec<&Layout>) =
        present.iter().partition(|l| l.meta().exists());
    let missing = wanted.saturating_sub(with.len());
    let lost: Vec<&Layout> = absent.iter().take(missing).collect();
    let more = without.into_iter().take(missing - lost.len());
    let more: Vec<&Layout> = more.collect();
    for layout in &more {
        make_dir(&layout.meta())?;
    }
    Ok(with.into_iter().chain(lost).chain(more).cloned().collect())
}

/// As many guards as copies, on other drives where there are others.
fn guards(layouts: &[Layout], n: usize) -> Vec<Layout> {
    layouts.iter().rev().take(n).cloned().collect()
}

/// The drives that have a guard, and as many more as are lacking.
fn guard_holders(present: &[Layout], wanted: usize) -> Vec<Layout> {
    let (mut with, without): (Vec<Layout>, Vec<Layout>) =
        present.iter().cloned().partition(|l| l.guard().exists());
    let missing = wanted.saturating_sub(with.len());
    with.extend(guards(&without, missing));
    with
}

/// Notes outside the drives that these paths hold a store.
pub(crate) fn remember(founded: Option<&Founded>, mounts: &[PathBuf], cluster: ClusterId) {
    if let Some(founded) = founded
        && let Err(error) = founded.remember(mounts, cluster)
    {
        tracing::warn!(%error, "could not record the store's paths in the state directory (LAKEPORT_STATE_DIR)");
    }
}

/// Witnesses of the metadata copies, on the drives without a copy.
fn witness_dirs(layouts: &[Layout], holders: &[Layout]) -> Result<Vec<PathBuf>> {
    let mut dirs = Vec::new();
    for layout in layouts {
        if holders.iter().all(|holder| holder.mount != layout.mount) {
            make_dir(&layout.witness())?;
            dirs.push(layout.witness());
        }
    }
    Ok(dirs)
}
