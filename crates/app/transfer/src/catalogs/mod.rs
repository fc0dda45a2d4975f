//! `lakeport table migrate`: registers what another Iceberg catalog has, without copying a file.
//!
//! It lists the source (`source` or `export`, `selection`), compares each item with the target and has the server check it (`plan`),
//! and only then changes the target. The source is only read. The mirror uses the same sources and `target`.

pub(crate) mod connection;
pub(crate) mod export;
pub(crate) mod plan;
pub(crate) mod pointer;
pub(crate) mod selection;
pub(crate) mod source;
pub(crate) mod target;

use clap::Args;
use connection::SourceArgs;
use export::Export;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_client::s3::S3;
use lakeport_client::store::Store;
use lakeport_client::{ClientError, Context, alias_of};
use plan::{Action, Step};
use selection::{Selection, SelectionArgs};
use serde_json::{Value, json};
use source::{Item, Kind, Source};
use target::Target;

/// Items that are checked or registered at a time: enough to hide latency, and little load for the source.
pub(crate) const CONCURRENCY: usize = 8;

#[derive(Args)]
#[command(
    before_help = "Examples:
  lakeport table migrate here/lake --source-uri https://catalog.example.com/iceberg --dry-run
  lakeport table migrate here/lake --source-uri https://catalog.example.com/iceberg --namespaces sales,hr
  lakeport table migrate here/lake --catalog-export tables.txt",
    after_help = "The files must be in the warehouse's bucket, under the paths that the source names. Stop the writers and \
                  maintenance of the source before you write here. If anything fails its check, nothing changes and \
                  the exit code is 9.",
    mut_arg("uri", |uri| uri.required(false).required_unless_present("catalog_export"))
)]
pub struct MigrateArgs {
    /// ALIAS/WAREHOUSE to register them in
    #[arg(required = true, value_name = "WAREHOUSE")]
    pub words: Vec<String>,
    #[command(flatten)]
    source: Option<SourceArgs>,
    /// File with a line `NAMESPACE.TABLE METADATA-FILE` for each table of a SQL or Hive catalog, in place of --source-uri
    #[arg(long, value_name = "FILE", conflicts_with = "uri")]
    catalog_export: Option<String>,
    #[command(flatten)]
    selection: SelectionArgs,
    /// Check everything and print the plan, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// Migrate what passes its check, even if something else fails
    #[arg(long)]
    keep_going: bool,
}

enum Origin {
    Catalog(Box<Source>),
    /// The metadata files are read from this store.
    Export(Export, Box<S3>),
}

impl Origin {
    async fn open(args: &MigrateArgs, alias: &str, context: &Context) -> Result<Self, ClientError> {
        match (&args.catalog_export, &args.source) {
            (Some(path), _) => {
                let s3 = S3::new(Store::new(alias_of(alias)?, &context.trust)?);
                Ok(Self::Export(Export::read(path)?, Box::new(s3)))
            }
            (None, Some(source)) => {
                Ok(Self::Catalog(Box::new(Source::open(source, context).await?)))
            }
            (None, None) => Err(ClientError::usage(
                "there is no source",
                "pass --source-uri or --catalog-export",
            )),
        }
    }

    async fn items(
        &self,
        selection: &Selection,
        context: &Context,
    ) -> Result<Vec<Item>, ClientError> {
        let listing = match self {
            Self::Catalog(source) => source.items(selection).await?,
            Self::Export(export, _) => return Ok(export.items(selection)),
        };
        listing.warn_of(Kind::Namespace, context);
        listing.warn_of(Kind::View, context);
        match listing.unlisted.into_iter().find(|one| !one.is_optional) {
            Some(denied) => Err(denied.error.with_remedy(
                "give the source's credentials the right to list it, or name its tables and views with --identifiers",
            )),
            None => Ok(listing.items),
        }
    }

    async fn load(&self, item: &Item) -> Result<Value, ClientError> {
        match self {
            Self::Catalog(source) => source.load(item).await,
            Self::Export(export, s3) => Box::pin(export.load(item, s3)).await,
        }
    }
}

/// `alias` and `warehouse` are those that the arguments' words name.
pub async fn run(
    args: &MigrateArgs,
    alias: &str,
    warehouse: String,
    context: &Context,
) -> Result<(), ClientError> {
    let selection = Selection::new(&args.selection)?;
    let source = Origin::open(args, alias, context).await?;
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
    let steps = stream::iter(items).map(|item| async {
        let loaded = source.load(&item).await;
        target.plan(item, loaded).await
    });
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
