//! `lakeport admin node`: the nodes of a store, and how they are taken out. They join by themselves.

use super::leaving::{Kind, LeaveArgs, Leaver, Way, votes};
use crate::api::Api;
use crate::target::AliasArg;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api::{self as api, Node, NodeState};

/// Nodes
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin node list here
  lakeport admin node drain here/3 --wait
  lakeport admin node lost here/3")]
pub(crate) struct NodeArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    #[command(before_help = "Examples:\n  lakeport admin node list here")]
    /// List nodes with their states and the metadata groups they vote in
    #[command(visible_alias = "ls")]
    List(AliasArg),
    #[command(before_help = "Examples:\n  lakeport admin node info here/3")]
    /// Show a node
    Info(NodeArg),
    #[command(before_help = "Examples:
  lakeport admin node drain here/3
  lakeport admin node drain here/3 --dry-run
  lakeport admin node drain here/3 --yes --wait")]
    /// Decommission a node: move its data to other nodes, then remove it
    #[command(visible_aliases = ["remove", "decommission"])]
    Drain(LeaveNode),
    #[command(before_help = "Examples:\n  lakeport admin node lost here/3")]
    /// Declare a node permanently lost; an empty node can then start at its address
    Lost(LeaveNode),
    #[command(before_help = "Examples:\n  lakeport admin node keep here/3")]
    /// Cancel a node drain
    Keep(NodeArg),
    #[command(before_help = "Examples:
  lakeport admin node zone here/3 rack-a
  lakeport admin node zone here/3 --clear")]
    /// Set the zone (rack) of a node. Once all nodes have one, shards and voters are spread over the zones
    Zone(ZoneArgs),
}

#[derive(Args)]
struct ZoneArgs {
    #[command(flatten)]
    node: NodeArg,
    /// Label of the zone
    #[arg(required_unless_present = "clear", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    zone: Option<String>,
    /// Remove the label
    #[arg(long, conflicts_with = "zone")]
    clear: bool,
}

#[derive(Args)]
struct NodeArg {
    /// Alias of the store
    alias: String,
    /// Node number
    node: String,
}

#[derive(Args)]
struct LeaveNode {
    #[command(flatten)]
    node: NodeArg,
    #[command(flatten)]
    how: LeaveArgs,
}

pub(super) async fn run(args: NodeArgs, context: &Context) -> Result<(), ClientError> {
    let leaver = |arg: NodeArg| Leaver::open(Kind::Node, &arg.alias, arg.node, context);
    match args.verb {
        Verb::List(AliasArg { alias }) => {
            let nodes = list(&context.api(&alias)?).await?;
            // The last column is shown only where it has content.
            let has_zones = nodes.iter().any(|node| !zone_text(node).is_empty());
            let n = HEADINGS.len() - usize::from(!has_zones);
            context.out.list("Node", &nodes, &HEADINGS[..n], |node: &Node| row(node)[..n].to_vec())
        }
        Verb::Info(NodeArg { alias, node }) => {
            let api = context.api_for(&alias, "node", &node)?;
            let node = api.get(&api::GET_NODE, [&node]).await?;
            context.out.result("Node", &node, || node_text(&node))
        }
        Verb::Drain(args) => leaver(args.node)?.leave(Way::Drain, &args.how).await,
        Verb::Lost(args) => leaver(args.node)?.leave(Way::Lost, &args.how).await,
        Verb::Keep(node) => leaver(node)?.stay().await,
        Verb::Zone(args) => set_zone(args, context).await,
    }
}

async fn set_zone(args: ZoneArgs, context: &Context) -> Result<(), ClientError> {
    let NodeArg { alias, node } = args.node;
    let request = api::NodeZone { zone: args.zone.unwrap_or_default() };
    let api = context.api_for(&alias, "node", &node)?;
    api.call(&api::SET_NODE_ZONE, [&node], &request).await?;
    let done = if args.clear {
        format!("Node {node} has no zone now.")
    } else {
        format!(
            "Node {node} is now in zone {}; `lakeport admin info {alias}` shows whether a zone can be lost.",
            request.zone
        )
    };
    context.out.done("NodeZone", &request, &done)
}

const HEADINGS: [&str; 10] = [
    "NODE",
    "STATE",
    "ADDRESS",
    "CLUSTER ADDRESS",
    "DRIVES",
    "POSITIONS",
    "LEAVING",
    "STARTED",
    "VOTES IN",
    "ZONE",
];

/// The nodes that a store has or had.
pub(super) async fn list(api: &Api) -> Result<Vec<Node>, ClientError> {
    Ok(api.get(&api::LIST_NODES, []).await?.nodes)
}

fn row(node: &Node) -> Vec<String> {
    vec![
        node.id.to_string(),
        node.state.to_string(),
        node.api_address.clone(),
        node.cluster_address.clone(),
        node.drives.to_string(),
        node.positions.to_string(),
        leaving(node),
        node.started_at.clone().unwrap_or_default(),
        votes(node.votes_in_control, &node.votes_in_index_groups),
        zone_text(node),
    ]
}

fn zone_text(node: &Node) -> String {
    let role = node.witness.then_some("(witness)");
    let words: Vec<&str> = node.zone.as_deref().into_iter().chain(role).collect();
    words.join(" ")
}

/// Since when a node leaves, or that it was given up.
fn leaving(node: &Node) -> String {
    if node.state == NodeState::Removed {
        return String::new();
    }
    let since = node.leaving_since.clone().unwrap_or_default();
    if node.lost { format!("lost, since {since}") } else { since }
}

fn node_text(node: &Node) -> String {
    let lines = HEADINGS.iter().zip(row(node));
    let lines = lines.filter(|(_, value)| !value.is_empty());
    let lines: Vec<String> = lines
        .map(|(heading, value)| {
            let (first, rest) = heading.split_at(1);
            format!("{first}{}: {value}", rest.to_lowercase())
        })
        .collect();
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_node_and_its_votes() {
        let node = json!({
            "id": 2, "state": "ok", "doorAddress": "http://node2:9000", "clusterAddress": "node2:9010",
            "startedAt": "2026-11-20T00:00:00Z", "incarnation": 7, "featureLevel": 1, "drives": 4,
            "positions": 128, "leavingSince": "2026-11-21T00:00:00Z", "lost": false,
            "votesInControl": true, "votesInIndexGroups": [1, 2, 4],
        });
        let mut node: Node = serde_json::from_value(node).unwrap();
        insta::assert_snapshot!(node_text(&node), @r"
        Node: 2
        State: ok
        Address: http://node2:9000
        Cluster address: node2:9010
        Drives: 4
        Positions: 128
        Leaving: 2026-11-21T00:00:00Z
        Started: 2026-11-20T00:00:00Z
        Votes in: control, index 1,2,4
        ");
        node.lost = true;
        assert_eq!(row(&node)[6], "lost, since 2026-11-21T00:00:00Z");
        node.votes_in_control = false;
        node.votes_in_index_groups.clear();
        assert_eq!(row(&node)[8], "");
    }
}
