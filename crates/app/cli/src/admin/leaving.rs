//! Takes a node or a drive out: shows what follows, asks, tells the store, and waits.

use super::info::can_lose;
use super::{UNREACHED_MAX, human_bytes, list_text};
use crate::api::{Api, Basis};
use crate::{ClientError, Context};
use clap::Args;
use indicatif::ProgressBar;
use lakeport_admin_api::{self as api, DriveState, LeavePlan, NodeState};
use serde::Serialize;
use serde_json::{Value, json};
use std::time::Duration;

/// Between two looks at what is waited for.
const POLL_EVERY: Duration = Duration::from_secs(2);
/// What is to be done about a drive that is out: the server has files open on it for as long as it runs.
pub(super) const BEFORE_UNMOUNTING: &str = "Before you unmount it, remove it from its node's command line and restart the node, which may still have files open on it.";

/// How to go about it.
#[derive(Args)]
pub(super) struct LeaveArgs {
    /// Show the plan without changing anything; exits non-zero if it is unsafe
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
    /// Proceed even if the safety checks fail
    #[arg(long)]
    force: bool,
    /// Wait until all data has moved; Ctrl-C leaves it running
    #[arg(long)]
    wait: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Node,
    Drive,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Drive => "drive",
        }
    }
}

/// Whether data is moved or rebuilt.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Way {
    Drain,
    Lost,
}

pub(super) struct Leaver<'a> {
    kind: Kind,
    id: String,
    api: Api,
    context: &'a Context,
}

/// What is still on a node or a drive.
struct Remaining {
    /// A number for a node, a string for a drive.
    id: Value,
    is_removed: bool,
    positions: usize,
    votes: String,
}

impl<'a> Leaver<'a> {
    pub(super) fn open(
        kind: Kind,
        alias: &str,
        id: String,
        context: &'a Context,
    ) -> Result<Self, ClientError> {
        let api = context.api_for(alias, kind.name(), &id)?;
        Ok(Self { kind, id, api, context })
    }

    /// Shows the plan, then applies it.
    pub(super) async fn leave(&self, way: Way, args: &LeaveArgs) -> Result<(), ClientError> {
        let api = &self.api;
        let out = &self.context.out;
        let (preview, apply) = match (self.kind, way) {
            (Kind::Node, Way::Drain) => (api::PLAN_NODE_DRAIN, api::DRAIN_NODE),
            (Kind::Node, Way::Lost) => (api::PLAN_NODE_LOSS, api::DECLARE_NODE_LOST),
            (Kind::Drive, Way::Drain) => (api::PLAN_DRIVE_DRAIN, api::DRAIN_DRIVE),
            (Kind::Drive, Way::Lost) => (api::PLAN_DRIVE_LOSS, api::DECLARE_DRIVE_LOST),
        };
        let plan = api.get(&preview, [&self.id]).await?;
        out.result("LeavePlan", &plan, || plan_text(&plan, way))?;
        if !plan.is_told {
            refuse(&plan, args.force)?;
        }
        if args.dry_run {
            return Ok(());
        }
        if !plan.is_told {
            let order = api::LeaveOrder { force: args.force };
            api.call_if(&apply, [&self.id], &order, Basis::of(plan.revision)).await?;
        }
        if args.wait {
            let other = self.who_stays().await?;
            return self.wait(other.as_ref().unwrap_or(api), &plan).await;
        }
        let object = json!({ "id": self.id, "way": way });
        let text = format!(
            "{} is being removed; follow the progress with --wait or `lakeport admin cluster info`.",
            self.name()
        );
        out.done("Leaving", &object, &text)
    }

    /// Cancels the drain.
    pub(super) async fn stay(&self) -> Result<(), ClientError> {
        let route = match self.kind {
            Kind::Node => api::CANCEL_NODE_DRAIN,
            Kind::Drive => api::CANCEL_DRIVE_DRAIN,
        };
        self.api.call(&route, [&self.id], &()).await?;
        let text = format!("{} stays in the cluster.", self.name());
        let object = json!({ "id": self.id });
        self.context.out.done("Kept", &object, &text)
    }

