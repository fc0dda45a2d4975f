//! Whether a store is well, told also when it answers nothing else; and who leads and votes in the groups of its
//! metadata.

use super::info::{can_lose, zone_lines};
use super::{list_text, yes_no};
use crate::api::HealthResponse;
use crate::output::table;
use crate::target::{AliasArg, check_word};
use crate::{ClientError, Context};
use clap::Subcommand;
use lakeport_admin_api as api;
use serde_json::json;

/// Verbs of `lakeport admin cluster`.
#[derive(Subcommand)]
pub(super) enum GroupVerb {
    #[command(before_help = "Examples:
  lakeport admin cluster health here
  lakeport admin cluster health here --jobs
  lakeport admin cluster health here --maintenance
  lakeport admin cluster health here --maintenance --zone rack-a")]
    /// Check read and write availability and fault tolerance; exits non-zero if unhealthy. Needs no quorum and no
    /// permission
    Health {
        /// Alias of the store
        alias: String,
        /// Check whether the node at this alias can be stopped safely now
        #[arg(long)]
        maintenance: bool,
        /// With --maintenance: check all nodes of this zone together instead
        #[arg(long, requires = "maintenance", value_name = "NAME")]
        zone: Option<String>,
        /// List all background jobs, and not only those that have a problem or were restarted
        #[arg(long, conflicts_with = "maintenance")]
        jobs: bool,
    },
    #[command(before_help = "Examples:\n  lakeport admin cluster groups here")]
    /// List the metadata groups with their leaders, voters and lagging replicas
    Groups(AliasArg),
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
    let open = |alias: &str| context.api(alias);
    match verb {
        GroupVerb::Health { alias, maintenance, zone, jobs } => {
            let health = match &zone {
                Some(zone) => open(&alias)?.zone_stop_check(zone).await?,
                None => open(&alias)?.health(maintenance).await?,
            };
            let text = || health_text(&health, jobs);
            context.out.result("Health", &health, text)?;
            let mut result = verdict(&health, maintenance);
            if let (Err(ClientError::Refused { message, .. }), Some(zone)) = (&mut result, zone) {
                *message = format!("zone {zone} can't be stopped safely now");
            }
            result
        }
        GroupVerb::Groups(AliasArg { alias }) => {
            let groups = open(&alias)?.get(&api::LIST_METADATA_GROUPS, []).await?.groups;
            context.out.list("MetadataGroup", &groups, &HEADINGS, group_row)
        }
        GroupVerb::Lead { alias, group, node } => {
            check_word("group", &group)?;
            let request = api::LeaderOrder { node };
            let led = open(&alias)?.call(&api::TRANSFER_LEADERSHIP, [&group], &request).await?;
            let mut done = format!("Node {node} is now the leader of {}.", led.group);
            if !led.lasts {
                done.push_str(&format!(" Rebalancing will undo this unless you run `lakeport admin config set {alias} rebalance off`."));
            }
            context.out.done("LeaderChosen", &led, &done)
        }
        GroupVerb::MoveVote { alias, group, from, to } => {
            check_word("group", &group)?;
            let request = api::VoteOrder { from, to };
            open(&alias)?.call(&api::MOVE_VOTER, [&group], &request).await?;
            let done = format!(
                "Moving the voter from node {from} to node {to}; check with `lakeport admin cluster groups {alias}`."
            );
            let moved = json!({ "group": group, "from": from, "to": to });
            context.out.done("VoteMoved", &moved, &done)
        }
    }
}

const HEADINGS: [&str; 5] = ["GROUP", "LEADER", "VOTERS", "BEHIND", "FORMER VOTERS"];

fn group_row(group: &api::MetadataGroup) -> Vec<String> {
    let leader = group.leader.map_or_else(|| "none".to_owned(), |node| node.to_string());
    vec![
        group.group.clone(),
        leader,
        list_text(&group.voters),
        list_text(&group.behind),
        list_text(&group.former_voters),
    ]
}

fn health_text(health: &HealthResponse, lists_all_jobs: bool) -> String {
    let summary = |health: &api::Health| {
        let state = if health.cluster_ok {
            "all data can be read and written"
        } else {
            "NOT all data can be read and written"
        };
        format!("Store: {state}\nCan lose: {}", can_lose(health, 2))
    };
    let (summary, reasons) = match health {
        HealthResponse::Cluster(health) => (summary(health), &health.reasons),
        HealthResponse::Starting { reasons, .. } => (summary(&api::Health::default()), reasons),
        HealthResponse::Stop(check) => {
            (format!("Safe to stop: {}", yes_no(check.can_stop)), &check.reasons)
        }
    };
    let mut lines = vec![summary];
    if let HealthResponse::Cluster(health) = health {
        lines.extend(zone_lines(health));
        lines.extend(jobs_text(
            health.background_jobs.as_deref().unwrap_or_default(),
            lists_all_jobs,
        ));
    }
    lines.extend(reasons.iter().map(|reason| format!("! {reason}")));
    if let HealthResponse::Cluster(health) = health {
        lines.extend(health.notices.iter().map(|line| format!("Note: {line}")));
    }
    lines.join("\n")
}

