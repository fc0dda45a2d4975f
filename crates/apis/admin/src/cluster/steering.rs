//! The groups of the metadata as operators see and steer them: who leads them, and who votes.
//!
//! While `rebalance` is on, votes of index groups and their leaders are spread over the nodes by themselves. So a leader
//! that an operator has chosen hands its group back after a while then, and votes are moved by hand only when it is off.

use super::leaving::find_node;
use super::standing::Standings;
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
        .on(&api::TRANSFER_LEADERSHIP, lead)
        .on(&api::MOVE_VOTER, move_vote)
}

async fn list(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<api::MetadataGroups>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let map = admin.map().await?;
    let voters = (admin.control_voters)();
    let standings = Standings::ask(&*admin.groups, &map, &voters).await;
    let mut groups = vec![describe(Plane::Control, &voters, &[], &standings)];
    groups.extend(map.index_groups.values().map(|group| {
        let (now, before) = (&group.voters, &group.former_voters);
        describe(Plane::Index(group.id), now, before, &standings)
    }));
    Ok(Json(api::MetadataGroups { groups }))
}

fn describe(
    group: Plane,
    voters: &[NodeId],
    former: &[NodeId],
    standings: &Standings,
) -> api::MetadataGroup {
    let standing = standings.get(group);
    let numbers = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect::<Vec<u64>>();
    api::MetadataGroup {
        group: group.to_string(),
        leader: standing.map(|standing| standing.leader),
        voters: numbers(voters),
        behind: standing.map_or_else(Vec::new, |standing| standing.behind.clone()),
        former_voters: numbers(former),
    }
}

/// Has another voter lead a group.
async fn lead(
    State(admin): State<Admin>,
    caller: Caller,
    Path(group): Path<String>,
    body: Body<api::LeaderOrder>,
) -> Result<Json<api::LeaderChosen>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let api::LeaderOrder { node } = body.parse()?;
    let steered = Steered::find(&admin, &group).await?;
    let node = steered.able(node)?;
    let group = steered.group;
    let voters = match steered.row() {
        Some(row) => row.voters.clone(),
        None => (admin.control_voters)(),
    };
    if !voters.contains(&node) {
        let message = format!("node {node} is not a voter of {group}");
        let remedy =
            "make it a voter first: `lakeport admin cluster move-vote ALIAS GROUP FROM TO`";
        return Err(refused("NoVote", message).with_remedy(remedy));
    }
    // Said before anything is changed.
    if steered.behind.contains(&node.0) {
        let message = format!("node {node} is still behind in {group}");
        return Err(refused("NotTaken", message).with_remedy("try again when it has caught up"));
    }
    // The first voter is the one that leads whenever it can.
    let is_first = voters.first() == Some(&node) || group == Plane::Control;
    let mut is_named = false;
    if let (false, false, Some(row)) = (is_first, steered.is_spread, steered.row()) {
        let others = voters.iter().copied().filter(|voter| *voter != node);
        let voters = std::iter::once(node).chain(others).collect();
        steered.name_voters(&admin, row, voters).await?;
        is_named = true;
    }
    let handed = match admin.groups.hand_on(steered.leader, group, node).await {
        // It comes to lead by itself now: that is no refusal, which would mean that nothing was changed.
        Ok(Some(why)) if is_named => Err(why),
        handed => handed,
    };
    // The old leader may have read the new list first, and have handed it on by itself.
    if handed != Ok(None) && !steered.is_led_by(node, &admin).await {
        obeyed(handed, "NotTaken")?;
    }
    let lasts = is_first || is_named;
    let done = api::LeaderChosen { group: group.to_string(), leader: node.0, lasts };
    Ok(Json(done))
}