    fn name(&self) -> String {
        match self.kind {
            Kind::Node => format!("Node {}", self.id),
            Kind::Drive => format!("Drive {}", self.id),
        }
    }

    /// Another node to be asked, when the one that leaves is asked itself: its process ends as soon as it has left.
    async fn who_stays(&self) -> Result<Option<Api>, ClientError> {
        let api = &self.api;
        let context = self.context;
        if self.kind != Kind::Node {
            return Ok(None);
        }
        let nodes = super::node::list(api).await?;
        let (leaving, others): (Vec<_>, Vec<_>) =
            nodes.into_iter().partition(|node| node.id.to_string() == self.id);
        if !leaving.iter().any(|node| api.is_at(&node.api_address)) {
            return Ok(None);
        }
        let other = others.iter().find(|node| node.state == NodeState::Ok);
        other.map(|node| api.at(&node.api_address, &context.trust)).transpose()
    }

    /// Looks until nothing is left on it.
    async fn wait(&self, api: &Api, plan: &LeavePlan) -> Result<(), ClientError> {
        let context = self.context;
        let mut progress = Progress::new(plan.positions as u64, context);
        let mut n_unreached = 0;
        loop {
            match self.remaining(api).await {
                Ok(now) if self.is_out(api, &now).await? => {
                    drop(progress);
                    let object = json!({ "id": self.id });
                    let next = match self.kind {
                        Kind::Drive => BEFORE_UNMOUNTING,
                        Kind::Node => "You can disable its service and wipe its drives.",
                    };
                    let text =
                        format!("{} was removed; no object depends on it. {next}", self.name());
                    return context.out.done("Removed", &object, &text);
                }
                Ok(now) => {
                    n_unreached = 0;
                    progress.show(&now)?;
                }
                Err(error) if error.exit_code() == 3 && n_unreached < UNREACHED_MAX => {
                    n_unreached += 1;
                }
                Err(error) => return Err(error),
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    async fn remaining(&self, api: &Api) -> Result<Remaining, ClientError> {
        Ok(match self.kind {
            Kind::Node => {
                let node = api.get(&api::GET_NODE, [&self.id]).await?;
                Remaining {
                    id: node.id.into(),
                    is_removed: node.state == NodeState::Removed,
                    positions: node.positions,
                    votes: votes(node.votes_in_control, &node.votes_in_index_groups),
                }
            }
            Kind::Drive => {
                let drive = api.get(&api::GET_DRIVE, [&self.id]).await?;
                Remaining {
                    id: drive.id.into(),
                    is_removed: drive.state == DriveState::Removed,
                    positions: drive.positions,
                    votes: String::new(),
                }
            }
        })
    }

    /// Whether it is gone. A node goes by itself; a drive is let go of when it is empty.
    async fn is_out(&self, api: &Api, now: &Remaining) -> Result<bool, ClientError> {
        if self.kind == Kind::Drive && now.positions == 0 && !now.is_removed {
            api.call(&api::REMOVE_DRIVE, [&self.id], &()).await?;
            return Ok(true);
        }
        Ok(now.is_removed)
    }
}

/// The error that the server would return for this plan.
fn refuse(plan: &LeavePlan, force: bool) -> Result<(), ClientError> {
    let Some(first) = plan.obstacles.iter().find(|o| o.blocks(force)) else {
        return Ok(());
    };
    Err(ClientError::refused(412, &first.code, &first.message).with_remedy(&first.remedy))
}

fn plan_text(plan: &LeavePlan, way: Way) -> String {
    let bytes = plan.bytes.map_or_else(|| "size unknown".to_owned(), human_bytes);
    let what = if way == Way::Lost { "rebuild" } else { "move" };
    let mut lines = vec![format!("To {what}: {} positions ({bytes})", plan.positions)];
    let takers =
        plan.takers.iter().map(|taker| format!("node {} ({})", taker.node, taker.positions));
    let takers: Vec<String> = takers.collect();
    if !takers.is_empty() {
        lines.push(format!("Destinations: {}", takers.join(", ")));
    }
    let votes = votes(plan.votes_in_control, &plan.index_groups);
    if !votes.is_empty() {
        lines.push(format!("Voters to move: {votes}"));
    }
    let health = api::Health {
        can_lose_drives: plan.can_lose_drives.map(u32::from),
        can_lose_nodes: plan.can_lose_nodes.map(u32::from),
        ..api::Health::default()
    };
    lines.push(format!("Can lose meanwhile: {}", can_lose(&health, 2)));
    let obstacles = plan.obstacles.iter().map(|obstacle| &obstacle.message);
    lines.extend(plan.notes.iter().chain(obstacles).map(|line| format!("! {line}")));
    lines.join("\n")
}

/// What a node votes in: `control, index 1,3`.
pub(super) fn votes(in_control: bool, index_groups: &[u32]) -> String {
    let mut votes = Vec::new();
    if in_control {
        votes.push("control".to_owned());
    }
    if !index_groups.is_empty() {
        votes.push(format!("index {}", list_text(index_groups)));
    }
    votes.join(", ")
}

/// How far it is: a bar on a terminal, else a line whenever something has changed.
struct Progress<'a> {
    context: &'a Context,
    total: u64,
    bar: Option<ProgressBar>,
    last_printed: Value,
}

impl<'a> Progress<'a> {
    fn new(total: u64, context: &'a Context) -> Self {
        // It has to fit a line of 80 characters to be drawn over.
        let style = "{bar:24} {pos} of {len} positions{msg}";
        let bar = context.out.bar(style, total);
        Self { context, total, bar, last_printed: Value::Null }
    }

    fn show(&mut self, now: &Remaining) -> Result<(), ClientError> {
        let left = now.positions as u64;
        let votes = &now.votes;
        let waits_for =
            if votes.is_empty() { String::new() } else { format!(", voters to move: {votes}") };
        if let Some(bar) = &self.bar {
            // More than there were at first, when some were on their way to it.
            bar.set_length(self.total.max(left));
            bar.set_position(self.total.saturating_sub(left));
            bar.set_message(match bar.position() {
                _ if !waits_for.is_empty() => waits_for,
                0 => String::new(),
                _ => format!(", about {} s left", bar.eta().as_secs()),
            });
            return Ok(());
        }
        let line = json!({ "id": now.id, "positionsLeft": left, "votes": votes });
        if self.last_printed == line {
            return Ok(());
        }
        self.last_printed = line.clone();
        if self.context.out.json {
            return self.context.out.result("Progress", &line, String::new);
        }
        let line = format!("{left} positions left{waits_for}");
        self.context.out.note(&line);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan() -> LeavePlan {
        let takers = [(1, 20), (2, 12)].map(|(node, positions)| api::Taker { node, positions });
        let obstacle = api::Obstacle::new("TooFewNodes", "2 nodes would be left".into(), "add one");
        LeavePlan {
            positions: 32,
            bytes: Some(3 << 40),
            takers: takers.into(),
            index_groups: vec![1, 3],
            votes_in_control: true,
            can_lose_drives: Some(2),
            can_lose_nodes: Some(1),
            obstacles: vec![obstacle],
            notes: vec!["it is late".into()],
            ..LeavePlan::default()
        }
    }

    #[test]
    fn what_follows() {
        insta::assert_snapshot!(plan_text(&plan(), Way::Drain), @r"
        To move: 32 positions (3.0 TiB)
        Destinations: node 1 (20), node 2 (12)
        Voters to move: control, index 1,3
        Can lose meanwhile: 2 more drives or 1 more node
        ! it is late
        ! 2 nodes would be left
        ");
    }

    #[test]
    fn what_is_in_the_way_can_be_forced_or_not() {
        let mut plan = plan();
        let code = |plan: &LeavePlan, force| refuse(plan, force).err().map(|e| e.code().to_owned());
        assert_eq!(code(&plan, false).as_deref(), Some("TooFewNodes"));
        assert_eq!(code(&plan, true), None);
        plan.obstacles[0].can_be_forced = false;
        assert_eq!(code(&plan, true).as_deref(), Some("TooFewNodes"));
        assert_eq!(refuse(&plan, true).unwrap_err().exit_code(), 6);
        plan.obstacles.clear();
        assert_eq!(code(&plan, false), None);
    }
}
