//! `lakeport recover`: going on when most voters of the metadata are gone for good.

use crate::args::IoChoice;
use crate::expand::expand_all;
use crate::meta::MetaStore;
use crate::store::Opener;
use crate::survey::{Caution, Plan, survey};
use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use lakeport_cluster::{
    ClusterNode, NodeCopies, RecoveryMark, RecoveryPlan, StartRecord, execute_recovery,
    plan_recovery,
};
use lakeport_env::{Clock, SystemClock, SystemRandom};
use lakeport_kv::Kv;
use lakeport_metadata::Freshness;
use lakeport_proto::control::{HistoryCommand, command, history_command, outcome};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Goes on without nodes that are gone for good.
#[derive(Args, Debug)]
#[command(
    before_help = "Examples:
  lakeport recover show /mnt/d{1...4} > $(hostname).json
  lakeport recover apply /mnt/d{1...4} --from node3.json node4.json
  lakeport recover apply /mnt/d{1...4} --from node3.json node4.json --yes",
    after_help = "Use this only when a majority of the metadata voters is permanently lost. Stop all surviving
nodes, run `show` on each, copy every output file to all of them, and run `apply` on each.
Then start them again. See docs/operations/recovery.md for the next steps."
)]
pub struct RecoverArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Print the state of this node's metadata as one JSON object
    #[command(before_help = "Examples:
  lakeport recover show /mnt/d{1...4} > $(hostname).json")]
    Show(Store),
    /// Show the recovery plan; with --yes, apply it to this node
    #[command(before_help = "Examples:
  lakeport recover apply /mnt/d{1...4} --from node3.json node4.json
  lakeport recover apply /mnt/d{1...4} --from node3.json node4.json --yes")]
    Apply {
        #[command(flatten)]
        store: Store,
        /// Output of `show` from every surviving node, including this one
        #[arg(long, required = true, num_args = 1.., value_name = "FILE")]
        from: Vec<PathBuf>,
        /// Go on although the objects that were written since the last expansion will be unreadable
        #[arg(long)]
        forget_layout: bool,
    },
}

/// The drives of this node, which is stopped.
#[derive(Args, Debug)]
struct Store {
    /// Drive directories of this node; {1...4} is a range
    #[arg(required = true, value_name = "DRIVE")]
    drives: Vec<String>,
    /// The server's --meta-dir, if it has one (repeatable)
    #[arg(long, env = "LAKEPORT_META_DIR", value_name = "DIR", value_delimiter = ',')]
    meta_dir: Vec<PathBuf>,
}

/// Without `yes`, `apply` only shows its plan.
pub fn recover(args: &RecoverArgs, yes: bool) -> Result<()> {
    crate::private::restrict_new_files();
    match &args.command {
        Command::Show(store) => {
            let copies = read(&store.open()?)?;
            say(&serde_json::to_string(&copies)?)
        }
        Command::Apply { store, from, forget_layout } => {
            let kv = store.open()?;
            let plan = plan(from, &read(&kv)?)?;
            show(&plan)?;
            if plan.forgets_layout && !forget_layout {
                bail!(
                    "the surviving control state is from before an expansion, so the objects that were written or re-encoded since would be \
                     unreadable\n  fix: bring back another node and add its `show` output, or pass --forget-layout to give them up"
                );
            }
            if yes {
                if !plan.steps.is_empty() {
                    RecoveryMark(Some(SystemClock::new().wall().0)).write(&*kv)?;
                }
                let n = execute_recovery(&plan, &kv)?;
                if n > 0 {
                    // The operator has chosen this copy, even if it was rolled back.
                    StartRecord::Unknown.write(&*kv)?;
                }
                say(&format!("Done: {n} groups continue from this node's replica."))
            } else if plan.steps.is_empty() {
                Ok(())
            } else {
                say("Nothing was changed. Run again with --yes on every surviving node.")
            }
        }
    }
}

