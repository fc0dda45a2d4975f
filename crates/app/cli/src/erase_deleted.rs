//! `lakeport table erase-deleted`: rewrites and deletes a table's files as its maintenance does, but without any grace, and
//! then has the store erase their traces.

mod targets;
mod text;

use crate::admin::recovery_window::remains;
use crate::catalog::table::Uses;
use crate::confirm::confirm;
use crate::output::escaped;
use crate::{ClientError, Context};
use clap::Args;
use lakeport_admin_api::{self as api, TableErasure, TableErasureSpec, TableRef};
use serde::Serialize;
use std::collections::HashMap;
use std::time::Duration;
use targets::Target;
use tokio::time::Instant;

const POLL_EVERY: Duration = Duration::from_secs(1);

#[derive(Args)]
#[command(
    before_help = "Examples:
  lakeport table erase-deleted here/analytics/orders --dry-run
  lakeport table erase-deleted here/lake/sales/orders --yes --wait 2h
  lakeport table erase-deleted here/lake/sales --recursive --dry-run",
    after_help = "Delete the rows with an engine first. Afterwards the table's earlier versions can be neither read nor
restored. Recipients whose unread changes have erased rows must reload, and --dry-run names them."
)]
pub(crate) struct EraseArgs {
    /// A Delta table, or an Iceberg table as ALIAS/WAREHOUSE/NAMESPACE/TABLE
    #[arg(value_name = "ALIAS/BUCKET/PATH")]
    table: String,
    /// Take all tables of a namespace, warehouse, bucket or folder. One that fails does not stop the others
    #[arg(long, short)]
    recursive: bool,
    /// Say what would be erased, what would remain and who would have to reload, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Also delete incomplete uploads, and young files that no version references. This corrupts the table if a running job then commits them
    #[arg(long)]
    uncommitted: bool,
    /// Wait this long for the bytes to leave all drives, and fail if any remain
    #[arg(long, value_name = "DURATION", value_parser = lakeport_types::parse_duration)]
    wait: Option<Duration>,
}

/// The plan or the result for one table, as `--json` prints it.
#[derive(Serialize)]
struct OfTable<'a> {
    table: &'a str,
    #[serde(flatten)]
    erasure: &'a TableErasure,
}

/// One run of the command.
struct Run<'a> {
    args: &'a EraseArgs,
    context: &'a Context,
    /// The paths of the tables that have failed.
    failed: Vec<String>,
}

pub(crate) async fn run(args: EraseArgs, context: &Context) -> Result<(), ClientError> {
    let mut run = Run { args: &args, context, failed: Vec::new() };
    let (targets, gap) = if args.recursive {
        let found = Box::pin(targets::below(&args.table, context)).await?;
        (found.targets, found.gap)
    } else {
        (vec![Box::pin(targets::one(&args.table, context)).await?], None)
    };
    let mut plans = Vec::new();
    for target in &targets {
        // This also finds a missing permission before anything is changed.
        let plan = Box::pin(run.plan(target)).await;
        plans.extend(run.settle(target, plan)?.map(|plan| (target, plan)));
    }
    if !args.dry_run && !plans.is_empty() {
        Box::pin(run.ask(&plans)).await?;
        let mut results = Vec::new();
        for (target, _) in plans {
            let done = Box::pin(run.erase(target)).await;
            results.extend(run.settle(target, done)?.map(|done| (target, done)));
        }
        Box::pin(run.wait(&mut results)).await?;
        for (target, done) in &results {
            let reported = run.report(target, done);
            run.settle(target, reported)?;
        }
    }
    let mut faults = Vec::from_iter(gap.map(|why| format!("tables may be missing, because {why}")));
    faults.extend((!run.failed.is_empty()).then(|| {
        format!(
            "{} of {} tables have failed: {}",
            run.failed.len(),
            targets.len(),
            run.failed.join(", ")
        )
    }));
    if faults.is_empty() {
        return Ok(());
    }
    let job = if args.dry_run { "the dry run" } else { "the erasure" };
    Err(ClientError::job_failed(job, faults.join("; ")))
}

