//! Takes a node or a drive out: shows what follows, asks, tells the store, and waits.

use super::info::can_lose;
use super::{human_bytes, items, text};
use crate::api::{Api, Basis};
use crate::confirm::confirm;
use crate::{ClientError, Context};
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use reqwest::Method;
use serde_json::{Value, json};
use std::io::IsTerminal;
use std::time::Duration;

/// Between two looks at what is waited for.
const POLL_EVERY: Duration = Duration::from_secs(2);
/// Looks in a row that may fail to reach the store: longer than the restart of a node.
const UNREACHED_MAX: u32 = 30;
/// What is to be done about a drive that is out: the server has files open on it for as long as it runs.
pub(super) const BEFORE_UNMOUNTING: &str = "Before you unmount it, restart its node without it in the command line: metadata may lie on it too.";

/// How to go about it.
#[derive(Args)]
pub(super) struct LeaveArgs {
    /// Show the plan without changing anything; exits non-zero if it is unsafe
    #[arg(long, conflicts_with_all = ["yes", "wait"])]
    dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
    /// Proceed even if the safety checks fail
    #[arg(long)]
    force: bool,
    /// Wait until all data has moved; Ctrl-C leaves it running
    #[arg(long)]
    wait: bool,
}

/// Who leaves, and how, or stays after all.
pub(super) struct Leaver {
    /// `node` or `drive`.
    pub(super) kind: &'static str,
    /// Where the API has it.
    pub(super) list: &'static str,
    pub(super) id: String,
    /// `drain`, `lost` or `keep`, as in the API.
    pub(super) way: &'static str,
}

impl Leaver {
    /// Tells it to leave, after a look at what follows.
    pub(super) async fn leave(
        &self,
        api: &Api,
        args: &LeaveArgs,
        context: &Context,
    ) -> Result<(), ClientError> {
        let path = [self.list, &self.id, self.way];
        let plan: Value = api.get(&path).await?;
        context
            .out
            .result("LeavePlan", &plan, || plan_text(&plan, self.way == "lost"))?;
        let is_told = plan["isTold"] == Value::Bool(true);
        if !is_told {
            refuse(&plan, args.force)?;
        }
        if args.dry_run {
            return Ok(());
        }
        if !is_told {
            if !args.yes {
                confirm(&format!("{}?", self.order()), "--yes").await?;
            }
            let order = json!({ "force": args.force });
            api.post_for::<Value>(&path, &order, Basis::of(&plan))
                .await?;
        }
        if args.wait {
            let other = self.who_stays(api, context).await?;
            return self
                .wait(other.as_ref().unwrap_or(api), &plan, context)
                .await;
        }
        let object = json!({ "id": self.id, "way": self.way });
        let text = format!(
            "{} leaves; --wait, or `lakeport admin cluster info`, shows how far it is.",
            self.name()
        );
        context.out.done("Leaving", &object, &text)
    }

    /// Lets it stay.
    pub(super) async fn stay(&self, api: &Api, context: &Context) -> Result<(), ClientError> {
        let path = [self.list, &self.id, self.way];
        api.send_only(Method::POST, &path, &json!({})).await?;
        let text = format!("{} stays.", self.name());
        let object = json!({ "id": self.id });
        context.out.done("Kept", &object, &text)
    }

    fn name(&self) -> String {
        let kind = if self.kind == "node" { "Node" } else { "Drive" };
        format!("{kind} {}", self.id)
    }

    fn order(&self) -> String {
        match self.way {
            "lost" => format!("Give up {} {} with all that is on it", self.kind, self.id),
            _ => format!("Take {} {} out", self.kind, self.id),
        }
    }

    /// Another node to be asked, when the one that leaves is asked itself: its process ends as soon as it has left.
    async fn who_stays(&self, api: &Api, context: &Context) -> Result<Option<Api>, ClientError> {
        if self.kind != "node" {
            return Ok(None);
        }
        let nodes = super::node::list(api).await?;
        let (leaving, others): (Vec<&Value>, Vec<&Value>) =
            nodes.iter().partition(|node| text(node, "id") == self.id);
        let is_asked = |node: &&Value| api.is_at(&text(node, "doorAddress"));
        if !leaving.iter().any(is_asked) {
            return Ok(None);
        }
        let other = others.into_iter().find(|node| node["state"] == "ok");
        let url = other.map(|node| text(node, "doorAddress"));
        url.map(|url| api.at(&url, &context.trust)).transpose()
    }