/// A recovery can lose commits that recipients have read, whose version numbers are then used again. Each surviving node
/// reports it before it serves, so that they are told to reload, and so that no bucket ID is used again.
pub(crate) async fn report_recovery(node: &ClusterNode, kv: &dyn Kv) -> Result<()> {
    let RecoveryMark(Some(at_ms)) = RecoveryMark::read(kv)? else {
        return Ok(());
    };
    let failed =
        "could not record the recovery\n  fix: start all surviving nodes, and this one again";
    let view = node.client().control(Freshness::Linearizable).await.context(failed)?;
    if !view.is_read_only() {
        let kind = Some(history_command::Kind::RecoveredMs(at_ms));
        let command = command::Kind::History(HistoryCommand { kind });
        let outcome = node.client().propose_control(command).await.context(failed)?;
        if let outcome::Kind::Refused(refused) = outcome {
            bail!("could not record the recovery: {}", refused.detail);
        }
        // Webhooks may have had events of the lost commits, so their sequencers get a new epoch.
        if let Some(command) = view.raise_sequencer_epoch(1)? {
            node.client().propose_control(command).await.context(failed)?;
        }
    }
    Ok(RecoveryMark(None).write(kv)?)
}

impl Store {
    fn open(&self) -> Result<Arc<dyn Kv>> {
        let caution = Caution {
            allow_folders: true,
            initialize_new: false,
            meta_dirs: &self.meta_dir,
            bootstrapped: None,
        };
        let paths = expand_all(&self.drives)?;
        let Plan::Open { present, .. } = survey(&paths, &caution)? else {
            bail!("{} holds no store", self.drives.join(" "));
        };
        let opener = Opener::new(IoChoice::Auto, Arc::new(SystemRandom));
        let store = MetaStore { opener: &opener, named: &self.meta_dir, present: &present };
        let kv = store.open();
        Ok(kv.context("could not open the metadata (stop the server first if it is running)")?)
    }
}

fn read(kv: &Arc<dyn Kv>) -> Result<NodeCopies> {
    NodeCopies::read(kv)?.context("the metadata store belongs to no cluster")
}

/// The plan for all nodes of these files. This one has to be as it was then: a node that ran since may have
/// heard of more.
fn plan(files: &[PathBuf], own: &NodeCopies) -> Result<RecoveryPlan> {
    let read = |path: &PathBuf| -> Result<NodeCopies> {
        let text = std::fs::read_to_string(path).with_context(|| path.display().to_string())?;
        let parsed = serde_json::from_str(&text);
        parsed
            .with_context(|| format!("{} is not output of `lakeport recover show`", path.display()))
    };
    let left: Vec<NodeCopies> = files.iter().map(read).collect::<Result<_>>()?;
    let Some(n) = left.iter().position(|node| node.node == own.node) else {
        bail!("the `show` output of this node ({}) is not among the files", own.node);
    };
    let plan = plan_recovery(&left)?;
    let is_done = plan.steps.iter().any(|step| {
        let own = own.copies.iter().find(|copy| copy.index_group == step.index_group);
        step.node == left[n].node && own.is_some_and(|own| own.voters.iter().eq([&step.node]))
    });
    if left[n] != *own && !is_done {
        bail!(
            "this node has run since {} was written\n  fix: stop all nodes and run `show` again on each",
            Path::new(&files[n]).display()
        );
    }
    Ok(plan)
}

fn show(plan: &RecoveryPlan) -> Result<()> {
    if plan.steps.is_empty() {
        say("Every group has a majority among these nodes: no recovery is needed, start them.")?;
    }
    for step in &plan.steps {
        let group = match step.index_group {
            None => "the control plane".to_owned(),
            Some(group) => format!("index group {group}"),
        };
        let lost: Vec<String> = step.lost_voters.iter().map(u64::to_string).collect();
        let node = step.node;
        let lost = lost.join(", ");
        say(&format!("{group}: nodes {lost} are lost, node {node} has the newest copy"))?;
    }
    if !plan.steps.is_empty() {
        say(
            "Acknowledged writes that only the lost nodes had are lost, including deletes and revocations.",
        )?;
    }
    for group in &plan.lost_index_groups {
        say(&format!("index group {group}: NO COPY IS LEFT, the objects of its buckets are lost"))?;
    }
    Ok(())
}

fn say(line: &str) -> Result<()> {
    writeln!(std::io::stdout(), "{line}").context("standard output")
}
