//! `lakeport admin cluster`: how the cluster stands, and new placement groups for one that has grown.

use super::info::{can_lose, zone_lines};
use super::job::{self, JobLine};
use super::{groups, list_text};
use crate::api::Api;
use crate::target::parse_alias;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api::{self as api, NodeState};
use lakeport_diagnostics::Advice;
use serde::Serialize;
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
    #[command(
        before_help = "Examples:\n  lakeport admin cluster rotate-sealing-key here",
        after_help = "All nodes must be up. Temporary credentials and catalog bearer tokens end; access keys, share \
                      tokens and file URLs keep working."
    )]
    /// Rotate the key that encrypts the store's secrets
    RotateSealingKey {
        /// Alias of the store
        alias: String,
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
            let rotated = api.call(&api::ROTATE_AUTHORITY, [], &()).await?;
            let done = format!(
                "All nodes now use certificate authority '{}'; the old one is no longer trusted.",
                rotated.authority
            );
            context.out.done("AuthorityRotated", &rotated, &done)
        }
        Verb::RotateSealingKey { alias } => rotate_sealing_key(&alias, context).await,
        Verb::RotateSigningKey { alias, end_urls } => {
            let api = context.api(&parse_alias(&alias)?)?;
            let request = api::SigningKeyRotation { end_urls };
            let rotated = api.call(&api::ROTATE_SIGNING_KEY, [], &request).await?;
            let key = &rotated.signing_key;
            let rest = if end_urls {
                "All earlier URLs are revoked."
            } else {
                "Earlier URLs stay valid until they expire."
            };
            let done = format!("Key '{key}' now signs the URLs of shared files. {rest}");
            context.out.done("SigningKeyRotated", &rotated, &done)
        }
        Verb::Expand { alias, apply, force } => {
            let api = context.api(&parse_alias(&alias)?)?;
            let plan = if apply {
                api.call(&api::EXPAND_CLUSTER, [], &api::LeaveOrder { force }).await?
            } else {
                api.get(&api::PLAN_EXPANSION, []).await?
            };
            context.out.result("Expansion", &plan, || expansion_text(&plan, apply))
        }
    }
}

async fn rotate_sealing_key(alias: &str, context: &Context) -> Result<(), ClientError> {
    let api = context.api(&parse_alias(alias)?)?;
    let rotated = api.call(&api::ROTATE_SEALING_KEY, [], &()).await?;
    if !rotated.nodes_behind.is_empty() {
        let nodes = super::list_text(&rotated.nodes_behind);
        let text = format!(
            "these nodes have not yet deleted the old key from all drives, and keep trying: {nodes}"
        );
        context.out.warn(Advice::WillRetry, text);
    }
    let key = &rotated.key_id;
    let done =
        format!("Key '{key}' now seals all secrets. Earlier temporary credentials have ended.");
    context.out.done("SealingKeyRotated", &rotated, &done)
}

/// Cluster status with the running jobs.
#[derive(Serialize)]
struct Status {
    #[serde(flatten)]
    cluster: api::Cluster,
    jobs: Vec<JobLine>,
}

async fn look(api: &Api, context: &Context) -> Result<Status, ClientError> {
    Ok(Status {
        cluster: api.get(&api::GET_CLUSTER, []).await?,
        jobs: job::running(api, context).await?,
    })
}

/// Shows the page until Ctrl-C. A store that can't be reached is asked again.
async fn keep_showing(api: &Api, context: &Context) -> Result<(), ClientError> {
    let clear = if std::io::stdout().is_terminal() { CLEAR } else { "" };
    loop {
        match look(api, context).await {
            Ok(info) => {
                let text = || format!("{clear}{}\n", crate::output::printable(&info_text(&info)));
                context.out.verbatim("Cluster", &info, text)?;
            }
            // Not now, such as during an election: that is when it is watched.
            Err(error) if error.exit_code() == 3 => context.out.warn(Advice::WillRetry, error),
            Err(error) => return Err(error),
        }
        tokio::time::sleep(WATCH_EVERY).await;
    }
}

