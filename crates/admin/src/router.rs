//! The routes, each with its action.

use crate::authority::{self, AuthorityRotation};
use crate::cluster::{self, DriveSpace, GroupBoard, Named, Way};
use crate::error::{AdminError, auth_error};
use crate::jobs::JobBoard;
use crate::{
    access_keys, drives, identity_providers, info, jobs, nodes, openapi, policies, settings,
    shares, signing_key, tokens, upkeep, users,
};
use async_trait::async_trait;
use axum::Router;
use axum::routing::MethodFilter as M;
use lakeport_gateway::{Gateway, Health, Proof, Routes};
use lakeport_heal::Upkeep;
use lakeport_iam::Action as A;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ClusterMap, ControlView};
use lakeport_tables::TableReader;
use lakeport_types::{DriveId, ErrorClass, NodeId};
use std::sync::Arc;

/// Where the API is.
const BASE: &str = "/_lakeport/admin/v1";

/// Makes empty drives part of the store: done by whoever opened the drives.
#[async_trait]
pub trait DriveReplacer: Send + Sync + 'static {
    /// Formats the drive at the lost one's place and gives it the lost one's positions. Heal
    /// follows by itself.
    ///
    /// # Errors
    /// When the drive is not lost, or its place is not an empty drive.
    async fn replace(&self, lost: DriveId) -> Result<DriveId, AdminError>;

    /// Formats the drive at a path of a node that runs, and adds it to the store. Positions move to it
    /// by themselves.
    ///
    /// # Errors
    /// When the node does not answer, or there is no empty drive at the path.
    async fn add(&self, node: NodeId, path: &str) -> Result<DriveId, AdminError>;
}

/// Says which nodes vote in the control plane, as far as this one knows: the map has only the voters of
/// index groups.
pub type ControlVoters = Arc<dyn Fn() -> Vec<NodeId> + Send + Sync>;

/// Says whether a node is silent to this one, whatever the map says.
pub type Suspicion = Arc<dyn Fn(NodeId) -> bool + Send + Sync>;

/// Says how full the drives are that answer.
pub type DriveSpaces = Arc<dyn Fn() -> Vec<DriveSpace> + Send + Sync>;

/// What the API stands on.
#[derive(Clone)]
pub struct AdminSettings {
    /// Identity, control state.
    pub gateway: Arc<Gateway>,
    /// Reads tables before they are shared.
    pub tables: Arc<TableReader>,
    /// What health routes say.
    pub health: Arc<dyn Health>,
    /// Looks after the drives.
    pub upkeep: Upkeep,
    /// Reaches the jobs of all nodes; of one that is alone its `upkeep` does.
    pub jobs: Arc<dyn JobBoard>,
    /// Replaces and adds drives.
    pub drives: Arc<dyn DriveReplacer>,
    /// Knows how full they are.
    pub drive_space: DriveSpaces,
    /// Knows who votes.
    pub control_voters: ControlVoters,
    /// Reaches the nodes that lead groups of the metadata.
    pub groups: Arc<dyn GroupBoard>,
    /// Knows who is silent.
    pub is_suspect: Suspicion,
    /// Exchanges the authority that certifies nodes; none where there is one node.
    pub authority: Option<Arc<dyn AuthorityRotation>>,
}

/// State of the handlers.
#[derive(Clone)]
pub struct Admin {
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) tables: Arc<TableReader>,
    pub(crate) health: Arc<dyn Health>,
    pub(crate) upkeep: Upkeep,
    pub(crate) jobs: Arc<dyn JobBoard>,
    pub(crate) drives: Arc<dyn DriveReplacer>,
    pub(crate) drive_space: DriveSpaces,
    pub(crate) control_voters: ControlVoters,
    pub(crate) groups: Arc<dyn GroupBoard>,
    pub(crate) is_suspect: Suspicion,
    pub(crate) authority: Option<Arc<dyn AuthorityRotation>>,
}

impl Admin {
    pub(crate) async fn control(&self, freshness: Freshness) -> Result<ControlView, AdminError> {
        Ok(self.gateway.metadata().control(freshness).await?)
    }

