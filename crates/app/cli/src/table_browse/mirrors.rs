//! `lakeport table mirrors`, and the lines about a mirror in `table info`.

use super::columns::{Columns, UNKNOWN};
use crate::api::Api;
use crate::local_time::local;
use crate::output::escaped;
use crate::table_path::{find, split_url, with_alias};
use crate::{Advice, ClientError, Context};
use clap::Args;
use lakeport_admin_api::{self as api, MirrorFolder, MirrorQuery, MirrorState, MirroredTable};
use lakeport_diagnostics::{counted, shell_word};
use std::collections::BTreeMap;

const FORM: &str = "table mirrors ALIAS/BUCKET[/FOLDER] --end";

#[derive(Args)]
#[command(
    override_usage = "lakeport table mirrors ALIAS[/BUCKET[/FOLDER]] [--stale | --end]",
    before_help = "Examples:
  lakeport table mirrors here
  lakeport table mirrors here/trial --stale
  lakeport table mirrors here/trial/sales --end",
    after_help = "It lists the tables that you may read. --end changes neither the tables nor the process that mirrors them."
)]
pub(crate) struct MirrorsArgs {
    /// A store, a bucket or warehouse, a folder, or a table of the catalog
    path: String,
    /// Only the tables that are lagging, failing or stopped, or whose mirror is gone
    #[arg(long)]
    stale: bool,
    /// End the monitoring of these tables, for a mirror that you have given up
    #[arg(long, conflicts_with = "stale")]
    end: bool,
}

pub(crate) async fn mirrors(args: &MirrorsArgs, context: &Context) -> Result<(), ClientError> {
    let path = with_alias(&args.path)?;
    let mut parts = path.trim_end_matches('/').splitn(3, '/');
    let alias = parts.next().unwrap_or_default();
    let store = context.api(alias)?;
    let mut query = MirrorQuery {
        bucket: parts.next().map(str::to_owned),
        folder: parts.next().map(str::to_owned),
        stale: args.stale,
        ..MirrorQuery::default()
    };
    // Remedies print folders, so a folder wins over a name.
    if query.folder.is_some()
        && list(&store, MirrorQuery { stale: false, ..query.clone() }).await?.is_empty()
    {
        Box::pin(resolve_name(&store, &args.path, &mut query, context)).await?;
    }
    if args.end {
        return end(&store, query, context).await;
    }
    let tables = list(&store, query).await?;
    if context.out.json || tables.is_empty() {
        return context.out.list("MirroredTable", &tables, &[], |_| Vec::new());
    }
    context.out.result("MirroredTable", &tables, || text(alias, &tables))
}

/// Replaces a table's name in the catalog with its folder. Any other path stays a folder.
async fn resolve_name(
    store: &Api,
    path: &str,
    query: &mut MirrorQuery,
    context: &Context,
) -> Result<(), ClientError> {
    let Some(entry) = find(path, context).await.ok().and_then(|table| table.entry) else {
        return Ok(());
    };
    let inventory = api::InventoryQuery {
        bucket: Some(entry.namespace.warehouse),
        namespace: entry.namespace.levels,
        table: Some(entry.name),
        ..api::InventoryQuery::default()
    };
    let items = store.call(&api::LIST_INVENTORY, [], &inventory).await?.items;
    if let Some((bucket, folder)) = items.iter().find_map(|item| split_url(item.location.as_ref()?))
    {
        query.bucket = Some(bucket.to_owned());
        query.folder = Some(folder.to_owned());
    }
    Ok(())
}

async fn list(store: &Api, mut query: MirrorQuery) -> Result<Vec<MirroredTable>, ClientError> {
    let mut tables = Vec::new();
    loop {
        let page = store.call(&api::LIST_MIRRORED_TABLES, [], &query).await?;
        tables.extend(page.tables);
        query.page_token = page.next_page_token;
        if query.page_token.is_none() {
            return Ok(tables);
        }
    }
}

async fn end(store: &Api, query: MirrorQuery, context: &Context) -> Result<(), ClientError> {
    let bucket =
        query.bucket.ok_or_else(|| ClientError::wrong_form("--end needs a bucket", FORM))?;
    let request = MirrorFolder { folder: query.folder.unwrap_or_default() };
    let ended = store.call(&api::END_MIRRORS, [&bucket], &request).await?;
    let text = format!("Ended the monitoring of {}.", counted(ended.tables, "mirrored table"));
    context.out.done("MirrorsEnded", &ended, &text)
}