fn info_text(Status { cluster, jobs }: &Status) -> String {
    let health = &cluster.health;
    let positions = &cluster.positions;
    let nodes = cluster.nodes.iter().filter(|node| node.state != NodeState::Removed);
    let nodes: Vec<&api::Node> = nodes.collect();
    let mut lines = vec![
        format!("Cluster: {} (feature level {})", cluster.cluster, cluster.feature_level),
        format!("Nodes: {}", nodes_text(&nodes)),
        format!("Can lose: {}", can_lose(health, nodes.len())),
    ];
    lines.extend(zone_lines(health));
    if let Some(hold) = cluster.feature_level_hold {
        let release = "lakeport admin config reset ALIAS feature_level.hold";
        lines.insert(1, format!("Feature level: held at {hold} (release: {release})"));
    }
    let problems = health.reasons.iter().chain(&positions.stuck);
    lines.extend(problems.map(|line| format!("! {line}")));
    lines.extend(health.notices.iter().map(|line| format!("Note: {line}")));
    lines.push(format!("Positions: {}", positions_text(positions)));
    lines.extend(jobs.iter().map(|JobLine(job)| {
        let work = job.kind.display_name();
        let progress = job::progress(job);
        format!("Job {}: {work} on node {}, {progress}", job.id, job.node)
    }));
    let moving = match cluster.index_groups_moving.as_slice() {
        [] => String::new(),
        groups => format!(", voters of {} are moving", list_text(groups)),
    };
    lines.push(format!("Index groups: {}{moving}", cluster.index_groups));
    for layout in &cluster.layouts {
        let open = match layout.open {
            0 => "closed to new writes".to_owned(),
            n if n == layout.groups => "open".to_owned(),
            n => format!("{n} open"),
        };
        lines.push(format!(
            "Layout {}: {}, {} placement groups, {open} ({})",
            layout.generation, layout.geometry, layout.groups, layout.storage_class
        ));
    }
    lines.join("\n")
}

/// `5 (3 ok; down: 4; leaving: 5)`.
fn nodes_text(nodes: &[&api::Node]) -> String {
    let ids = |which: fn(&api::Node) -> bool| {
        let found = nodes.iter().filter(|node| which(node));
        found.map(|node| node.id.to_string()).collect::<Vec<_>>()
    };
    let mut parts = vec![format!("{} ok", ids(|n| n.state == NodeState::Ok).len())];
    for (what, ids) in [
        ("suspect", ids(|n| n.state == NodeState::Suspect)),
        ("down", ids(|n| n.state == NodeState::Down && !n.lost)),
        ("lost", ids(|n| n.lost)),
        ("leaving", ids(|n| n.leaving_since.is_some() && !n.lost)),
    ] {
        if !ids.is_empty() {
            parts.push(format!("{what}: {}", ids.join(", ")));
        }
    }
    format!("{} ({})", nodes.len(), parts.join("; "))
}

fn positions_text(positions: &api::Positions) -> String {
    let mut parts = vec![positions.total.to_string()];
    for (count, what) in [
        (positions.moving, "moving"),
        (positions.to_leave, "waiting to be drained"),
        (positions.to_even_out, "or more to rebalance"),
    ] {
        if count != 0 {
            parts.push(format!("{count} {what}"));
        }
    }
    parts.join(", ")
}

