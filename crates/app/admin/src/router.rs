//! The router, and the state that handlers share.

use crate::authority::{self, AuthorityRotation};
use crate::backups::{self, BackupService, SealingKeyRotation};
use crate::cluster::{self, DriveSpace, GroupBoard};
use crate::error::AdminError;
use crate::jobs::JobBoard;
use crate::routes::Routes;
use crate::shares::discovery::ShareDiscovery;
use crate::{
    access_keys, audit, drives, heal, identity_providers, info, jobs, nodes, policies, settings,
    shares, signing_key, tokens, users,
};
use async_trait::async_trait;
use axum::Router;
use lakeport_audit::Audit;
use lakeport_gateway::{Gateway, Health};
use lakeport_heal::Healer;
use lakeport_lifecycle::Lifecycle;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ClusterMap, ControlView};
use lakeport_object::Engine;
use lakeport_sharing_pipeline::Pipeline;
use lakeport_table_read::TableReader;
use lakeport_types::{DriveId, NodeId};
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

/// Makes empty drives part of the store: done by whoever opened the drives.
#[async_trait]
pub trait DriveReplacer: Send + Sync + 'static {
    /// Formats the drive at the lost one's place and gives it the lost one's positions. Heal
    /// follows by itself. Fails if the drive is not lost, or its place is not an empty drive.
    async fn replace(&self, lost: DriveId) -> Result<DriveId, AdminError>;

    /// Formats the drive at a path of a node that runs, and adds it to the store. Positions move to
    /// it by themselves. Fails if the node does not answer, or there is no empty drive at the path.
    async fn add(&self, node: NodeId, path: &str) -> Result<DriveId, AdminError>;

    /// Has a running node take over the drive of this store that is at one of its paths, with its
    /// shards. Fails if the node does not respond, there is no such drive, or it is in use.
    async fn attach(&self, node: NodeId, path: &str) -> Result<DriveId, AdminError>;
}

/// Says which nodes vote in the control plane, as far as this one knows: the map has only the voters of
/// index groups.
pub type ControlVoters = Arc<dyn Fn() -> Vec<NodeId> + Send + Sync>;

/// Says whether a node is silent to this one, whatever the map says.
pub type Suspicion = Arc<dyn Fn(NodeId) -> bool + Send + Sync>;

/// Says how full the drives are that answer.
pub type DriveSpaces = Arc<dyn Fn() -> Vec<DriveSpace> + Send + Sync>;

#[derive(Clone)]
pub struct AdminSettings {
    pub gateway: Arc<Gateway>,
    /// Reads tables before they are shared.
    pub tables: Arc<TableReader>,
    /// Finds the tables of shared namespaces and prefixes.
    pub discovery: Arc<ShareDiscovery>,
    /// Reads rows for previews.
    pub sharing: Arc<Pipeline>,
    /// Keeps the reports of table mirrors.
    pub mirrors: Arc<crate::Mirrors>,
    /// Lists buckets in search of tables.
    pub engine: Engine,
    /// `VARIABLE=VALUE` of the environment, by the name of the setting that it overrides.
    pub overrides: BTreeMap<&'static str, String>,
    pub health: Arc<dyn Health>,
    pub healer: Healer,
    /// Reaches the jobs of all nodes; of one that is alone its `healer` does.
    pub jobs: Arc<dyn JobBoard>,
    pub drives: Arc<dyn DriveReplacer>,
    pub drive_space: DriveSpaces,
    /// Measures the drives of all nodes.
    pub space_usage: crate::bucket_usage::MeasureSpace,
    /// Knows who votes.
    pub control_voters: ControlVoters,
    /// Reaches the nodes that lead groups of the metadata.
    pub groups: Arc<dyn GroupBoard>,
    pub builds: nodes::NodeBuilds,
    /// Knows who is silent.
    pub is_suspect: Suspicion,
    /// Exchanges the authority that certifies nodes; none where there is one node.
    pub authority: Option<Arc<dyn AuthorityRotation>>,
    pub audit: Audit,
    pub backups: Arc<dyn BackupService>,
    pub sealing_key: Arc<dyn SealingKeyRotation>,
    pub lifecycle: Arc<Lifecycle>,
    /// Replicas and webhooks.
    pub replication: Arc<lakeport_replication::Replication>,
}

#[derive(Clone)]
pub struct Admin(Arc<AdminSettings>);

impl Deref for Admin {
    type Target = AdminSettings;

    fn deref(&self) -> &AdminSettings {
        &self.0
    }
}

impl Admin {
    pub(crate) async fn control(&self, freshness: Freshness) -> Result<ControlView, AdminError> {
        crate::request::control(&self.gateway, freshness).await
    }

    /// The newest map of a store that is bootstrapped.
    pub(crate) async fn map(&self) -> Result<Arc<ClusterMap>, AdminError> {
        let map = self.control(Freshness::Linearizable).await?.map()?;
        map.ok_or_else(|| AdminError::unavailable("the cluster has not been bootstrapped yet"))
    }
}

pub fn router(settings: AdminSettings) -> Router {
    let routes = Routes::new(Arc::clone(&settings.gateway))
        .with(access_keys::routes)
        .with(crate::apply::routes)
        .with(audit::routes)
        .with(authority::routes)
        .with(backups::routes)
        .with(crate::clock::routes)
        .with(cluster::routes)
        .with(crate::doctor::routes)
        .with(drives::routes)
        .with(identity_providers::routes)
        .with(info::routes)
        .with(jobs::routes)
        .with(crate::mirrors::routes)
        .with(nodes::routes)
        .with(policies::routes)
        .with(crate::recipients::routes)
        .with(settings::routes)
        .with(crate::share_maintenance::routes)
        .with(shares::routes)
        .with(signing_key::routes)
        .with(crate::table_access::routes)
        .with(crate::tables::routes)
        .with(crate::ldap::routes)
        .with(crate::links::routes)
        .with(tokens::routes)
        .with(heal::routes)
        .with(crate::buckets::routes)
        .with(crate::ranges::routes)
        .with(crate::replication::routes)
        .with(crate::recovery_window::routes)
        .with(crate::restore::routes)
        .with(crate::dropped_tables::routes)
        .with(crate::skipped_events::routes)
        .with(crate::explain::routes)
        .with(crate::kms::routes)
        .with(crate::user_groups::routes)
        .with(users::routes);
    let admin = Admin(Arc::new(settings));
    let activation = crate::recipients::activation::routes(Arc::clone(&admin.gateway));
    let minio = crate::minio::router(admin.clone());
    let portal = crate::recipients::portal::routes(admin.clone());
    routes.finish(admin).merge(portal).merge(activation).merge(minio)
}