    /// Looks until nothing is left on it.
    async fn wait(&self, api: &Api, plan: &Value, context: &Context) -> Result<(), ClientError> {
        let total = plan["positions"].as_u64().unwrap_or_default();
        let mut progress = Progress::new(total, context);
        let mut n_unreached = 0;
        loop {
            match api.get::<Value>(&[self.list, &self.id]).await {
                Ok(now) if self.is_out(api, &now).await? => {
                    progress.end();
                    let object = json!({ "id": self.id });
                    let next = match self.kind {
                        "drive" => BEFORE_UNMOUNTING,
                        _ => "Its service can be disabled, and its drives wiped.",
                    };
                    let text = format!("{} is out: no object needs it. {next}", self.name());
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

    /// Whether it is gone. A node goes by itself; a drive is let go of when it is empty.
    async fn is_out(&self, api: &Api, now: &Value) -> Result<bool, ClientError> {
        if self.kind == "drive" && now["positions"] == 0 && now["state"] != "removed" {
            api.delete(&[self.list, &self.id]).await?;
            return Ok(true);
        }
        Ok(now["state"] == "removed")
    }
}

/// The server's own no, before it is asked.
fn refuse(plan: &Value, force: bool) -> Result<(), ClientError> {
    let obstacles = items(plan, "obstacles");
    let mut in_the_way = obstacles
        .iter()
        .filter(|obstacle| !force || obstacle["canBeForced"] == Value::Bool(false));
    let Some(first) = in_the_way.next() else {
        return Ok(());
    };
    Err(ClientError::Refused {
        status: 412,
        code: text(first, "code"),
        message: text(first, "message"),
        remedy: text(first, "remedy"),
    })
}

fn plan_text(plan: &Value, is_lost: bool) -> String {
    let bytes = match plan["bytes"].as_u64() {
        Some(bytes) => human_bytes(bytes),
        None => "bytes unknown".to_owned(),
    };
    let what = if is_lost { "rebuild" } else { "move" };
    let positions = text(plan, "positions");
    let mut lines = vec![format!("To {what}: {positions} positions ({bytes})")];
    let takers: Vec<String> = items(plan, "takers")
        .iter()
        .map(|taker| {
            format!(
                "node {} ({})",
                text(taker, "node"),
                text(taker, "positions")
            )
        })
        .collect();
    if !takers.is_empty() {
        lines.push(format!("They go to: {}", takers.join(", ")));
    }
    let votes = votes(plan, "indexGroups");
    if !votes.is_empty() {
        lines.push(format!("Votes to move: {votes}"));
    }
    let health = json!({
        "can_lose_drives": plan["canLoseDrives"],
        "can_lose_nodes": plan["canLoseNodes"],
    });
    lines.push(format!("Meanwhile can be lost: {}", can_lose(&health, 2)));
    let notes = items(plan, "notes");
    let notes = notes.iter().filter_map(Value::as_str).map(str::to_owned);
    let obstacles = items(plan, "obstacles");
    let obstacles = obstacles.iter().map(|obstacle| text(obstacle, "message"));
    lines.extend(notes.chain(obstacles).map(|line| format!("! {line}")));
    lines.join("\n")
}

/// What a node votes in: `control, index 1,3`.
pub(super) fn votes(object: &Value, groups: &str) -> String {
    let mut votes = Vec::new();
    if object["votesInControl"] == Value::Bool(true) {
        votes.push("control".to_owned());
    }
    let groups = text(object, groups);
    if !groups.is_empty() {
        votes.push(format!("index {groups}"));
    }
    votes.join(", ")
}

/// How far it is: a bar on a terminal, else a line whenever something has changed.
struct Progress<'a> {
    context: &'a Context,
    total: u64,
    bar: Option<ProgressBar>,
    said: Value,
}

impl<'a> Progress<'a> {
    fn new(total: u64, context: &'a Context) -> Self {
        let out = &context.out;
        let has_bar = !out.json && !out.quiet && std::io::stderr().is_terminal();
        // It has to fit a line of 80 characters to be drawn over.
        let style = "{bar:24} {pos} of {len} positions{msg}";
        let bar = has_bar.then(|| {
            let style = ProgressStyle::with_template(style);
            let bar = ProgressBar::new(total);
            bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
        });
        Self {
            context,
            total,
            bar,
            said: Value::Null,
        }
    }

    fn show(&mut self, now: &Value) -> Result<(), ClientError> {
        let left = now["positions"].as_u64().unwrap_or_default();
        let votes = votes(now, "votesInIndexGroups");
        let waits_for = match votes.is_empty() {
            true => String::new(),
            false => format!(", votes to move: {votes}"),
        };
        if let Some(bar) = &self.bar {
            // More than there were at first, when some were on their way to it.
            bar.set_length(self.total.max(left));
            bar.set_position(self.total.saturating_sub(left));
            bar.set_message(match bar.position() {
                _ if !waits_for.is_empty() => waits_for,
                0 => String::new(),
                _ => format!(", about {} s to go", bar.eta().as_secs()),
            });
            return Ok(());
        }
        let line = json!({ "id": now["id"], "positionsLeft": left, "votes": votes });
        if self.said == line {
            return Ok(());
        }
        self.said = line.clone();
        if self.context.out.json {
            return self.context.out.result("Progress", &line, String::new);
        }
        let line = format!("{left} positions left{waits_for}");
        self.context.out.note(&line);
        Ok(())
    }

    fn end(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan() -> Value {
        json!({
            "revision": 7, "isTold": false, "positions": 32, "bytes": 3_u64 << 40,
            "takers": [{ "node": 1, "positions": 20 }, { "node": 2, "positions": 12 }],
            "indexGroups": [1, 3], "votesInControl": true, "canLoseDrives": 2, "canLoseNodes": 1,
            "notes": ["it is late"],
            "obstacles": [
                { "code": "TooFewNodes", "message": "2 nodes would be left", "remedy": "add one",
                  "canBeForced": true },
            ],
        })
    }

    #[test]
    fn what_follows() {
        insta::assert_snapshot!(plan_text(&plan(), false), @r"
        To move: 32 positions (3.0 TiB)
        They go to: node 1 (20), node 2 (12)
        Votes to move: control, index 1,3
        Meanwhile can be lost: 2 more drives or 1 more node
        ! it is late
        ! 2 nodes would be left
        ");
    }

    #[test]
    fn what_is_in_the_way_can_be_forced_or_not() {
        let mut plan = plan();
        let code = |plan: &Value, force| refuse(plan, force).err().map(|e| e.code().to_owned());
        assert_eq!(code(&plan, false).as_deref(), Some("TooFewNodes"));
        assert_eq!(code(&plan, true), None);
        plan["obstacles"][0]["canBeForced"] = json!(false);
        assert_eq!(code(&plan, true).as_deref(), Some("TooFewNodes"));
        assert_eq!(refuse(&plan, true).unwrap_err().exit_code(), 6);
        plan["obstacles"] = json!([]);
        assert_eq!(code(&plan, false), None);
    }
}
