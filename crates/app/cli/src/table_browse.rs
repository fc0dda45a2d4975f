//! `lakeport table list|info|history|preview|mirrors`, for Iceberg and Delta tables.

mod columns;
mod history;
mod info;
mod list;
mod mirrors;

pub(crate) use history::{HistoryArgs, history};
pub(crate) use info::info;
pub(crate) use list::{ListArgs, list};
pub(crate) use mirrors::{MirrorsArgs, mirrors};

use crate::table_path::{delta_at, is_empty, resolve_existing};
use crate::{ClientError, Context};
use clap::Args;
use lakeport_admin_api::{self as api, TableRef, TableStatistics, TableView};
use lakeport_table_read::TableRef as Folder;
use serde_json::{Value, json};

#[derive(Args)]
pub(crate) struct TableArg {
    /// ALIAS/WAREHOUSE/NAMESPACE/TABLE, s3://BUCKET/PATH, or ALIAS/BUCKET/PATH for an unregistered Delta table
    #[arg(required = true, value_name = "TABLE")]
    #[allow(clippy::doc_markdown)]
    pub(crate) words: Vec<String>,
}

impl TableArg {
    pub(crate) fn path(&self) -> String {
        joined(&self.words)
    }

    /// The alias and the table, for a command that only reads it.
    async fn resolve(&self, context: &Context) -> Result<(String, TableView), ClientError> {
        let path = self.path();
        match resolve_existing(&path, context).await {
            Err(error) => folder_instead(error, &path, context).await,
            found => found,
        }
    }
}

#[derive(Args)]
#[command(before_help = "Examples:
  lakeport table preview here/lake/tpch/orders
  lakeport table preview s3://analytics/sales --rows 50")]
pub(crate) struct PreviewArgs {
    #[command(flatten)]
    table: TableArg,
    /// Number of rows, up to 100
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u8).range(..=100))]
    rows: u8,
}

fn joined(words: &[String]) -> String {
    Vec::from_iter(words.iter().map(|word| word.trim_end_matches('/'))).join("/")
}

/// Replaces the catalog's refusal of a path with the Delta table in that folder, if there is one. `table list` prints such
/// paths also for users who may not use the catalog.
async fn folder_instead(
    error: ClientError,
    path: &str,
    context: &Context,
) -> Result<(String, TableView), ClientError> {
    if matches!(error, ClientError::Refused { status: 403, .. })
        && let Ok((alias, table)) = delta_at(path)
        && let TableRef::Delta { bucket, location } = &table.source
        && let Ok(false) =
            Box::pin(is_empty(&alias, &Folder::new(bucket, location), "_delta_log/", context)).await
    {
        return Ok((alias, table));
    }
    Err(error)
}

/// Adds a table's statistics to its JSON object. An unknown one is null.
fn add_statistics(object: &mut Value, statistics: &TableStatistics) {
    object["rows"] = json!(statistics.rows);
    object["files"] = json!(statistics.files);
    object["bytes"] = json!(statistics.bytes);
    object["updatedAt"] = json!(statistics.updated_at);
    if let Some(error) = &statistics.error {
        object["statisticsError"] = json!(error);
    }
}

pub(crate) async fn preview(args: &PreviewArgs, context: &Context) -> Result<(), ClientError> {
    let (alias, table) = args.table.resolve(context).await?;
    let mut preview = context.api(&alias)?.call(&api::PREVIEW_TABLE, [], &table).await?;
    preview.complete &= preview.rows.len() <= args.rows.into();
    preview.rows.truncate(args.rows.into());
    context
        .out
        .result("TablePreview", &preview, || crate::share::preview::text(&table.name, &preview))
}
