//! `lakeport admin cluster`: how the cluster stands, and new placement groups for one that has grown.

use super::info::can_lose;
use super::{groups, items, job, text};
use crate::api::Api;
use crate::target::parse_alias;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use reqwest::Method;
use serde_json::{Value, json};
use std::io::IsTerminal;
use std::time::Duration;

/// Between two looks of `--watch`.
const WATCH_EVERY: Duration = Duration::from_secs(2);
/// Takes the cursor home and clears what is below it.
const CLEAR: &str = "\x1b[H\x1b[J";

/// The cluster as a whole
#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin cluster info here --watch
  lakeport admin cluster health here
  lakeport admin cluster expand here")]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    #[command(before_help = "Examples:
  lakeport admin cluster info here
  lakeport admin cluster info here --watch")]
    /// Show cluster status, fault tolerance and data movement
    Info {
        /// Alias of the store
        alias: String,
        /// Refresh every two seconds until Ctrl-C
        #[arg(long)]
        watch: bool,
    },
    #[command(before_help = "Examples:
  lakeport admin cluster expand here
  lakeport admin cluster expand here --apply")]
    /// Plan, or apply, new placement groups for the current nodes and drives
    Expand {
        /// Alias of the store
        alias: String,
        /// Apply the plan; safe to repeat if interrupted
        #[arg(long)]
        apply: bool,
        /// Apply the plan even if losing one node would lose data or stop writes
        #[arg(long, requires = "apply")]
        force: bool,
    },
    #[command(before_help = "Examples:
  lakeport admin cluster rotate-authority here")]
    /// Rotate the certificate authority of the nodes; connections stay open
    RotateAuthority {
        /// Alias of the store
        alias: String,
    },
    #[command(before_help = "Examples:
  lakeport admin cluster rotate-signing-key here
  lakeport admin cluster rotate-signing-key here --end-urls")]
    /// Rotate the key that signs the URLs of shared files
    RotateSigningKey {
        /// Alias of the store
        alias: String,
        /// Revoke all issued URLs now, for a compromised key; recipients must query again
        #[arg(long)]
        end_urls: bool,
    },
    #[command(flatten)]
    Groups(groups::GroupVerb),
}

pub(super) async fn run(args: ClusterArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::Info { alias, watch } => {
            let api = context.api(&parse_alias(&alias)?)?;
            if watch {
                return keep_showing(&api, context).await;
            }
            let info = look(&api, context).await?;
            context.out.result("Cluster", &info, || info_text(&info))
        }
        Verb::Groups(verb) => groups::run(verb, context).await,
        Verb::RotateAuthority { alias } => {
            let api = context.api(&parse_alias(&alias)?)?;
            let route = ["cluster", "authority"];
            let made: Value = api.send_for(Method::POST, &route, &json!({})).await?;
            let name = text(&made, "authority");
            let done = format!(
                "Authority '{name}' certifies all nodes now; the old one is trusted no more."
            );
            context.out.done("AuthorityRotated", &made, &done)
        }
        Verb::RotateSigningKey { alias, end_urls } => {
            let api = context.api(&parse_alias(&alias)?)?;
            let order = json!({ "endUrls": end_urls });
            let made: Value = api.send_for(Method::POST, &["signing-key"], &order).await?;
            let key = text(&made, "signingKey");
            let rest = match end_urls {
                true => "URLs that were out have ended.",
                false => "URLs that are out stay good until they end.",
            };
            let done = format!("Key '{key}' signs the URLs of shared files now. {rest}");
            context.out.done("SigningKeyRotated", &made, &done)
        }
        Verb::Expand {
            alias,
            apply,
            force,
        } => {
            let api = context.api(&parse_alias(&alias)?)?;
            let route = ["cluster", "expansion"];
            let plan: Value = match apply {
                true => {
                    let order = json!({ "force": force });
                    api.send_for(Method::POST, &route, &order).await?
                }
                false => api.get(&route).await?,
            };
            context
                .out
                .result("Expansion", &plan, || expansion_text(&plan, apply))
        }
    }
}

/// What there is to know, with the jobs that are at work.
async fn look(api: &Api, context: &Context) -> Result<Value, ClientError> {
    let mut info: Value = api.get(&["cluster"]).await?;
    info["jobs"] = job::running(api, context).await?.into();
    Ok(info)
}

/// Shows the page until Ctrl-C. A store that can't be reached is asked again.
async fn keep_showing(api: &Api, context: &Context) -> Result<(), ClientError> {
    let clear = match std::io::stdout().is_terminal() {
        true => CLEAR,
        false => "",
    };
    loop {
        match look(api, context).await {
            Ok(info) => {
                let text = || format!("{clear}{}\n", info_text(&info));
                context.out.result("Cluster", &info, text)?;
            }
            // Not now, such as during an election: that is when it is watched.
            Err(error) if error.exit_code() == 3 => context.out.warning(&error.to_string()),
            Err(error) => return Err(error),
        }
        tokio::time::sleep(WATCH_EVERY).await;
    }
}

