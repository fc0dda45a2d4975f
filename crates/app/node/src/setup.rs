//! Opens the store that a server serves, and makes a new one.
//!
//! A new store is made in two steps: [`Setup::prepare`] writes everything that each node needs, and the
//! end of the bootstrap (see [`super::bootstrap`]) makes it count. After that it is opened like any other.

use crate::args::ServerArgs;
use crate::bootstrap::Bootstrap;
use crate::bootstrapped::BootstrapRecord;
use crate::budgets::Budgets;
use crate::cluster::{Keyring, Links, Member, Others, Package, RollbackCheck};
use crate::drive_set::DriveSet;
use crate::layout::{Layout, belongs_to_mount, on_drives};
use crate::meta::{MetaStore, MetadataLost};
use crate::new_store::{self, NewNode};
use crate::sealing::{SealingKeys, read_sealing_key, write_sealing_key};
use crate::start::Choices;
use crate::store::Opener;
use anyhow::{Context, Result, bail};
use bytes::Bytes;
use lakeport_cluster::{
    ClusterNode, NoPeers, NodeIdentity, PeerService, PeerTransport, RpcTransport, StartRecord,
    Stored,
};
use lakeport_diagnostics::{Advice, Warning};
use lakeport_env::{Clock, Randomness, has_hung_drive};
use lakeport_gateway::{RootCredentials, access_key_purpose};
use lakeport_jobs::Runner;
use lakeport_kv::MirroredKv;
use lakeport_metadata::control::{ControlView, OLDEST_FEATURE_LEVEL};
use lakeport_metadata::{Freshness, MetadataError};
use lakeport_placement::default_geometry;
use lakeport_proto::control::Initialize;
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

/// Vote guards on a node of a cluster. Each costs a flush per commit, and a node runs on without any.
const CLUSTER_GUARDS: usize = 2;

/// A store with its keys, opened but not served.
pub(crate) struct Store {
    pub(crate) node: Arc<ClusterNode>,
    pub(crate) kv: Arc<MirroredKv>,
    pub(crate) drives: Arc<DriveSet>,
    pub(crate) sealing_key: SealingKeys,
    pub(crate) cluster: ClusterId,
    /// Whether this process formatted the node's drives.
    pub(crate) is_new: bool,
}

/// What opening and bootstrap need.
pub(crate) struct Setup<'a> {
    pub(crate) args: &'a ServerArgs,
    pub(crate) budgets: Budgets,
    pub(crate) choices: &'a Choices,
    pub(crate) opener: &'a Opener,
    pub(crate) clock: &'a Arc<dyn Clock>,
    pub(crate) random: &'a Arc<dyn Randomness>,
    pub(crate) runner: &'a Runner,
    /// The other nodes, and what they are reached by.
    pub(crate) cluster: Option<(&'a Others, &'a Arc<Links>)>,
}

