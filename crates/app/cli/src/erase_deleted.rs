//! `lakeport table erase-deleted`: rewrites and deletes a table's files as its maintenance does, but without any grace, and
//! then has the store erase their traces.

use crate::admin::recovery_window::remains;
use crate::catalog::table::Uses;
use crate::{ClientError, Context};
use clap::Args;
use lakeport_admin_api::{self as api, TableRef};
use std::time::Duration;
use tokio::time::Instant;

const POLL_EVERY: Duration = Duration::from_secs(1);

#[derive(Args)]
#[command(
    before_help = "Examples:
  lakeport table erase-deleted here/analytics/orders --dry-run
  lakeport table erase-deleted here/lake/sales/orders --yes --wait 2h",
    after_help = "Delete the rows with an engine first. Afterwards the table's earlier versions can be neither read nor
restored, and streams that are behind must reload."
)]
pub(crate) struct EraseArgs {
    /// A Delta table, or an Iceberg table as ALIAS/WAREHOUSE/NAMESPACE/TABLE
    #[arg(value_name = "ALIAS/BUCKET/PATH")]
    table: String,
    /// Say what would be erased and what would remain, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Also delete incomplete uploads, and young files that no version references. This corrupts the table if a running job then commits them
    #[arg(long)]
    uncommitted: bool,
    /// Wait this long for the bytes to leave all drives, and fail if any remain
    #[arg(long, value_name = "DURATION", value_parser = lakeport_types::parse_duration)]
    wait: Option<Duration>,
}

pub(crate) async fn run(args: EraseArgs, context: &Context) -> Result<(), ClientError> {
    let (alias, table) = crate::table_path::resolve(&args.table, context).await?;
    let client = context.api(&alias)?;
    let mut spec = api::TableErasureSpec {
        dry_run: true,
        uncommitted: args.uncommitted,
        ..Default::default()
    };
    let bucket = match &table.source {
        TableRef::Delta { bucket, location } => {
            spec.location = Some(location.clone());
            bucket
        }
        TableRef::Uniform { warehouse, namespace, table, .. } => {
            (spec.namespace, spec.table) =
                (namespace.split('.').map(str::to_owned).collect(), Some(table.clone()));
            warehouse
        }
        TableRef::Other(_) => {
            return Err(ClientError::NotImplemented { what: "erasing such a table" });
        }
    };
    // This also finds a missing permission before anything is changed.
    let mut plan = client.call(&api::ERASE_TABLE, [bucket], &spec).await?;
    let uses = Uses::of(&alias, &table.source, context).await;
    let name = &args.table;
    if !args.dry_run {
        uses.ask(&format!("Erase the earlier versions of '{name}', and all that was deleted in its folder, for good?"), context).await?;
    }
    spec.left = match (&spec.location, args.dry_run) {
        (Some(_), _) => {
            crate::delta_maintenance::erase(name, args.dry_run, args.uncommitted, context).await?
        }
        (None, false) => crate::catalog::erase_history(name, args.uncommitted, context).await?,
        (None, true) => Vec::new(),
    };
    if args.dry_run {
        plan.left.append(&mut spec.left);
        let mut lines = vec![format!(
            "The earlier versions of '{name}' would be erased, with {} noncurrent object versions, from this store and its replicas.",
            plan.deleted_versions
        )];
        lines.extend(
            uses.listed().map(|shares| {
                format!("Streams that are behind would have to reload, in: {shares}.")
            }),
        );
        lines.extend(plan.left.iter().map(|why| format!("This may remain: {why}.")));
        return context.out.result("TableErasurePlan", &plan, || lines.join("\n"));
    }
    spec.dry_run = false;
    // The user was asked above, before the data files were deleted.
    let done = client.confirmed().call(&api::ERASE_TABLE, [bucket], &spec).await?;
    report(done, &alias, &args, context).await
}

/// Waits as long as the user has asked, and says what remains.
async fn report(
    mut done: api::TableErasure,
    alias: &str,
    args: &EraseArgs,
    context: &Context,
) -> Result<(), ClientError> {
    let client = context.api(alias)?;
    let name = &args.table;
    let began = Instant::now();
    let first_open =
        |done: &api::TableErasure| done.erasures.iter().position(|one| !one.remains.is_empty());
    while done.left.is_empty() && first_open(&done).is_some() && Some(began.elapsed()) < args.wait {
        tokio::time::sleep(POLL_EVERY).await;
        for now in client.get(&api::LIST_ERASURES, []).await?.erasures {
            if let Some(own) = done.erasures.iter_mut().find(|one| one.id == now.id) {
                *own = now;
            }
        }
    }
    let Some(open) = first_open(&done) else {
        return context.out.done(
            "TableErasure",
            &done,
            &format!("The erasure of the deleted rows of '{name}' is complete."),
        );
    };
    let text = format!(
        "Deleted rows of '{name}' still remain in:{}\nSee `lakeport admin erase {alias} --list`.",
        remains(&done.erasures[open])
    );
    context.out.done("TableErasure", &done, &text)?;
    match (done.left.is_empty(), args.wait) {
        (true, None) => Ok(()),
        (true, Some(_)) => Err(ClientError::job_failed(
            "the erasure",
            "the time has run out, and it goes on in the background",
        )),
        (false, _) => Err(ClientError::job_failed(
            "the erasure",
            "some rows stay until you act as described above, and run it again",
        )),
    }
}