    /// The newest map of a store that is founded.
    pub(crate) async fn map(&self) -> Result<Arc<ClusterMap>, AdminError> {
        let map = self.control(Freshness::Linearizable).await?.map()?;
        map.ok_or_else(|| {
            let message = "the cluster has not been bootstrapped yet";
            AdminError::new(ErrorClass::Unavailable, "Unavailable", message)
        })
    }
}

fn at(tail: &str) -> String {
    format!("{BASE}{tail}")
}

/// All routes of the API.
pub fn router(settings: AdminSettings) -> Router {
    let routes = Routes::new(Arc::clone(&settings.gateway), Proof::Signed, auth_error)
        .on(M::GET, &at("/openapi.json"), A::ServerInfo, openapi::get)
        .on(M::GET, &at("/info"), A::ServerInfo, info::get)
        .on(M::GET, &at("/nodes"), A::ServerInfo, nodes::list)
        .on(M::GET, &at("/config"), A::ConfigGet, settings::list)
        .on(M::PUT, &at("/config/{key}"), A::ConfigUpdate, settings::put)
        .on(
            M::POST,
            &at("/signing-key"),
            A::ConfigUpdate,
            signing_key::rotate,
        )
        .on(M::POST, &at("/heal"), A::Heal, upkeep::heal)
        .on(M::POST, &at("/census"), A::Heal, upkeep::census)
        .on(M::GET, &at("/jobs"), A::Heal, jobs::list)
        .on(M::GET, &at("/jobs/{id}"), A::Heal, jobs::get)
        .on(M::POST, &at("/jobs/{id}/stop"), A::Heal, jobs::stop)
        .on(
            M::POST,
            &at("/drives/{id}/replace"),
            A::DriveAdmin,
            upkeep::replace_drive,
        );
    let admin = Admin {
        gateway: settings.gateway,
        tables: settings.tables,
        health: settings.health,
        upkeep: settings.upkeep,
        jobs: settings.jobs,
        drives: settings.drives,
        drive_space: settings.drive_space,
        control_voters: settings.control_voters,
        groups: settings.groups,
        is_suspect: settings.is_suspect,
        authority: settings.authority,
    };
    let routes = with_providers(with_identities(with_shares(routes)));
    with_members(with_groups(routes)).with_state(admin)
}

/// Groups of the metadata.
fn with_groups(routes: Routes<Admin>) -> Routes<Admin> {
    let (look, act) = (A::ServerInfo, A::DriveAdmin);
    routes
        .on(M::GET, &at("/cluster/groups"), look, cluster::list_groups)
        .on(
            M::POST,
            &at("/cluster/groups/{group}/leader"),
            act,
            cluster::lead_group,
        )
        .on(
            M::POST,
            &at("/cluster/groups/{group}/votes"),
            act,
            cluster::move_vote,
        )
}

/// Nodes and drives that come and go, and what is laid out over them.
fn with_members(routes: Routes<Admin>) -> Routes<Admin> {
    use cluster::{keep, leave, preview_leaving};
    let (look, act) = (A::ServerInfo, A::DriveAdmin);
    routes
        .on(M::GET, &at("/cluster"), look, cluster::get)
        .on(
            M::GET,
            &at("/cluster/expansion"),
            look,
            cluster::preview_expansion,
        )
        .on(M::POST, &at("/cluster/expansion"), act, cluster::expand)
        .on(M::POST, &at("/cluster/authority"), act, authority::rotate)
        .on(M::GET, &at("/nodes/{id}"), look, nodes::get)
        .on(
            M::GET,
            &at("/nodes/{id}/drain"),
            look,
            preview_leaving(Named::Node, Way::Drain),
        )
        .on(
            M::POST,
            &at("/nodes/{id}/drain"),
            act,
            leave(Named::Node, Way::Drain),
        )
        .on(
            M::GET,
            &at("/nodes/{id}/lost"),
            look,
            preview_leaving(Named::Node, Way::Lost),
        )
        .on(
            M::POST,
            &at("/nodes/{id}/lost"),
            act,
            leave(Named::Node, Way::Lost),
        )
        .on(M::POST, &at("/nodes/{id}/keep"), act, keep(Named::Node))
        .on(M::POST, &at("/nodes/{id}/drives"), act, drives::add)
        .on(M::GET, &at("/drives/{id}"), look, drives::get)
        .on(
            M::GET,
            &at("/drives/{id}/drain"),
            look,
            preview_leaving(Named::Drive, Way::Drain),
        )
        .on(
            M::POST,
            &at("/drives/{id}/drain"),
            act,
            leave(Named::Drive, Way::Drain),
        )
        .on(
            M::GET,
            &at("/drives/{id}/lost"),
            look,
            preview_leaving(Named::Drive, Way::Lost),
        )
        .on(
            M::POST,
            &at("/drives/{id}/lost"),
            act,
            leave(Named::Drive, Way::Lost),
        )
        .on(M::POST, &at("/drives/{id}/keep"), act, keep(Named::Drive))
        .on(M::DELETE, &at("/drives/{id}"), act, drives::remove)
}

