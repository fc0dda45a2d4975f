//! Lists the Raft groups of the metadata, transfers their leadership and moves their voters.
//!
//! While `rebalance` is on, the voters and leaders of index groups are spread over the nodes
//! automatically. A leadership transfer is then undone after a while, and moving a voter of an
//! index group manually is refused.

use super::decommission::find_node;
use super::group_status::GroupStatuses;
use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::{Path, State};
use http::StatusCode;
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, Resource};
use lakeport_metadata::control::{ClusterMap, IndexGroup, basis_revision};
use lakeport_metadata::{Freshness, Plane};
use lakeport_proto::control::{SetIndexGroupVoters, command};
use lakeport_types::{ErrorClass, IndexGroupId, NodeId};
use std::sync::Arc;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::LIST_METADATA_GROUPS, list)
        .on(&api::TRANSFER_LEADERSHIP, transfer_leadership)
        .on(&api::MOVE_VOTER, move_voter)
}

async fn list(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<api::MetadataGroups>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let map = admin.map().await?;
    let voters = (admin.control_voters)();
    let statuses = GroupStatuses::ask(&*admin.groups, &map, &voters).await;
    let mut groups = vec![describe(Plane::Control, &voters, &[], &statuses)];
    groups.extend(map.index_groups.values().map(|group| {
        let now = &group.voters;
        let before = &group.former_voters;
        describe(Plane::Index(group.id), now, before, &statuses)
    }));
    Ok(Json(api::MetadataGroups { groups }))
}

fn describe(
    group: Plane,
    voters: &[NodeId],
    former: &[NodeId],
    statuses: &GroupStatuses,
) -> api::MetadataGroup {
    let status = statuses.get(group);
    let numbers = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect::<Vec<u64>>();
    api::MetadataGroup {
        group: group.to_string(),
        leader: status.map(|status| status.leader),
        voters: numbers(voters),
        behind: status.map_or_else(Vec::new, |status| status.behind.clone()),
        former_voters: numbers(former),
    }
}

async fn transfer_leadership(
    State(admin): State<Admin>,
    caller: Caller,
    Path(group): Path<String>,
    body: Body<api::LeaderOrder>,
) -> Result<Json<api::LeaderChosen>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let api::LeaderOrder { node } = body.parse()?;
    let state = GroupState::find(&admin, &group).await?;
    let node = state.eligible_node(node)?;
    if state.map.is_witness(node) {
        let message = format!("node {node} is a witness, which only votes");
        return Err(refused("NotAble", message).with_remedy("choose a voter with data drives"));
    }
    let group = state.group;
    let voters = match state.row() {
        Some(row) => row.voters.clone(),
        None => (admin.control_voters)(),
    };
    if !voters.contains(&node) {
        let message = format!("node {node} is not a voter of {group}");
        let remedy =
            "make it a voter first: `lakeport admin cluster move-vote ALIAS GROUP FROM TO`";
        return Err(refused("NoVote", message).with_remedy(remedy));
    }
    // Refuse before the voter list is changed.
    if state.behind.contains(&node.0) {
        let message = format!("node {node} is still behind in {group}");
        return Err(refused("NotTaken", message).with_remedy("try again when it has caught up"));
    }
    // The first voter of an index group is its preferred leader.
    let is_first = voters.first() == Some(&node) || group == Plane::Control;
    let mut is_reordered = false;
    if let (false, false, Some(row)) = (is_first, state.is_rebalanced, state.row()) {
        let others = voters.iter().copied().filter(|voter| *voter != node);
        let voters = std::iter::once(node).chain(others).collect();
        state.set_voters(&admin, row, voters).await?;
        is_reordered = true;
    }
    let transferred = match admin.groups.hand_on(state.leader, group, node).await {
        // The node is the preferred leader already and will take over. A refusal would wrongly tell
        // the client that nothing has changed, so the outcome is reported as unknown.
        Ok(Some(why)) if is_reordered => Err(why),
        transferred => transferred,
    };
    // The old leader may have seen the new voter list first and transferred leadership itself.
    if transferred != Ok(None) && !state.is_led_by(node, &admin).await {
        reply_to_result(transferred, "NotTaken")?;
    }
    let lasts = is_first || is_reordered;
    let done = api::LeaderChosen { group: group.to_string(), leader: node.0, lasts };
    Ok(Json(done))
}