fn info_text(info: &Value) -> String {
    let (health, positions) = (&info["health"], &info["positions"]);
    let mut nodes = items(info, "nodes");
    nodes.retain(|node| node["state"] != "removed");
    let mut lines = vec![
        format!(
            "Cluster: {} (feature level {})",
            text(info, "cluster"),
            text(info, "featureLevel")
        ),
        format!("Nodes: {}", nodes_text(&nodes)),
        format!("Can lose: {}", can_lose(health, nodes.len())),
    ];
    let reasons = items(health, "reasons");
    let stuck = items(positions, "stuck");
    let complaints = reasons.iter().chain(&stuck).filter_map(Value::as_str);
    lines.extend(complaints.map(|line| format!("! {line}")));
    lines.push(format!("Positions: {}", positions_text(positions)));
    let jobs = items(info, "jobs");
    lines.extend(jobs.iter().map(|job| {
        let [id, work, node] = ["id", "work", "node"].map(|field| text(job, field));
        format!("Job {id}: {work} on node {node}, {}", job::progress(job))
    }));
    let moving = text(info, "indexGroupsMoving");
    lines.push(format!(
        "Index groups: {}{}",
        text(info, "indexGroups"),
        match moving.is_empty() {
            true => String::new(),
            false => format!(", votes of {moving} move"),
        }
    ));
    for layout in items(info, "layouts") {
        let [generation, geometry, groups, open, class] =
            ["generation", "geometry", "groups", "open", "storageClass"].map(|f| text(&layout, f));
        let open = match open.as_str() {
            "0" => "closed to new writes".to_owned(),
            n if n == groups => "open".to_owned(),
            n => format!("{n} open"),
        };
        lines.push(format!(
            "Layout {generation}: {geometry}, {groups} placement groups, {open} ({class})"
        ));
    }
    lines.join("\n")
}

/// `5 (3 ok; down: 4; leaving: 5)`.
fn nodes_text(nodes: &[Value]) -> String {
    let those = |which: &dyn Fn(&Value) -> bool| {
        let those = nodes.iter().filter(|node| which(node));
        those.map(|node| text(node, "id")).collect::<Vec<_>>()
    };
    let mut parts = vec![format!("{} ok", those(&|node| node["state"] == "ok").len())];
    let is_lost = |node: &Value| node["lost"] == Value::Bool(true);
    let leaves = |node: &Value| !node["leavingSince"].is_null() && !is_lost(node);
    for (what, ids) in [
        ("suspect", those(&|node| node["state"] == "suspect")),
        (
            "down",
            those(&|node| node["state"] == "down" && !is_lost(node)),
        ),
        ("lost", those(&is_lost)),
        ("leaving", those(&leaves)),
    ] {
        if !ids.is_empty() {
            parts.push(format!("{what}: {}", ids.join(", ")));
        }
    }
    format!("{} ({})", nodes.len(), parts.join("; "))
}

fn positions_text(positions: &Value) -> String {
    let mut parts = vec![text(positions, "total")];
    for (field, what) in [
        ("moving", "moving"),
        ("toLeave", "still to leave their drives"),
        ("toEvenOut", "or more to even out"),
    ] {
        if positions[field] != 0 {
            parts.push(format!("{} {what}", text(positions, field)));
        }
    }
    parts.join(", ")
}