/// Shares and their tokens.
fn with_shares(routes: Routes<Admin>) -> Routes<Admin> {
    routes
        .on(
            M::POST,
            &at("/shares"),
            A::DeltaSharingCreateShare,
            shares::create,
        )
        .on(
            M::GET,
            &at("/shares"),
            A::DeltaSharingListShares,
            shares::list,
        )
        .on(
            M::GET,
            &at("/shares/{share}"),
            A::DeltaSharingGetShare,
            shares::get,
        )
        .on(
            M::PATCH,
            &at("/shares/{share}"),
            A::DeltaSharingUpdateShare,
            shares::update,
        )
        .on(
            M::DELETE,
            &at("/shares/{share}"),
            A::DeltaSharingDeleteShare,
            shares::remove,
        )
        .on(
            M::POST,
            &at("/shares/{share}/tokens"),
            A::DeltaSharingCreateToken,
            tokens::create,
        )
        .on(
            M::GET,
            &at("/shares/{share}/tokens"),
            A::DeltaSharingListTokens,
            tokens::list,
        )
        .on(
            M::DELETE,
            &at("/tokens/{id}"),
            A::DeltaSharingDeleteToken,
            tokens::remove,
        )
}

/// Users, their keys and policies.
fn with_identities(routes: Routes<Admin>) -> Routes<Admin> {
    routes
        .on(M::GET, &at("/users"), A::ListUsers, users::list)
        .on(M::GET, &at("/users/{name}"), A::GetUser, users::get)
        .on(M::PUT, &at("/users/{name}"), A::CreateUser, users::put)
        .on(
            M::DELETE,
            &at("/users/{name}"),
            A::DeleteUser,
            users::remove,
        )
        .on(
            M::POST,
            &at("/users/{name}/keys"),
            A::CreateAccessKey,
            access_keys::create,
        )
        .on(
            M::PUT,
            &at("/keys/{id}/status"),
            A::UpdateAccessKey,
            access_keys::set_status,
        )
        .on(
            M::DELETE,
            &at("/keys/{id}"),
            A::RemoveAccessKey,
            access_keys::remove,
        )
        .on(M::GET, &at("/policies"), A::ListPolicies, policies::list)
        .on(M::GET, &at("/policies/{name}"), A::GetPolicy, policies::get)
        .on(
            M::PUT,
            &at("/policies/{name}"),
            A::CreatePolicy,
            policies::put,
        )
        .on(
            M::DELETE,
            &at("/policies/{name}"),
            A::DeletePolicy,
            policies::remove,
        )
}

/// Identity providers. They are settings, and whoever adds one needs a right besides.
fn with_providers(routes: Routes<Admin>) -> Routes<Admin> {
    use identity_providers as providers;
    routes
        .on(
            M::GET,
            &at("/identity-providers"),
            A::ConfigGet,
            providers::list,
        )
        .on(
            M::GET,
            &at("/identity-providers/{name}"),
            A::ConfigGet,
            providers::get,
        )
        .on(
            M::PUT,
            &at("/identity-providers/{name}"),
            A::ConfigUpdate,
            providers::put,
        )
        .on(
            M::DELETE,
            &at("/identity-providers/{name}"),
            A::ConfigUpdate,
            providers::remove,
        )
}