/// Replaces one voter of a group with another node, which gets a replica of the group.
async fn move_voter(
    State(admin): State<Admin>,
    caller: Caller,
    Path(group): Path<String>,
    body: Body<api::VoteOrder>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let api::VoteOrder { from, to } = body.parse()?;
    let state = GroupState::find(&admin, &group).await?;
    let from = NodeId(from);
    let to = state.eligible_node(to)?;
    let Some(row) = state.row() else {
        let exchanged = admin.groups.exchange_vote(state.leader, from, to).await;
        reply_to_result(exchanged, "NotMoved")?;
        return Ok(StatusCode::NO_CONTENT);
    };
    if state.is_rebalanced {
        let message = "voters of index groups are rebalanced automatically".to_owned();
        let remedy = "run `lakeport admin config set ALIAS rebalance off` first";
        return Err(refused("Rebalanced", message).with_remedy(remedy));
    }
    if !row.voters.contains(&from) || row.voters.contains(&to) {
        let message = format!("FROM must be a voter of {}, and TO must not be", state.group);
        let remedy = "`lakeport admin cluster groups ALIAS` lists the voters";
        return Err(refused("NoVote", message).with_remedy(remedy));
    }
    // The new voter goes last, because it has to catch up before it can lead.
    let staying = row.voters.iter().copied().filter(|voter| *voter != from);
    let voters = staying.chain([to]).collect();
    state.set_voters(&admin, row, voters).await?;
    Ok(StatusCode::ACCEPTED)
}

fn refused(code: &str, message: String) -> AdminError {
    AdminError::new(ErrorClass::PreconditionFailed, code, message)
}

/// Converts a leader's reply to a result. A leader that did not reply may still have acted.
fn reply_to_result(answer: Result<Option<String>, String>, code: &str) -> Result<(), AdminError> {
    match answer {
        Ok(None) => Ok(()),
        Ok(Some(why)) => Err(refused(code, why)),
        Err(why) => {
            let unknown = AdminError::new(ErrorClass::OutcomeUnknown, "OutcomeUnknown", why);
            Err(unknown
                .with_remedy("`lakeport admin cluster groups ALIAS` shows whether it was done"))
        }
    }
}

struct GroupState {
    map: Arc<ClusterMap>,
    group: Plane,
    leader: NodeId,
    behind: Vec<u64>,
    /// Whether the `rebalance` setting is on.
    is_rebalanced: bool,
}

impl GroupState {
    async fn find(admin: &Admin, name: &str) -> Result<Self, AdminError> {
        let map = admin.map().await?;
        let group = parse_group(name).filter(|group| match group {
            Plane::Control => true,
            Plane::Index(id) => map.index_groups.contains_key(id),
        });
        let group = group.ok_or_else(|| {
            let message = format!("there is no group {name}");
            AdminError::new(ErrorClass::NotFound, "NoSuchGroup", message)
                .with_remedy("`lakeport admin cluster groups ALIAS` lists the groups")
        })?;
        let voters = (admin.control_voters)();
        let statuses = GroupStatuses::ask(&*admin.groups, &map, &voters).await;
        let leader = statuses.get(group).ok_or_else(|| {
            let message = format!("{group} has no leader now");
            AdminError::new(ErrorClass::Unavailable, "NoLeader", message).with_remedy(
                "try again; `lakeport admin cluster health ALIAS` shows whether nodes are down",
            )
        })?;
        let view = admin.control(Freshness::Confirmed).await?;
        Ok(Self {
            leader: NodeId(leader.leader),
            behind: leader.behind.clone(),
            map,
            group,
            is_rebalanced: view.is_rebalanced(),
        })
    }

    async fn is_led_by(&self, node: NodeId, admin: &Admin) -> bool {
        let voters = (admin.control_voters)();
        let statuses = GroupStatuses::ask(&*admin.groups, &self.map, &voters).await;
        let status = statuses.get(self.group);
        status.is_some_and(|status| status.leader == node.0)
    }

    /// Returns the group's row in the map. The control group has none.
    fn row(&self) -> Option<&IndexGroup> {
        match self.group {
            Plane::Control => None,
            Plane::Index(id) => self.map.index_groups.get(&id),
        }
    }

    /// Looks up a node, and refuses one that is down or being removed.
    fn eligible_node(&self, node: u64) -> Result<NodeId, AdminError> {
        let node = find_node(&self.map, &node.to_string())?;
        if node.may_take() {
            Ok(node.id)
        } else {
            let message = format!("node {} is down or being removed", node.id);
            Err(refused("NotAble", message).with_remedy("choose another node"))
        }
    }

    async fn set_voters(
        &self,
        admin: &Admin,
        row: &IndexGroup,
        voters: Vec<NodeId>,
    ) -> Result<(), AdminError> {
        let change = command::Kind::SetIndexGroupVoters(SetIndexGroupVoters {
            index_group: row.id.0,
            voters: voters.into_iter().map(|node| node.0).collect(),
            based_on: basis_revision(row.revision),
        });
        let subject = self.group.to_string();
        admin.propose(change, &subject).await.map(drop)
    }
}

/// Parses `control`, `index-3` or `3`.
fn parse_group(name: &str) -> Option<Plane> {
    if name == "control" {
        return Some(Plane::Control);
    }
    let number = name.strip_prefix("index-").unwrap_or(name);
    let number = number.parse().ok()?;
    Some(Plane::Index(IndexGroupId(number)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_names_are_parsed() {
        let third = Some(Plane::Index(IndexGroupId(3)));
        for (name, expected) in [
            ("control", Some(Plane::Control)),
            ("index-3", third),
            ("3", third),
            ("index-", None),
            ("-1", None),
            ("data", None),
        ] {
            assert_eq!(parse_group(name), expected, "{name}");
        }
    }
}