fn expansion_text(plan: &api::Expansion, is_applied: bool) -> String {
    let mut lines = vec![format!("Now: {} nodes with {} drives", plan.nodes, plan.drives)];
    if plan.storage_class != "STANDARD" {
        lines.push(format!("Storage class: {}", plan.storage_class));
    }
    lines.push(match plan.groups_now {
        0 => "Written to: the placement groups of STANDARD".to_owned(),
        n => format!("Written to: {n} placement groups of {}", plan.geometry_now),
    });
    lines.push(format!("Plan: {}", plan.summary));
    match plan.new_index_groups {
        0 => {}
        1 => lines.push("Metadata: 1 more index group, for new buckets".to_owned()),
        n => lines.push(format!("Metadata: {n} more index groups, for new buckets")),
    }
    if plan.new_groups == 0 {
        return lines.join("\n");
    }
    let tolerance = match plan.may_be_lost.as_str() {
        "nothing" => "no redundancy".to_owned(),
        failures => format!("{failures} may be lost"),
    };
    lines.push(format!("New objects: {}, {tolerance}", plan.geometry));
    let existing = if plan.closes_older {
        "are re-encoded in the background (see `lakeport admin job list`)"
    } else {
        "stay in their placement groups, which are rebalanced over all drives"
    };
    lines.push(format!("Existing objects: {existing}"));
    let obstacles = plan.obstacles.iter();
    lines.extend(obstacles.map(|o| format!("! {}: {}", o.message, o.remedy)));
    lines.push(if is_applied {
        "The new placement groups were created and accept writes.".to_owned()
    } else {
        "Nothing was changed; pass --apply to apply this plan.".to_owned()
    });
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_on_the_move() {
        let node = |id, state, lost, is_leaving: bool| api::Node {
            id,
            state,
            lost,
            leaving_since: is_leaving.then(String::new),
            ..api::Node::default()
        };
        let layout = |generation, geometry: &str, open| api::Layout {
            generation,
            storage_class: "STANDARD".into(),
            geometry: geometry.into(),
            groups: 64,
            open,
        };
        let cluster = api::Cluster {
            cluster: "c1".into(),
            feature_level: 2,
            feature_level_hold: None,
            nodes: vec![
                node(1, NodeState::Ok, false, false),
                node(2, NodeState::Down, true, true),
                node(3, NodeState::Ok, false, true),
                node(4, NodeState::Removed, false, false),
            ],
            health: api::Health {
                reasons: vec!["node 2 is down".into()],
                ..api::Health::default()
            },
            positions: api::Positions {
                total: 256,
                moving: 4,
                to_leave: 60,
                to_even_out: 8,
                stuck: vec!["3 positions have nowhere to go".into()],
            },
            index_groups: 8,
            index_groups_moving: vec![2, 5],
            layouts: vec![layout(1, "2+2", 0), layout(2, "4+4", 64)],
        };
        let jobs = vec![JobLine(api::Job {
            id: "9-2".into(),
            node: 3,
            kind: api::JobKind::Move,
            groups_done: 12,
            groups_total: 48,
            bytes: 3 << 40,
            eta_s: Some(1_800),
            ..api::Job::default()
        })];
        insta::assert_snapshot!(info_text(&Status { cluster, jobs }), @r"
        Cluster: c1 (feature level 2)
        Nodes: 3 (2 ok; lost: 2; leaving: 3)
        Can lose: unknown
        ! node 2 is down
        ! 3 positions have nowhere to go
        Positions: 256, 4 moving, 60 waiting to be drained, 8 or more to rebalance
        Job 9-2: move on node 3, 12/48 groups, 3.0 TiB moved, about 30 min left
        Index groups: 8, voters of 2,5 are moving
        Layout 1: 2+2, 64 placement groups, closed to new writes (STANDARD)
        Layout 2: 4+4, 64 placement groups, open (STANDARD)
        ");
    }

    #[test]
    fn an_expansion() {
        let obstacle =
            api::Obstacle::never("DriveDown", "drive /d1 is down".into(), "bring it back");
        let mut plan = api::Expansion {
            nodes: 8,
            drives: 16,
            storage_class: "STANDARD".into(),
            geometry_now: "2+2".into(),
            groups_now: 64,
            summary: "64 new placement groups of 4+4".into(),
            geometry: "4+4".into(),
            may_be_lost: "any 4 drives or any 4 nodes".into(),
            new_groups: 64,
            new_index_groups: 0,
            closes_older: true,
            obstacles: vec![obstacle],
        };
        insta::assert_snapshot!(expansion_text(&plan, false), @r"
        Now: 8 nodes with 16 drives
        Written to: 64 placement groups of 2+2
        Plan: 64 new placement groups of 4+4
        New objects: 4+4, any 4 drives or any 4 nodes may be lost
        Existing objects: are re-encoded in the background (see `lakeport admin job list`)
        ! drive /d1 is down: bring it back
        Nothing was changed; pass --apply to apply this plan.
        ");
        plan.storage_class = "REDUCED_REDUNDANCY".into();
        plan.groups_now = 0;
        let text = expansion_text(&plan, false);
        let lines: Vec<&str> = text.lines().skip(1).take(2).collect();
        assert_eq!(
            lines,
            ["Storage class: REDUCED_REDUNDANCY", "Written to: the placement groups of STANDARD"]
        );
        plan.storage_class = "STANDARD".into();
        plan.new_groups = 0;
        assert_eq!(expansion_text(&plan, true).lines().count(), 3);
    }
}
