//! `lakeport table migrate`: registers what another Iceberg REST catalog has, without copying a file.
//!
//! It lists the source (`source`, `selection`), compares each item with the target and has the server check it (`plan`),
//! and only then changes the target. The source is only read.

pub(crate) mod connection;
pub(crate) mod plan;
pub(crate) mod selection;
pub(crate) mod source;

use clap::Args;
use connection::SourceArgs;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_client::{ClientError, Context};
use plan::{Action, Step, Target};
use selection::{Selection, SelectionArgs};
use serde_json::json;
use source::{Kind, Source};

/// Items that are checked or registered at a time: enough to hide latency, and little load for the source.
const CONCURRENCY: usize = 8;

#[derive(Args)]
#[command(
    before_help = "Examples:
  lakeport table migrate here/lake --source-uri https://catalog.example.com/iceberg --dry-run
  lakeport table migrate here/lake --source-uri https://catalog.example.com/iceberg --namespaces sales,hr",
    after_help = "The files must be in the warehouse's bucket, under the paths that the source names. Stop the writers and \
                  maintenance of the source before you write here. If anything fails its check, nothing changes and \
                  the exit code is 9."
)]
pub struct MigrateArgs {
    /// ALIAS/WAREHOUSE to register them in
    #[arg(required = true, value_name = "WAREHOUSE")]
    pub words: Vec<String>,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    selection: SelectionArgs,
    /// Check everything and print the plan, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// Migrate what passes its check, even if something else fails
    #[arg(long)]
    keep_going: bool,
}

/// `alias` and `warehouse` are those that the arguments' words name.
pub async fn run(
    args: &MigrateArgs,
    alias: &str,
    warehouse: String,
    context: &Context,
) -> Result<(), ClientError> {
    let selection = Selection::new(&args.selection)?;
    let source = Source::open(&args.source, context).await?;
    let target = Target::open(context.catalog(alias)?, warehouse).await?;
    let items = source.items(&selection, context).await?;
    selection.check_found(&items)?;
    if items.is_empty() {
        let error = ClientError::refused(404, "NotFound", "the source has no namespaces");
        return Err(
            error.with_remedy("check --source-warehouse, and what its credentials may list")
        );
    }

    let bar = context.out.bar("checking {wide_bar} {pos}/{len}", items.len() as u64);
    let steps = stream::iter(items).map(|item| target.plan(&source, item));
    let steps = steps.buffered(CONCURRENCY).inspect(|_| bar.iter().for_each(|bar| bar.inc(1)));
    let mut steps: Vec<Step> = steps.try_collect().await?;
    drop(bar);
    plan::refuse_overlaps(&mut steps);

    let has_failures = steps.iter().any(|step| step.action == Action::Fail);
    let is_applied = !args.dry_run && (args.keep_going || !has_failures);
    // The listing has parents before their children, and namespaces before tables.
    let n_namespaces = steps.partition_point(|step| step.item.kind == Kind::Namespace);
    let (namespaces, entries) = steps.split_at_mut(n_namespaces);
    for (steps, concurrency) in [(namespaces, 1), (entries, CONCURRENCY)] {
        let done = stream::iter(steps).map(|step| async {
            if is_applied {
                target.apply(step).await?;
            }
            Ok::<_, ClientError>(&*step)
        });
        let mut done = done.buffered(concurrency);
        while let Some(step) = done.try_next().await? {
            report(step, is_applied, context)?;
        }
    }
    summarize(&steps, is_applied, context)
}

fn report(step: &Step, is_applied: bool, context: &Context) -> Result<(), ClientError> {
    let item = &step.item;
    let verb = match (step.action, is_applied) {
        (Action::Create, true) => "created",
        (Action::Create, false) => "would create",
        (Action::Register, true) => "registered",
        (Action::Register, false) => "would register",
        (Action::Update, true) => "updated",
        (Action::Update, false) => "would update",
        (Action::Skip, _) => "unchanged",
        (Action::Fail, _) => "FAILED",
    };
    for warning in &step.warnings {
        context.out.warning(&warning.about(item));
    }
    let mut object = json!({
        "type": item.kind.noun(),
        "namespace": item.levels,
        "name": item.name,
        "action": step.action,
        "metadataLocation": step.pointer.as_ref().map(|pointer| &pointer.file),
        "warnings": step.warnings,
    });
    let mut text = format!("{verb:<14} {item}");
    let Some(error) = &step.error else {
        return context.out.done("MigrationItem", &object, &text);
    };
    object["status"] = "error".into();
    object["error"] = error.to_json()["error"].take();
    text = format!("{text}: {error}\n{:<14} {}", "", error.remedy());
    context.out.result("MigrationItem", &object, || text.trim_end().to_owned())
}

fn summarize(steps: &[Step], is_applied: bool, context: &Context) -> Result<(), ClientError> {
    let count = |action| steps.iter().filter(|step| step.action == action).count();
    let [created, registered, updated, unchanged, failed] =
        [Action::Create, Action::Register, Action::Update, Action::Skip, Action::Fail].map(count);
    let object = json!({
        "applied": is_applied, "created": created, "registered": registered,
        "updated": updated, "unchanged": unchanged, "failed": failed,
    });
    let text = if is_applied {
        format!(
            "{created} created, {registered} registered, {updated} updated, {unchanged} unchanged."
        )
    } else {
        format!(
            "{created} to create, {registered} to register, {updated} to update. Nothing was changed."
        )
    };
    context.out.done("MigrationSummary", &object, &text)?;
    if failed == 0 {
        return Ok(());
    }
    let or_else = if is_applied { "" } else { ", or migrate the rest with --keep-going" };
    Err(ClientError::ChecksFailed(format!(
        "{failed} of {} failed: fix that and run the command again{or_else}",
        steps.len()
    )))
}
