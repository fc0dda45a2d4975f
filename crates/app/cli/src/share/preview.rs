//! `lakeport table share preview`

use crate::output::{escaped, table};
use crate::table_spec::parse_names;
use crate::target::{ShareArg, grouped, parse_pair};
use crate::{ClientError, Context};
use clap::Args;
use lakeport_admin_api::{self as api, PreviewRequest, TablePreview};
use serde_json::json;

#[derive(Args)]
#[command(
    override_usage = "lakeport share preview ALIAS/SHARE [--as RECIPIENT] [OPTIONS]",
    before_help = "Examples:
  lakeport share preview here/sales --as acme
  lakeport share preview here/sales --as portal --claim tenant=acme --table emea/orders"
)]
pub(super) struct PreviewArgs {
    #[command(flatten)]
    share: ShareArg,
    /// The recipient (default: a token of the share, which has no properties)
    #[arg(long = "as", visible_alias = "recipient", value_name = "RECIPIENT")]
    recipient: Option<String>,
    /// A claim of its OIDC token; repeat a name to give it a list
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_pair)]
    claim: Vec<(String, String)>,
    /// Table to show (repeatable; default: all)
    #[arg(long, value_name = "SCHEMA/TABLE")]
    table: Vec<String>,
    /// Rows of each table, up to 100
    #[arg(long, value_name = "N", default_value_t = 10)]
    rows: usize,
}

pub(super) async fn run(mut args: PreviewArgs, context: &Context) -> Result<(), ClientError> {
    let name = args.share.parse("table share preview ALIAS/SHARE --as RECIPIENT")?;
    super::names::replace_paths(&mut args.table, &name, context).await?;
    let store = context.api(&name.alias)?;
    let mut tables = parse_names("--table", &args.table)?;
    if tables.is_empty() {
        let share = store.get(&api::GET_SHARE, [&name.share]).await?;
        for schema in &share.schemas {
            let names = schema.tables.iter().map(|table| &table.name);
            let is_listed = |table: &&String| {
                share.publish.as_deref() != Some("manual")
                    || share.published_versions.contains_key(&format!("{}.{table}", schema.name))
            };
            tables.extend(names.filter(is_listed).map(|table| format!("{}/{table}", schema.name)));
        }
    }
    if tables.is_empty() {
        context.out.note("recipients see no table in this share");
    }
    let request = PreviewRequest {
        recipient: args.recipient,
        claims: grouped(args.claim),
        rows: Some(args.rows),
    };
    // A table that is refused does not hide the others.
    let mut outcome = Ok(());
    for (schema, table) in tables.iter().filter_map(|name| name.split_once('/')) {
        match store
            .call(&api::PREVIEW_SHARED_TABLE, [name.share.as_str(), schema, table], &request)
            .await
        {
            Ok(preview) => {
                let name = format!("{schema}.{table}");
                let mut object = json!(preview);
                object["table"] = json!(name);
                context.out.result("SharePreview", &object, || text(&name, &preview))?;
            }
            Err(error) => outcome = outcome.and(Err(error)),
        }
    }
    outcome
}

pub(crate) fn text(name: &str, preview: &TablePreview) -> String {
    let columns: Vec<String> = preview.columns.iter().map(|name| escaped(name, &[])).collect();
    let headings: Vec<&str> = columns.iter().map(String::as_str).collect();
    let cell = |value: &Option<String>| value.clone().unwrap_or_else(|| "NULL".to_owned());
    let rows = preview.rows.iter().map(|row| row.iter().map(cell).collect());
    let rows = table(&headings, [preview.types.clone()].into_iter().chain(rows));
    let which = if preview.complete { "all" } else { "first" };
    format!(
        "{}, version {}, {which} rows ({}):\n{rows}\n",
        escaped(name, &[]),
        preview.version,
        preview.rows.len()
    )
}