impl Run<'_> {
    /// Reports the failure of one of several tables, so that the others go on.
    fn settle<T>(
        &mut self,
        target: &Target,
        result: Result<T, ClientError>,
    ) -> Result<Option<T>, ClientError> {
        match result {
            Err(error) if self.args.recursive && !matches!(error, ClientError::Interrupted) => {
                self.context.out.note(&escaped(&format!("'{}' has failed:", target.path), &[]));
                self.context.out.error(&error);
                self.failed.push(target.path.clone());
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Returns the bucket of a table, and the request for it.
    fn request<'t>(
        &self,
        target: &'t Target,
    ) -> Result<(&'t String, TableErasureSpec), ClientError> {
        let mut spec =
            TableErasureSpec { uncommitted: self.args.uncommitted, ..Default::default() };
        let bucket = match &target.source {
            TableRef::Delta { bucket, location } => {
                spec.location = Some(location.clone());
                bucket
            }
            TableRef::Uniform { warehouse, namespace, table, .. } => {
                spec.namespace = namespace.split('.').map(str::to_owned).collect();
                spec.table = Some(table.clone());
                warehouse
            }
            TableRef::Other(_) => {
                return Err(ClientError::NotImplemented { what: "erasing such a table" });
            }
        };
        Ok((bucket, spec))
    }

    /// Asks the store what the erasure of a table would do. A dry run prints that.
    async fn plan(&self, target: &Target) -> Result<TableErasure, ClientError> {
        let context = self.context;
        let name = &target.path;
        let (bucket, spec) = self.request(target)?;
        let spec = TableErasureSpec { dry_run: true, ..spec };
        let planned = context.api(&target.alias)?.call(&api::ERASE_TABLE, [bucket], &spec).await;
        let mut plan = planned.map_err(|error| match error.code() {
            "NoSuchTable" if !self.args.recursive => error.with_remedy(
                "check the path; for all tables of a namespace, warehouse or folder, pass --recursive",
            ),
            _ => error,
        })?;
        if !self.args.dry_run {
            return Ok(plan);
        }
        plan.left.extend(Box::pin(self.delete_files(target)).await?);
        let mut lines = vec![format!(
            "The earlier versions of '{name}' would be erased, with {} noncurrent object versions, from this store and its replicas.",
            plan.deleted_versions
        )];
        lines.extend(text::readers(&plan));
        lines.extend(plan.left.iter().map(|why| format!("This may remain: {why}.")));
        let object = OfTable { table: name, erasure: &plan };
        context.out.result("TableErasurePlan", &object, || lines.join("\n"))?;
        Ok(plan)
    }

    async fn ask(&self, plans: &[(&Target, TableErasure)]) -> Result<(), ClientError> {
        let reloads = text::consequences(plans.iter().map(|(_, plan)| plan));
        let path = &self.args.table;
        if let ([(target, _)], false) = (plans, self.args.recursive) {
            let uses = Uses::of(&target.alias, &target.source, self.context).await;
            let question = format!(
                "{reloads}Erase the earlier versions of '{path}', and all that was deleted in its folder, for good?"
            );
            return uses.ask(&question, self.context).await;
        }
        let question = format!(
            "{reloads}Erase the earlier versions of {} tables below '{path}', and all that was deleted in their folders, for good?",
            plans.len()
        );
        confirm(self.context, &escaped(&question, &[])).await
    }

    /// Rewrites and deletes the data files that have deleted rows, or in a dry run counts them. Returns what it has left.
    async fn delete_files(&self, target: &Target) -> Result<Vec<String>, ClientError> {
        let Target { path, alias, source } = target;
        let EraseArgs { dry_run, uncommitted, .. } = *self.args;
        let context = self.context;
        match source {
            TableRef::Delta { bucket, location } => {
                let folder = lakeport_table_read::TableRef::new(bucket, location);
                crate::delta_maintenance::erase(alias, folder, path, dry_run, uncommitted, context)
                    .await
            }
            _ if dry_run => Ok(Vec::new()),
            _ => crate::catalog::erase_history(path, uncommitted, context).await,
        }
    }

    async fn erase(&self, target: &Target) -> Result<TableErasure, ClientError> {
        let context = self.context;
        let name = &target.path;
        if self.args.recursive {
            context.out.note(&escaped(&format!("erasing '{name}'"), &[]));
        }
        let (bucket, mut spec) = self.request(target)?;
        spec.left = Box::pin(self.delete_files(target)).await?;
        // The user was asked before the data files were deleted.
        context.api(&target.alias)?.confirmed().call(&api::ERASE_TABLE, [bucket], &spec).await
    }

    /// Waits as long as the user has asked for the erasures that can end without the user.
    async fn wait(&self, results: &mut [(&Target, TableErasure)]) -> Result<(), ClientError> {
        let Some(alias) = results.first().map(|(target, _)| target.alias.clone()) else {
            return Ok(());
        };
        let client = self.context.api(&alias)?;
        let began = Instant::now();
        let is_pending = |done: &TableErasure| {
            done.left.is_empty() && done.erasures.iter().any(|one| !one.remains.is_empty())
        };
        while results.iter().any(|(_, done)| is_pending(done))
            && Some(began.elapsed()) < self.args.wait
        {
            tokio::time::sleep(POLL_EVERY).await;
            let listed = client.get(&api::LIST_ERASURES, []).await?.erasures;
            let mut by_id: HashMap<_, _> = listed.into_iter().map(|one| (one.id, one)).collect();
            for own in results.iter_mut().flat_map(|(_, done)| &mut done.erasures) {
                if let Some(now) = by_id.remove(&own.id) {
                    *own = now;
                }
            }
        }
        Ok(())
    }

    /// Says what remains of a table's deleted rows, and who must reload.
    fn report(&self, target: &Target, done: &TableErasure) -> Result<(), ClientError> {
        let name = &target.path;
        let alias = &target.alias;
        let open = done.erasures.iter().find(|one| !one.remains.is_empty());
        let mut lines = vec![match open {
            None => format!("The erasure of the deleted rows of '{name}' is complete."),
            Some(open) => format!(
                "Deleted rows of '{name}' still remain in:{}\nSee `lakeport admin erase {alias} --list`.",
                remains(open)
            ),
        }];
        lines.extend(text::readers(done));
        let object = OfTable { table: name, erasure: done };
        self.context.out.done("TableErasure", &object, &lines.join("\n"))?;
        if open.is_none() || (done.left.is_empty() && self.args.wait.is_none()) {
            return Ok(());
        }
        let why = if done.left.is_empty() {
            "the time has run out, and it goes on in the background"
        } else {
            "some rows stay until you act as described above, and run it again"
        };
        Err(ClientError::job_failed("the erasure", why))
    }
}