/// Gives the vote of a node to another one, and a copy of the group with it.
async fn move_vote(
    State(admin): State<Admin>,
    caller: Caller,
    Path(group): Path<String>,
    body: Body<api::VoteOrder>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let api::VoteOrder { from, to } = body.parse()?;
    let steered = Steered::find(&admin, &group).await?;
    let (from, to) = (NodeId(from), steered.able(to)?);
    let Some(row) = steered.row() else {
        let exchanged = admin.groups.exchange_vote(steered.leader, from, to).await;
        obeyed(exchanged, "NotMoved")?;
        return Ok(StatusCode::NO_CONTENT);
    };
    if steered.is_spread {
        let message = "voters of index groups are rebalanced automatically".to_owned();
        let remedy = "run `lakeport admin config set ALIAS rebalance off` first";
        return Err(refused("Rebalanced", message).with_remedy(remedy));
    }
    if !row.voters.contains(&from) || row.voters.contains(&to) {
        let message = format!("FROM must be a voter of {}, and TO must not be", steered.group);
        let remedy = "`lakeport admin cluster groups ALIAS` lists the voters";
        return Err(refused("NoVote", message).with_remedy(remedy));
    }
    // It comes last, because it has yet to learn the group's records.
    let staying = row.voters.iter().copied().filter(|voter| *voter != from);
    let voters = staying.chain([to]).collect();
    steered.name_voters(&admin, row, voters).await?;
    Ok(StatusCode::ACCEPTED)
}

fn refused(code: &str, message: String) -> AdminError {
    AdminError::new(ErrorClass::PreconditionFailed, code, message)
}

/// What a leader made of an order. One that gives no answer may have done it.
fn obeyed(answer: Result<Option<String>, String>, code: &str) -> Result<(), AdminError> {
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

/// A group as it stands when it is steered.
struct Steered {
    map: Arc<ClusterMap>,
    group: Plane,
    leader: NodeId,
    /// Voters that lack what it has.
    behind: Vec<u64>,
    /// Votes and leaders are spread by themselves.
    is_spread: bool,
}

impl Steered {
    async fn find(admin: &Admin, name: &str) -> Result<Self, AdminError> {
        let map = admin.map().await?;
        let group = named(name).filter(|group| match group {
            Plane::Control => true,
            Plane::Index(id) => map.index_groups.contains_key(id),
        });
        let group = group.ok_or_else(|| {
            let message = format!("there is no group {name}");
            AdminError::new(ErrorClass::NotFound, "NoSuchGroup", message)
                .with_remedy("`lakeport admin cluster groups ALIAS` lists the groups")
        })?;
        let voters = (admin.control_voters)();
        let standings = Standings::ask(&*admin.groups, &map, &voters).await;
        let leader = standings.get(group).ok_or_else(|| {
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
            is_spread: view.is_rebalanced(),
        })
    }

    /// Whether a node leads it now.
    async fn is_led_by(&self, node: NodeId, admin: &Admin) -> bool {
        let voters = (admin.control_voters)();
        let standings = Standings::ask(&*admin.groups, &self.map, &voters).await;
        let standing = standings.get(self.group);
        standing.is_some_and(|standing| standing.leader == node.0)
    }

    /// What the map says of it; none of the control plane.
    fn row(&self) -> Option<&IndexGroup> {
        match self.group {
            Plane::Control => None,
            Plane::Index(id) => self.map.index_groups.get(&id),
        }
    }

    /// A node that can be given something.
    fn able(&self, node: u64) -> Result<NodeId, AdminError> {
        let node = find_node(&self.map, &node.to_string())?;
        match node.may_take() {
            true => Ok(node.id),
            false => {
                let message = format!("node {} is down or being removed", node.id);
                Err(refused("NotAble", message).with_remedy("choose another node"))
            }
        }
    }

    async fn name_voters(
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

/// `control`, `index-3` or `3`.
fn named(name: &str) -> Option<Plane> {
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
    fn names_of_groups() {
        let third = Some(Plane::Index(IndexGroupId(3)));
        for (name, expected) in [
            ("control", Some(Plane::Control)),
            ("index-3", third),
            ("3", third),
            ("index-", None),
            ("-1", None),
            ("data", None),
        ] {
            assert_eq!(named(name), expected, "{name}");
        }
    }
}
