//! `lakeport admin node`: the nodes of a store, and how they are taken out. They join by themselves.

use super::leaving::{LeaveArgs, Leaver, votes};
use super::{items, text};
use crate::api::Api;
use crate::target::{check_word, parse_alias};
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use serde_json::Value;

/// Nodes
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin node list here
  lakeport admin node drain here 3 --wait
  lakeport admin node lost here 3")]
pub(crate) struct NodeArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    #[command(before_help = "Examples:\n  lakeport admin node list here")]
    /// List nodes with their states and the metadata groups they vote in
    #[command(visible_alias = "ls")]
    List {
        /// Alias of the store
        alias: String,
    },
    #[command(before_help = "Examples:\n  lakeport admin node info here 3")]
    /// Show a node
    Info {
        /// Alias of the store
        alias: String,
        /// Node number
        node: String,
    },
    #[command(before_help = "Examples:
  lakeport admin node drain here 3
  lakeport admin node drain here 3 --dry-run
  lakeport admin node drain here 3 --yes --wait")]
    /// Decommission a node: move its data to other nodes, then remove it
    Drain {
        /// Alias of the store
        alias: String,
        /// Node number
        node: String,
        #[command(flatten)]
        how: LeaveArgs,
    },
    #[command(before_help = "Examples:\n  lakeport admin node lost here 3")]
    /// Declare a node permanently lost; an empty node can then start at its address
    Lost {
        /// Alias of the store
        alias: String,
        /// Node number
        node: String,
        #[command(flatten)]
        how: LeaveArgs,
    },
    #[command(before_help = "Examples:\n  lakeport admin node keep here 3")]
    /// Cancel a node drain
    Keep {
        /// Alias of the store
        alias: String,
        /// Node number
        node: String,
    },
}

pub(super) async fn run(args: NodeArgs, context: &Context) -> Result<(), ClientError> {
    let open = |alias: &str| context.api(&parse_alias(alias)?);
    match args.verb {
        Verb::List { alias } => {
            let nodes = list(&open(&alias)?).await?;
            context.out.list("Node", &nodes, &HEADINGS, row)
        }
        Verb::Info { alias, node } => {
            check_word("node", &node)?;
            let node: Value = open(&alias)?.get(&["nodes", &node]).await?;
            context.out.result("Node", &node, || node_text(&node))
        }
        Verb::Drain { alias, node, how } => {
            let leaver = leaver(node, "drain")?;
            leaver.leave(&open(&alias)?, &how, context).await
        }
        Verb::Lost { alias, node, how } => {
            let leaver = leaver(node, "lost")?;
            leaver.leave(&open(&alias)?, &how, context).await
        }
        Verb::Keep { alias, node } => {
            let leaver = leaver(node, "keep")?;
            leaver.stay(&open(&alias)?, context).await
        }
    }
}

fn leaver(id: String, way: &'static str) -> Result<Leaver, ClientError> {
    check_word("node", &id)?;
    Ok(Leaver {
        kind: "node",
        list: "nodes",
        id,
        way,
    })
}

const HEADINGS: [&str; 9] = [
    "NODE",
    "STATE",
    "ADDRESS",
    "FOR OTHER NODES",
    "DRIVES",
    "POSITIONS",
    "LEAVING",
    "STARTED",
    "VOTES IN",
];

/// The nodes that a store has or had.
pub(super) async fn list(api: &Api) -> Result<Vec<Value>, ClientError> {
    Ok(items(&api.get::<Value>(&["nodes"]).await?, "nodes"))
}

fn row(node: &Value) -> Vec<String> {
    let field = |name| text(node, name);
    vec![
        field("id"),
        field("state"),
        field("doorAddress"),
        field("clusterAddress"),
        field("drives"),
        field("positions"),
        leaving(node),
        field("startedAt"),
        votes(node, "votesInIndexGroups"),
    ]
}

/// Since when a node leaves, or that it was given up.
fn leaving(node: &Value) -> String {
    let since = text(node, "leavingSince");
    if node["state"] == "removed" {
        return String::new();
    }
    match node["lost"] == Value::Bool(true) {
        true => format!("lost, since {since}"),
        false => since,
    }
}

fn node_text(node: &Value) -> String {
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
        let mut node = json!({
            "id": 2, "state": "ok", "doorAddress": "http://node2:9000", "clusterAddress": "node2:9010",
            "startedAt": "2026-11-20T00:00:00Z", "incarnation": 7, "featureLevel": 1, "drives": 4,
            "positions": 128, "leavingSince": "2026-11-21T00:00:00Z", "lost": false,
            "votesInControl": true, "votesInIndexGroups": [1, 2, 4],
        });
        insta::assert_snapshot!(node_text(&node), @r"
        Node: 2
        State: ok
        Address: http://node2:9000
        For other nodes: node2:9010
        Drives: 4
        Positions: 128
        Leaving: 2026-11-21T00:00:00Z
        Started: 2026-11-20T00:00:00Z
        Votes in: control, index 1,2,4
        ");
        node["lost"] = json!(true);
        assert_eq!(row(&node)[6], "lost, since 2026-11-21T00:00:00Z");
        node["votesInControl"] = json!(false);
        node["votesInIndexGroups"] = json!([]);
        assert_eq!(row(&node)[8], "");
    }
}