impl Setup<'_> {
    fn cluster_settings(
        &self,
        guard_dirs: Vec<PathBuf>,
        endpoint: &str,
    ) -> lakeport_cluster::Settings {
        let mut settings = lakeport_cluster::Settings::new(|report| {
            tracing::error!(?report, "fatal error; exiting");
            super::leave::leave(if report.taken_out {
                super::leave::TAKEN_OUT
            } else {
                super::leave::BROKEN
            });
        });
        settings.kept_log.entries = self.args.raft_log_entries;
        settings.kept_log.entries_min = self.args.raft_log_entries / 10;
        settings.renew_interval /= self.args.timer_speedup;
        settings.accept_log_loss = self.args.accept_log_loss;
        settings.api_address = endpoint.to_owned();
        settings.hold_feature_level = self.args.hold_feature_level;
        if let Some((_, links)) = self.cluster {
            settings.cluster_address.clone_from(&links.address);
            settings.start_timeout = CLUSTER_START_TIMEOUT;
            settings.runtime = Some(links.quick.clone());
        }
        settings.runner = self.runner.clone();
        settings.guard_dirs = guard_dirs;
        settings
    }

    /// Where the metadata store is, given the drives that are present.
    pub(crate) fn meta_store<'a>(&'a self, present: &'a [Layout]) -> MetaStore<'a> {
        MetaStore { opener: self.opener, named: &self.args.meta_dir, present }
    }

    /// Vote guards: on a single node one more than drives may fail.
    fn n_guards(&self, n_drives: usize) -> Result<usize> {
        if self.cluster.is_some() {
            return Ok(CLUSTER_GUARDS.min(n_drives));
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

    /// Clears the way for a bootstrap over empty drives, or over those of one that was broken off.
    pub(crate) fn clear_for_bootstrap(
        &self,
        layouts: &[Layout],
        begun: Option<&Bootstrap>,
        bootstrapped: Option<&BootstrapRecord>,
    ) -> Result<()> {
        if let Some(bootstrapped) = bootstrapped.filter(|_| self.args.initialize_new) {
            let mounts: Vec<PathBuf> = layouts.iter().map(|l| l.mount.clone()).collect();
            bootstrapped.forget(&mounts).context("clearing the record of the previous store")?;
        }
        match begun {
            Some(begun) => {
                tracing::warn!(cluster = %begun.cluster, "bootstrap was interrupted; restarting it");
                Ok(())
            }
            None => self.check_meta_dirs_are_blank(),
        }
    }

    /// Bootstraps a store of this node alone.
    ///
    /// # Durability
    /// On `Ok` it exists. A crash before leaves drives that the next start bootstraps again.
    pub(crate) async fn initialize_alone(&self, layouts: &[Layout]) -> Result<()> {
        tracing::info!(n_drives = layouts.len(), "bootstrapping a new store");
        let cluster = ClusterId(Uuid::from_bytes(self.random.uuid_bytes()));
        let node = NewNode {
            drives: new_store::offers(layouts)?,
            is_witness: self.args.zones.witness,
            ..NewNode::default()
        };
        let n_groups = self.args.index_groups;
        let makes_root = self.choices.makes_root;
        let new = new_store::plan(&[node], n_groups, makes_root, cluster, self.random)?;
        self.prepare(&new.package(0), layouts).await?;
        new.show_root();
        Bootstrap::end(layouts)?;
        tracing::info!(%cluster, promise = new.promise(&self.args.meta_dir), "store created");
        Ok(())
    }

    /// Makes the drives and the metadata store of a node of a new store. What an earlier attempt left
    /// is cleared away first. None of it counts before [`Bootstrap::end`].
    pub(crate) async fn prepare(&self, package: &Package, layouts: &[Layout]) -> Result<()> {
        let mounts: Vec<PathBuf> = layouts.iter().map(|l| l.mount.clone()).collect();
        let mut begun = Bootstrap::new(package.cluster, &mounts, &self.args.meta_dir)?;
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
        self.create_metadata(package, layouts).await
    }

    /// Creates the metadata store of the node that a package names, in the place of any earlier one, and closes it.
    pub(crate) async fn create_metadata(
        &self,
        package: &Package,
        layouts: &[Layout],
    ) -> Result<()> {
        let command = Bytes::from(hex::decode(&package.command).context("command")?);
        let command = Initialize::decode(command).context("command")?;
        let kv = self.meta_store(layouts).create(new_store::first_copies(&command))?;
        let cluster = package.cluster;
        let node = package.node;
        if package.joins {
            ClusterNode::join(NodeIdentity { cluster, node }, &command, &*kv)?
        } else {
            let bootstrap = lakeport_cluster::Bootstrap { node, command };
            ClusterNode::prepare(bootstrap, &*kv, &**self.clock)?;
        }
        drop(kv);
        // A database on a drive that was given up never closes.
        if !metadata_is_closed().await && !has_hung_drive() {
            bail!("the new metadata store did not close in time: a drive may be hanging");
        }
        Ok(())
    }

    /// Fails with [`MetadataLost`] if these drives have no current copy, or only one whose creation
    /// was interrupted or that was rolled back.
    pub(crate) async fn open_metadata(&self, present: &[Layout]) -> Result<Arc<MirroredKv>> {
        let opened = self.meta_store(present).open().and_then(|kv| {
            let unfinished = || MetadataLost("its creation was interrupted".to_owned());
            Stored::read(kv.as_ref())?.ok_or_else(unfinished)?;
            if StartRecord::read(kv.as_ref())? == StartRecord::RolledBack {
                let why = "its drives were reset to an earlier state (E-META-002)";
                bail!(MetadataLost(why.to_owned()));
            }
            Ok(kv)
        });
        if opened.is_err() {
            metadata_is_closed().await;
        }
        opened
    }

    /// A bootstrap clears these when it is begun again, so there must be nothing in them before.
    fn check_meta_dirs_are_blank(&self) -> Result<()> {
        for dir in &self.args.meta_dir {
            let mut entries = match std::fs::read_dir(dir) {
                Err(e) if e.kind() == std::io::ErrorKind::NotFound => continue,
                entries => entries.with_context(|| dir.display().to_string())?,
            };
            let is_blank = entries.all(|entry| {
                entry.is_ok_and(|entry| entry.file_name().to_str().is_some_and(belongs_to_mount))
            });
            if !is_blank {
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
        Member { cluster, node, sealer: Arc::clone(key.sealer()), clock: Arc::clone(self.clock) }
    }

    fn drive_set(&self, cluster: ClusterId, layouts: &[Layout]) -> Arc<DriveSet> {
        let set = DriveSet::new(self.opener.clone(), cluster, layouts.to_vec());
        Arc::new(set)
    }

    /// Opens the store on these drives. `announce` is told whose it is before other nodes are waited for.
    pub(crate) async fn open(
        &self,
        kv: Arc<MirroredKv>,
        present: &[Layout],
        absent: &[Layout],
        bootstrapped: Option<&BootstrapRecord>,
        endpoint: &str,
        announce: impl FnOnce(NodeIdentity) -> Result<()>,
    ) -> Result<Store> {
        let all: Vec<Layout> = present.iter().chain(absent).cloned().collect();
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
        let map = stored.map().ok().flatten();
        if let Some((nodes, links)) = self.cluster
            && map.as_ref().is_some_and(|map| map.cluster.feature_level < OLDEST_FEATURE_LEVEL)
        {
            links.wait_for_full_stop(nodes).await?;
        }
        let drives = self.drive_set(identity.cluster, &all);
        // Before this node takes part: with drives of another store it would do so there.
        tokio::try_join!(drives.open_all(present), self.look_at_others())?;
        let drive_guards = self.meta_store(present).guard_dirs(self.n_guards(all.len())?);
        let guard_dirs =
            [self.meta_store(present).named_guard_dirs(), drive_guards.clone()].concat();
        if let Some((_, links)) = self.cluster {
            let check = RollbackCheck {
                node: identity.node,
                links: Arc::clone(links),
                kv: Arc::clone(&kv),
                drives: Arc::clone(&drives),
            };
            check.before_start(map.as_deref(), &guard_dirs).await?;
        }
        let mut settings = self.cluster_settings(guard_dirs, endpoint);
        if !self.args.meta_dir.is_empty() {
            settings.trailing_guard_dirs = drive_guards;
        }
        let node = ClusterNode::start(settings, self.cluster_deps(&kv)).await?;
        // What a bootstrap that was killed while it ended left; one that ended on one drive ended.
        let opened: Vec<Layout> =
            present.iter().filter(|l| drives.at(l).is_some()).cloned().collect();
        on_drives(&opened, |layout| Bootstrap::end(std::slice::from_ref(layout)));
        let mounts: Vec<PathBuf> = opened.iter().map(|l| l.mount.clone()).collect();
        remember(bootstrapped, &mounts, identity.cluster);
        Ok(Store { is_new: false, node, kv, drives, sealing_key, cluster: identity.cluster })
    }

    /// Looks whose store the other nodes listed are.
    async fn look_at_others(&self) -> Result<()> {
        let Some((nodes, links)) = self.cluster else {
            return Ok(());
        };
        for node in links.look_for_members(nodes).await?.other_root {
            let text = "that node has different root credentials: one of the two will refuse root's requests";
            tracing::warn!(node, "{}", Warning::new(Advice::NodesDiffer, text));
        }
        Ok(())
    }

    /// The root credentials: given, or those made at the bootstrap.
    pub(crate) async fn root(&self, store: &Store) -> Result<RootCredentials> {
        if let Some((access_key, secret_key)) = self.choices.root.clone() {
            return Ok(RootCredentials { access_key, secret_key });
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
        Ok(RootCredentials { access_key: key.id, secret_key: Secret::new(secret) })
    }
}

/// Waits until no database is open: a process can open each only once.
async fn metadata_is_closed() -> bool {
    let open = tokio::task::spawn_blocking(|| lakeport_kv_rocksdb::wait_until_closed(CLOSE_LIMIT));
    matches!(open.await, Ok(0))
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

/// Notes outside the drives that these paths hold a store.
pub(crate) fn remember(
    bootstrapped: Option<&BootstrapRecord>,
    mounts: &[PathBuf],
    cluster: ClusterId,
) {
    if let Some(bootstrapped) = bootstrapped
        && let Err(error) = bootstrapped.remember(mounts, cluster)
    {
        tracing::warn!(%error, "could not record the store's paths in the state directory (LAKEPORT_STATE_DIR)");
    }
}