fn path_of(table: &MirroredTable) -> String {
    format!("{}/{}", table.bucket, table.folder).trim_end_matches('/').to_owned()
}

/// The list, and below it the causes with their remedies.
fn text(alias: &str, tables: &[MirroredTable]) -> String {
    let mut columns = Columns::of(tables);
    columns.add("FOLDER", path_of);
    columns.add("NAME", |table| table.name.clone().unwrap_or_default());
    columns.add("STATE", |table| table.state.to_string());
    columns.add_numbers("LAG", |table| table.lag_seconds.map(lag));
    columns.add("SOURCE", |table| table.source.clone());
    let mut parts = vec![columns.text()];
    // The folder that holds all tables of each process that is gone.
    let mut gone = BTreeMap::new();
    for table in tables {
        if table.state == MirrorState::Gone {
            let own = Vec::from_iter(table.folder.split('/'));
            let process = (&table.bucket, &table.host, &table.reported_at);
            let common = gone.entry(process).or_insert_with(|| own.clone());
            let n_same = common.iter().zip(&own).take_while(|(a, b)| a == b).count();
            common.truncate(n_same);
        } else if let Some(error) = &table.error {
            let cause = escaped(&format!("{}: {}", path_of(table), error.message), &[]);
            parts.push(format!("{cause}\n  {}", escaped(&error.remedy, &[])).trim_end().to_owned());
        }
    }
    for ((bucket, host, reported_at), folder) in gone {
        let path = format!("{bucket}/{}", folder.join("/"));
        let path = escaped(path.trim_end_matches('/'), &[]);
        parts.push(format!(
            "{path}: the mirror on '{}' last reported at {}\n  start it again; if you have given it up, run `lakeport table mirrors {} --end`",
            escaped(host, &[]),
            local(reported_at),
            shell_word(&format!("{alias}/{path}"))
        ));
    }
    parts.join("\n\n")
}

/// Such as `45s`, `12m` or `3h`, rounded down.
fn lag(seconds: u64) -> String {
    match seconds {
        ..120 => format!("{seconds}s"),
        120..7_200 => format!("{}m", seconds / 60),
        7_200..172_800 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// The mirror of the table at `s3://BUCKET/FOLDER`. If that is unknown, the rest of `table info` is still printed.
pub(super) async fn at(store: &Api, location: &str, context: &Context) -> Option<MirroredTable> {
    let (bucket, folder) = split_url(location)?;
    let query = MirrorQuery {
        bucket: Some(bucket.to_owned()),
        folder: Some(folder.to_owned()),
        exact: true,
        ..MirrorQuery::default()
    };
    match list(store, query).await {
        Ok(mut tables) => tables.pop(),
        // A node of the previous release knows no mirrors.
        Err(error) if is_unknown_route(&error) => None,
        Err(error) => {
            let message = format!("whether the table is mirrored is unknown: {error}");
            context.out.warn(Advice::PartialResult, message);
            None
        }
    }
}

fn is_unknown_route(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Refused { status: 400 | 404 | 405 | 501, .. }
            | ClientError::Foreign { status: 400 | 404 | 405 | 501, .. }
    )
}

/// The lines of `table info`, with their labels.
pub(super) fn fields(table: Option<&MirroredTable>) -> Vec<(&'static str, String)> {
    let Some(table) = table else {
        return Vec::new();
    };
    let meaning = match table.state {
        MirrorState::Idle => " (copied by a single run)",
        MirrorState::Gone => " (its process has exited or is silent)",
        _ => "",
    };
    let error = table.error.clone().unwrap_or_default();
    vec![
        ("Mirror of", table.source.clone()),
        ("Mirror state", format!("{}{meaning}", table.state)),
        ("Mirror lag", table.lag_seconds.map_or_else(|| UNKNOWN.to_owned(), lag)),
        ("Mirror reported", format!("{} from '{}'", local(&table.reported_at), table.host)),
        ("Mirror error", error.message),
        ("Mirror remedy", error.remedy),
    ]
}