fn jobs_text(nodes: &[api::NodeJobs], lists_all: bool) -> Vec<String> {
    let mut lines = Vec::new();
    let mut rows = Vec::new();
    for api::NodeJobs { node, jobs } in nodes {
        let Some(jobs) = jobs else {
            lines.push(format!("Jobs of node {node}: no report"));
            continue;
        };
        let n_ok = jobs.iter().filter(|job| job.state == "ok").count();
        lines.push(format!("Jobs of node {node}: {n_ok} of {} ok", jobs.len()));
        let listed = jobs.iter().filter(|job| lists_all || job.state != "ok" || job.restarts > 0);
        rows.extend(listed.map(|job| {
            let age = job.last_success_age_ms;
            vec![
                node.to_string(),
                job.name.clone(),
                job.state.clone(),
                age.map_or_else(|| "never".to_owned(), |ms| format!("{} s ago", ms / 1_000)),
                job.failures.to_string(),
                job.restarts.to_string(),
            ]
        }));
    }
    if !rows.is_empty() {
        let headings = ["NODE", "JOB", "STATE", "LAST SUCCESS", "FAILURES", "RESTARTS"];
        lines.push(table(&headings, rows.into_iter()));
    }
    lines
}

/// The exit code that scripts branch on: 3 for an unhealthy store, 6 for a node that must keep running.
fn verdict(health: &HealthResponse, is_about_maintenance: bool) -> Result<(), ClientError> {
    let (status, code, message) = match (health, is_about_maintenance) {
        (HealthResponse::Cluster(health), false) if health.cluster_ok => return Ok(()),
        (HealthResponse::Stop(check), true) if check.can_stop => return Ok(()),
        (_, true) => (412, "MustStay", "the node can't be stopped safely now"),
        (_, false) => (503, "NotWell", "the store is unhealthy"),
    };
    Err(ClientError::refused(status, code, message)
        .with_remedy("resolve the problems marked with !"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn an_unhealthy_store_fails_the_command() {
        let parse = |json: &Value| serde_json::from_value::<HealthResponse>(json.clone()).unwrap();
        let exit = |json: &Value, maintenance| {
            verdict(&parse(json), maintenance).map_err(|e| e.exit_code())
        };
        let mut health = json!({ "ready": true, "cluster_ok": false, "can_lose_drives": null,
            "can_lose_nodes": null, "reasons": ["node 3 is down"] });
        insta::assert_snapshot!(health_text(&parse(&health), false), @r"
        Store: NOT all data can be read and written
        Can lose: unknown
        ! node 3 is down
        ");
        assert_eq!(exit(&health, false), Err(3));
        health["cluster_ok"] = json!(true);
        assert_eq!(exit(&health, false), Ok(()));

        let mut node = json!({ "can_stop": false, "reasons": ["no other node is up"] });
        insta::assert_snapshot!(health_text(&parse(&node), false), @r"
        Safe to stop: no
        ! no other node is up
        ");
        assert_eq!(exit(&node, true), Err(6));
        node["can_stop"] = json!(true);
        assert_eq!(exit(&node, true), Ok(()));
    }

    #[test]
    fn jobs_that_need_attention_are_listed() {
        let job = |name, state, age: Option<u64>, restarts| {
            json!({ "name": name, "state": state, "last_success_age_ms": age,
                "failures": 3, "restarts": restarts })
        };
        let jobs = [
            job("backups", "failing", None, 0),
            job("lifecycle", "ok", Some(2_500), 1),
            job("scrub", "ok", Some(0), 0),
        ];
        let nodes = json!([{ "node": 1, "jobs": jobs }, { "node": 2, "jobs": null }]);
        let nodes: Vec<api::NodeJobs> = serde_json::from_value(nodes).unwrap();
        insta::assert_snapshot!(jobs_text(&nodes, false).join("\n"), @r"
        Jobs of node 1: 2 of 3 ok
        Jobs of node 2: no report
        NODE  JOB        STATE    LAST SUCCESS  FAILURES  RESTARTS
        1     backups    failing  never         3         0
        1     lifecycle  ok       2 s ago       3         1
        ");
        assert!(jobs_text(&nodes, true).concat().contains("scrub"));
    }

    #[test]
    fn a_group_without_a_leader() {
        let group = api::MetadataGroup {
            group: "index-4".into(),
            voters: vec![1, 2, 4],
            former_voters: vec![3],
            ..api::MetadataGroup::default()
        };
        assert_eq!(group_row(&group), ["index-4", "none", "1,2,4", "", "3"]);
    }
}