fn expansion_text(plan: &Value, is_applied: bool) -> String {
    let field = |name| text(plan, name);
    let mut lines = vec![
        format!(
            "Now: {} nodes with {} drives",
            field("nodes"),
            field("drives")
        ),
        match plan["groupsNow"] == 0 {
            true => "Written to: where all other objects are".to_owned(),
            false => format!(
                "Written to: {} placement groups of {}",
                field("groupsNow"),
                field("geometryNow")
            ),
        },
        format!("Plan: {}", field("summary")),
    ];
    let class = field("storageClass");
    if !["", "STANDARD"].contains(&class.as_str()) {
        lines.insert(1, format!("Objects of the class {class}"));
    }
    match plan["newIndexGroups"].as_u64() {
        None | Some(0) => {}
        Some(1) => lines.push("Metadata: 1 more index group, which new buckets go to".to_owned()),
        Some(n) => lines.push(format!(
            "Metadata: {n} more index groups, which new buckets go to"
        )),
    }
    if plan["newGroups"] == 0 {
        return lines.join("\n");
    }
    let tolerance = match plan["mayBeLost"] == "nothing" {
        true => "no redundancy".to_owned(),
        false => format!("{} may be lost", field("mayBeLost")),
    };
    lines.push(format!("New objects: {}, {tolerance}", field("geometry")));
    let are_cut_anew = plan["groupsNow"] != 0 && plan["geometryNow"] != plan["geometry"];
    let old = match are_cut_anew {
        true => {
            "Old objects: are written anew in the same way, one after the other (`admin job list`)"
        }
        false => {
            "Old objects: stay in the groups they are in, which are evened out over all drives"
        }
    };
    lines.push(old.to_owned());
    let obstacles = items(plan, "obstacles");
    lines.extend(
        obstacles
            .iter()
            .map(|o| format!("! {}: {}", text(o, "message"), text(o, "remedy"))),
    );
    lines.push(match is_applied {
        true => "The new groups are there and take all new writes of their kind.".to_owned(),
        false => "Nothing was done yet: --apply does it.".to_owned(),
    });
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_on_the_move() {
        let mut info = json!({
            "cluster": "c1", "featureLevel": 2,
            "nodes": [
                { "id": 1, "state": "ok", "lost": false },
                { "id": 2, "state": "down", "lost": true, "leavingSince": "x" },
                { "id": 3, "state": "ok", "lost": false, "leavingSince": "x" },
                { "id": 4, "state": "removed", "lost": false },
            ],
            "health": { "reasons": ["node 2 is down"], "can_lose_drives": null, "can_lose_nodes": null },
            "positions": { "total": 256, "moving": 4, "toLeave": 60, "toEvenOut": 0,
                           "stuck": ["3 positions have nowhere to go"] },
            "jobs": [{ "id": "9-2", "node": 3, "work": "move", "groupsDone": 12, "groupsTotal": 48,
                       "bytes": 3_u64 << 40, "etaS": 1_800 }],
            "indexGroups": 8, "indexGroupsMoving": [2, 5],
            "layouts": [
                { "generation": 1, "storageClass": "STANDARD", "geometry": "2+2", "groups": 64, "open": 0 },
                { "generation": 2, "storageClass": "STANDARD", "geometry": "4+4", "groups": 64, "open": 64 },
            ],
        });
        insta::assert_snapshot!(info_text(&info), @r"
        Cluster: c1 (feature level 2)
        Nodes: 3 (2 ok; lost: 2; leaving: 3)
        Can lose: unknown
        ! node 2 is down
        ! 3 positions have nowhere to go
        Positions: 256, 4 moving, 60 still to leave their drives
        Job 9-2: move on node 3, 12/48 groups, 3.0 TiB moved, about 30 min to go
        Index groups: 8, votes of 2,5 move
        Layout 1: 2+2, 64 placement groups, closed to new writes (STANDARD)
        Layout 2: 4+4, 64 placement groups, open (STANDARD)
        ");
        info["positions"] = json!({ "total": 256, "moving": 0, "toLeave": 0, "toEvenOut": 8 });
        let text = info_text(&info);
        assert!(
            text.contains("Positions: 256, 8 or more to even out"),
            "{text}"
        );
    }

    #[test]
    fn an_expansion() {
        let mut plan = json!({
            "nodes": 8, "drives": 16, "geometryNow": "2+2", "groupsNow": 64,
            "summary": "64 new placement groups of 4+4, which replace those there are",
            "geometry": "4+4", "mayBeLost": "any 4 drives or any 4 nodes", "newGroups": 64,
            "closesOlder": true,
            "obstacles": [{ "message": "drive /d1 is down", "remedy": "bring it back" }],
        });
        insta::assert_snapshot!(expansion_text(&plan, false), @r"
        Now: 8 nodes with 16 drives
        Written to: 64 placement groups of 2+2
        Plan: 64 new placement groups of 4+4, which replace those there are
        New objects: 4+4, any 4 drives or any 4 nodes may be lost
        Old objects: are written anew in the same way, one after the other (`admin job list`)
        ! drive /d1 is down: bring it back
        Nothing was done yet: --apply does it.
        ");
        plan["storageClass"] = json!("REDUCED_REDUNDANCY");
        plan["groupsNow"] = json!(0);
        let text = expansion_text(&plan, false);
        let lines: Vec<&str> = text.lines().skip(1).take(2).collect();
        assert_eq!(
            lines,
            [
                "Objects of the class REDUCED_REDUNDANCY",
                "Written to: where all other objects are"
            ]
        );
        plan["storageClass"] = json!("STANDARD");
        plan["newGroups"] = json!(0);
        assert_eq!(expansion_text(&plan, true).lines().count(), 3);
    }
}
