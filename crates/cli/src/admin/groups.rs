//! Whether a store is well, told also when it answers nothing else; and who leads and votes in the groups of its
//! metadata.

use super::info::can_lose;
use super::{items, text};
use crate::target::{check_word, parse_alias};
use crate::{ClientError, Context};
use clap::Subcommand;
use reqwest::Method;
use serde_json::{Value, json};

/// Verbs of `lakeport admin cluster`.
#[derive(Subcommand)]
pub(super) enum GroupVerb {
    #[command(before_help = "Examples:
  lakeport admin cluster health here
  lakeport admin cluster health here --maintenance")]
    /// Check read and write availability and fault tolerance; exits non-zero if unhealthy. Needs no quorum and no
    /// permission
    Health {
        /// Alias of the store
        alias: String,
        /// Check whether the node at this alias can be stopped safely now
        #[arg(long)]
        maintenance: bool,
    },
    #[command(before_help = "Examples:\n  lakeport admin cluster groups here")]
    /// List the metadata groups with their leaders, voters and lagging replicas
    Groups {
        /// Alias of the store
        alias: String,
    },
    #[command(before_help = "Examples:
  lakeport admin cluster lead here 4 2
  lakeport admin cluster lead here control 3")]
    /// Transfer leadership of a metadata group. Index group leaders are rebalanced again unless the setting
    /// `rebalance` is off
    Lead {
        /// Alias of the store
        alias: String,
        /// Group number, or `control`
        group: String,
        /// Number of the new leader; it must be a voter in the group
        node: u64,
    },
    #[command(before_help = "Examples:
  lakeport admin config set here rebalance off
  lakeport admin cluster move-vote here 4 1 5")]
    /// Move a metadata group's voter to another node. For index groups the setting `rebalance` must be off, and
    /// stay off to keep the change
    MoveVote {
        /// Alias of the store
        alias: String,
        /// Group number, or `control`
        group: String,
        /// Node number of the current voter
        from: u64,
        /// Node number of the new voter
        to: u64,
    },
}

pub(super) async fn run(verb: GroupVerb, context: &Context) -> Result<(), ClientError> {
    let open = |alias: &str| context.api(&parse_alias(alias)?);
    match verb {
        GroupVerb::Health { alias, maintenance } => {
            let health = open(&alias)?.health(maintenance).await?;
            let text = || health_text(&health);
            context.out.result("Health", &health, text)?;
            verdict(&health, maintenance)
        }
        GroupVerb::Groups { alias } => {
            let groups: Value = open(&alias)?.get(&["cluster", "groups"]).await?;
            let groups = items(&groups, "groups");
            context
                .out
                .list("MetadataGroup", &groups, &HEADINGS, group_row)
        }
        GroupVerb::Lead { alias, group, node } => {
            check_word("group", &group)?;
            let (route, order) = (
                ["cluster", "groups", &group, "leader"],
                json!({ "node": node }),
            );
            let led: Value = open(&alias)?.send_for(Method::POST, &route, &order).await?;
            let mut done = format!("Node {node} leads {} now.", text(&led, "group"));
            if led["lasts"] == false {
                done.push_str(
                    " It hands it back by itself: `lakeport admin config set ALIAS rebalance off` leaves leaders \
                     where you put them.",
                );
            }
            context.out.done("LeaderChosen", &led, &done)
        }
        GroupVerb::MoveVote {
            alias,
            group,
            from,
            to,
        } => {
            check_word("group", &group)?;
            let route = ["cluster", "groups", &group, "votes"];
            let order = json!({ "from": from, "to": to });
            open(&alias)?
                .send_only(Method::POST, &route, &order)
                .await?;
            let done = format!(
                "The vote of node {from} goes to node {to}; `lakeport admin cluster groups` shows when it has."
            );
            let moved = json!({ "group": group, "from": from, "to": to });
            context.out.done("VoteMoved", &moved, &done)
        }
    }
}

const HEADINGS: [&str; 5] = [
    "GROUP",
    "LEADER",
    "VOTERS",
    "BEHIND",
    "GIVE UP THEIR COPIES",
];

fn group_row(group: &Value) -> Vec<String> {
    let leader = match group["leader"].as_u64() {
        Some(leader) => leader.to_string(),
        None => "nobody".to_owned(),
    };
    let [name, voters, behind, former] =
        ["group", "voters", "behind", "formerVoters"].map(|field| text(group, field));
    vec![name, leader, voters, behind, former]
}

fn health_text(health: &Value) -> String {
    let is_yes = |field: &str| health[field] == true;
    let mut lines = Vec::new();
    if health["can_stop"].is_null() {
        let all = match is_yes("cluster_ok") {
            true => "everything can be read and written",
            false => "NOT everything can be read and written",
        };
        lines.push(format!("Store: {all}"));
        lines.push(format!("Can lose: {}", can_lose(health, 2)));
    } else {
        let may = if is_yes("can_stop") { "yes" } else { "no" };
        lines.push(format!("May be stopped: {may}"));
    }
    let reasons = items(health, "reasons");
    let reasons = reasons.iter().filter_map(Value::as_str);
    lines.extend(reasons.map(|reason| format!("! {reason}")));
    lines.join("\n")
}

/// The exit code that scripts branch on: 3 for a store that is not well, 6 for a node that has to stay.
fn verdict(health: &Value, is_about_maintenance: bool) -> Result<(), ClientError> {
    let (field, status, code, message) = match is_about_maintenance {
        true => ("can_stop", 412, "MustStay", "the node can't be spared now"),
        false => ("cluster_ok", 503, "NotWell", "the store is not well"),
    };
    match health[field] == true {
        true => Ok(()),
        false => Err(ClientError::Refused {
            status,
            code: code.to_owned(),
            message: message.to_owned(),
            remedy: "the lines with ! say what is wrong".to_owned(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_that_is_not_well_fails_the_command() {
        let mut health = json!({ "ready": true, "cluster_ok": false, "can_lose_drives": null,
            "can_lose_nodes": null, "reasons": ["node 3 is down"] });
        insta::assert_snapshot!(health_text(&health), @r"
        Store: NOT everything can be read and written
        Can lose: unknown
        ! node 3 is down
        ");
        assert_eq!(verdict(&health, false).map_err(|e| e.exit_code()), Err(3));
        health["cluster_ok"] = json!(true);
        assert!(verdict(&health, false).is_ok());

        let mut node = json!({ "can_stop": false, "reasons": ["no other node is up"] });
        insta::assert_snapshot!(health_text(&node), @r"
        May be stopped: no
        ! no other node is up
        ");
        assert_eq!(verdict(&node, true).map_err(|e| e.exit_code()), Err(6));
        node["can_stop"] = json!(true);
        assert!(verdict(&node, true).is_ok());
    }

    #[test]
    fn a_group_without_a_leader() {
        let group = json!({ "group": "index-4", "leader": null, "voters": [1, 2, 4], "behind": [],
            "formerVoters": [3] });
        assert_eq!(group_row(&group), ["index-4", "nobody", "1,2,4", "", "3"]);
    }
}
