//! `lakeport table list|info|preview`, for Iceberg and Delta tables.

use crate::admin::human_bytes;
use crate::catalog::table as iceberg;
use crate::local_time::local;
use crate::output::{escaped, table};
use crate::table_path::{SCHEME, delta_at, is_not_in_catalog, resolve_existing, with_alias};
use crate::{Advice, ClientError, Context};
use clap::Args;
use lakeport_admin_api::{
    self as api, InventoryItem, InventoryQuery, StatisticsQuery, TableDescription, TableStatistics,
};
use serde_json::{Value, json};

#[derive(Args)]
#[command(
    override_usage = "lakeport table list ALIAS[/BUCKET[/PATH]]",
    before_help = "Examples:
  lakeport table list here
  lakeport table list s3://analytics/sales
  lakeport table list here lake tpch --json",
    after_help = "A namespace lists its own Iceberg tables. Any other path lists all tables below it, and s3:// only Delta tables."
)]
pub(crate) struct ListArgs {
    /// A store, a bucket or warehouse, or a folder or namespace
    #[arg(required = true, value_name = "PATH")]
    words: Vec<String>,
}

#[derive(Args)]
pub(crate) struct TableArg {
    /// ALIAS/WAREHOUSE/NAMESPACE/TABLE, s3://BUCKET/PATH, or for Delta ALIAS/BUCKET/PATH
    #[arg(required = true, value_name = "TABLE")]
    #[allow(clippy::doc_markdown)]
    pub(crate) words: Vec<String>,
}

impl TableArg {
    pub(crate) fn path(&self) -> String {
        joined(&self.words)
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

pub(crate) async fn list(args: &ListArgs, context: &Context) -> Result<(), ClientError> {
    let is_url = args.words[0].starts_with(SCHEME);
    let path = with_alias(&joined(&args.words))?;
    let parts: Vec<&str> = path.split('/').collect();
    let mut found = if parts.len() > 2 && !is_url {
        match iceberg::list(&args.words, context).await {
            Err(error) if is_not_in_catalog(&error) => inventory(&parts, context)
                .await
                .ok()
                .filter(|found| !found.is_empty())
                .ok_or(error)?,
            listed => return listed,
        }
    } else {
        inventory(&parts, context).await?
    };
    found.retain(|item| !is_url || item.kind == "delta");
    context.out.list("InventoryItem", &found, &["TABLE", "FORMAT"], |item| {
        vec![format!("{}/{}/{}", parts[0], item.bucket, item.path.join("/")), item.kind.clone()]
    })
}

/// The tables below an alias, a bucket and folders.
async fn inventory(parts: &[&str], context: &Context) -> Result<Vec<InventoryItem>, ClientError> {
    let store = context.api(parts[0])?;
    let mut found = Vec::new();
    let mut is_denied = false;
    let mut query = InventoryQuery {
        bucket: parts.get(1).map(|name| (*name).to_owned()),
        ..InventoryQuery::default()
    };
    let below: Vec<String> = parts.iter().skip(2).map(|part| (*part).to_owned()).collect();
    loop {
        let page = store.call(&api::LIST_INVENTORY, [], &query).await?;
        found.extend(page.items.into_iter().filter(|item| {
            matches!(&*item.kind, "iceberg" | "delta") && item.path.starts_with(&below)
        }));
        for bucket in page.incomplete {
            context.out.warn(Advice::PartialResult, format!("Delta tables may be missing: `lakeport table list {}/{bucket}` searches all of that bucket", parts[0]));
        }
        (is_denied, query.page_token) = (is_denied || page.denied, page.next_page_token);
        if query.page_token.is_none() {
            break;
        }
    }
    if is_denied {
        context.out.warn(Advice::PartialResult, "tables that you may not list are left out");
    }
    Ok(found)
}

pub(crate) async fn info(args: &TableArg, context: &Context) -> Result<(), ClientError> {
    let of_catalog = match iceberg::show(&args.words, context).await {
        Err(error) if is_not_in_catalog(&error) => error,
        shown => return shown,
    };
    let path = joined(&args.words);
    match delta_info(&path, context).await {
        // A missing table has the catalog's error and exit code.
        Err(error) if !path.starts_with(SCHEME) && !matches!(error, ClientError::Local { .. }) => {
            Err(of_catalog)
        }
        shown => shown,
    }
}

async fn delta_info(path: &str, context: &Context) -> Result<(), ClientError> {
    let (alias, table) = delta_at(path)?;
    let store = context.api(&alias)?;
    let described = store.call(&api::DESCRIBE_TABLE, [], &table).await?;
    let counted = store
        .call(&api::GET_TABLE_STATISTICS, [], &StatisticsQuery { tables: vec![table] })
        .await?
        .tables
        .pop()
        .unwrap_or_default();
    let mut object = json!(described);
    (object["rows"], object["updatedAt"]) = (json!(counted.rows), json!(counted.updated_at));
    context.out.result("DeltaTable", &object, || delta_text(path, &described, &counted))
}

fn delta_text(path: &str, described: &TableDescription, counted: &TableStatistics) -> String {
    let facts = [
        ("Delta table", Some(path.to_owned())),
        ("Description", described.description.clone()),
        ("Version", Some(described.version.to_string())),
        ("Updated", counted.updated_at.as_deref().map(local)),
        ("Rows", counted.rows.map(|n| n.to_string())),
        ("Files", described.files.map(|n| n.to_string())),
        ("Size", described.bytes.map(human_bytes)),
        ("Partitioned by", Some(described.partition_columns.join(", "))),
        ("Features", Some(described.features.join(", "))),
    ];
    let lines = facts.into_iter().filter_map(|(label, value)| {
        Some(format!("{label}: {}", escaped(&value.filter(|text| !text.is_empty())?, &[])))
    });
    let schema: Value = serde_json::from_str(&described.schema_string).unwrap_or_default();
    let columns = schema["fields"].as_array().into_iter().flatten().map(|field| {
        let kind = field["type"].get("type").unwrap_or(&field["type"]);
        [&field["name"], kind, &field["metadata"]["comment"]]
            .map(|text| text.as_str().unwrap_or_default().to_owned())
            .to_vec()
    });
    format!(
        "{}\n\n{}",
        Vec::from_iter(lines).join("\n"),
        table(&["COLUMN", "TYPE", "COMMENT"], columns)
    )
}

pub(crate) async fn preview(args: &PreviewArgs, context: &Context) -> Result<(), ClientError> {
    let (alias, table) = resolve_existing(&args.table.path(), context).await?;
    let mut preview = context.api(&alias)?.call(&api::PREVIEW_TABLE, [], &table).await?;
    preview.complete &= preview.rows.len() <= args.rows.into();
    preview.rows.truncate(args.rows.into());
    context
        .out
        .result("TablePreview", &preview, || crate::share::preview::text(&table.name, &preview))
}
