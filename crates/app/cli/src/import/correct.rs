//! `lakeport table update`.

use super::report::Terminal;
use super::{into_delta, into_iceberg};
use crate::catalog::table::Uses;
use crate::table_browse::TableArg;
use crate::table_path;
use crate::{ClientError, Context};
use clap::{ArgGroup, Args};
use lakeport_admin_api as api;
use lakeport_env::SystemClock;
use lakeport_table_import::{Descriptions, Effects, Import, ImportOptions, Mode};
use lakeport_table_read::TableRef;
use serde_json::json;
use std::sync::Arc;

#[derive(Args)]
#[command(
    override_usage = "lakeport table update TABLE --type COLUMN=TYPE...
       lakeport table update TABLE [--description TEXT] [--column-description COLUMN=TEXT]...
       lakeport table update TABLE --undo-import",
    before_help = "Examples:
  lakeport table update here/lake/tpch/orders --type \"total=decimal(12,2)\"
  lakeport table update here/lake/tpch/orders --description Orders --column-description \"total=In EUR\"
  lakeport table update s3://analytics/sales --undo-import --dry-run",
    after_help = "Each change is one new version of the table, and its shares keep their rules. Changing a type or \
                  undoing an overwrite copies all rows through this machine's temporary folder.",
    group = ArgGroup::new("change").required(true).multiple(true)
)]
pub(crate) struct UpdateArgs {
    #[command(flatten)]
    table: TableArg,
    /// Convert a column to a type that holds each of its values exactly; repeatable
    #[arg(long = "type", value_name = "COLUMN=TYPE", group = "change")]
    types: Vec<String>,
    /// A new description of the table; "" clears it
    #[arg(long, value_name = "TEXT", group = "change", conflicts_with_all = ["types", "undo_import"])]
    description: Option<String>,
    /// A new description of a column; an empty text clears it; repeatable
    #[arg(long, value_name = "COLUMN=TEXT", group = "change", conflicts_with_all = ["types", "undo_import"])]
    column_description: Vec<String>,
    /// Undo the latest commit, which must be an append or overwrite by `table import`, or a change of type
    #[arg(long, group = "change", conflicts_with = "types")]
    undo_import: bool,
    /// Check the change, and print it with the shares that it affects; write nothing
    #[arg(long)]
    dry_run: bool,
    /// Fail unless this is the table's latest Delta version or Iceberg snapshot ID
    #[arg(long, value_name = "VERSION")]
    if_version: Option<String>,
    /// Confirm what the change does to the table's shares, as --yes does
    #[arg(long)]
    force: bool,
    /// Encrypt the new files with this KMS key (default: like the table's files)
    #[arg(long, value_name = "KEY", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    kms_key: Option<String>,
}

impl UpdateArgs {
    fn mode(&self) -> Mode {
        match (self.undo_import, self.types.is_empty()) {
            (true, _) => Mode::Undo,
            (_, false) => Mode::Convert,
            _ => Mode::Describe,
        }
    }

    /// What must be confirmed before these columns change: shares that may close, and undone rows that recipients keep.
    fn consequences(&self, uses: &Uses, columns: &[String]) -> Vec<String> {
        let mut all = uses.risks(columns);
        all.extend(uses.undone_history().filter(|_| self.undo_import));
        all
    }

    async fn run(
        &self,
        alias: &str,
        source: &api::TableRef,
        is_dry_run: bool,
        terminal: &Arc<Terminal>,
        context: &Context,
    ) -> Result<Effects, ClientError> {
        let scratch = tempfile::tempdir().map_err(|e| ClientError::local("temporary folder", e))?;
        let table = self.description.clone();
        let columns = self.column_description.clone();
        let options = ImportOptions {
            mode: self.mode(),
            types: self.types.clone(),
            descriptions: Descriptions { table, columns },
            if_version: self.if_version.clone(),
            is_dry_run,
            scratch: scratch.path().to_owned(),
            ..ImportOptions::default()
        };
        let import = Import::new(options, Arc::new(SystemClock::new()), terminal.clone())?;
        let path = self.table.path();
        let key = self.kms_key.clone();
        let summary = match source {
            api::TableRef::Delta { bucket, location } => {
                into_delta(import, &path, alias, TableRef::new(bucket, location), key, context)
                    .await?
            }
            _ => {
                let entry =
                    table_path::catalog_table(&[path], "table update TABLE", context).await?;
                into_iceberg(import, &entry, key, context).await?
            }
        };
        Ok(summary.effects)
    }
}

pub(crate) async fn update(args: UpdateArgs, context: &Context) -> Result<(), ClientError> {
    let terminal = Arc::new(Terminal::new(context.out));
    let done = Box::pin(update_table(args, &terminal, context)).await;
    done.map_err(|error| terminal.failure(error))
}

async fn update_table(
    mut args: UpdateArgs,
    terminal: &Arc<Terminal>,
    context: &Context,
) -> Result<(), ClientError> {
    let name = args.table.path();
    let (alias, table) = table_path::resolve_existing(&name, context).await?;
    let uses = Uses::of(&alias, &table.source, context).await;
    let is_confirmed = args.force || context.change.yes;
    let named = args.types.iter().filter_map(|one| Some(one.rsplit_once('=')?.0.trim().to_owned()));
    // An undo may change any column. The plan reads all rows, so it is made only if it may lead to a question.
    let may_ask = if args.undo_import {
        uses.sentence().is_some()
    } else {
        !uses.risks(&Vec::from_iter(named)).is_empty()
    };
    if may_ask && !is_confirmed && !args.dry_run {
        let plan = args.run(&alias, &table.source, true, terminal, context).await?;
        let consequences = args.consequences(&uses, &plan.columns);
        if !consequences.is_empty() {
            let what = [plan.changes, consequences].concat().join(" ");
            uses.ask(&format!("{what} Update table '{name}'?"), context).await?;
        }
        // The answer is about the version that was shown.
        args.if_version = Some(plan.version);
    }
    let effects = args.run(&alias, &table.source, args.dry_run, terminal, context).await?;
    let consequences = args.consequences(&uses, &effects.columns);
    let warnings = if args.dry_run {
        Vec::new()
    } else {
        uses.closures(&effects.columns, false, context).await
    };
    for warning in &warnings {
        context.out.warning(warning);
    }
    let object = json!({
        "table": name, "basedOn": effects.version, "changes": effects.changes,
        "shares": uses.names(), "consequences": consequences, "warnings": warnings, "dryRun": args.dry_run,
        "diagnostics": super::diagnostics::of(&consequences, &warnings),
    });
    if effects.changes.is_empty() {
        return context.out.done(
            "TableUpdated",
            &object,
            &format!("Nothing to change in table '{name}'."),
        );
    }
    let mut lines = effects.changes;
    lines.extend(uses.listed().map(|shares| format!("Its shares keep their rules: {shares}.")));
    lines.extend(consequences.into_iter().filter(|_| args.dry_run));
    let text = lines.join("\n");
    if args.dry_run {
        context
            .out
            .result("TableUpdated", &object, || format!("{text}\nDry run: nothing was written."))
    } else {
        context.out.done("TableUpdated", &object, &format!("{text}\nTable '{name}' updated."))
    }
}
