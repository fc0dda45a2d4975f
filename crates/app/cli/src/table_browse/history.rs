//! `lakeport table history`.

use super::TableArg;
use super::columns::{Columns, UNKNOWN};
use crate::local_time::local;
use crate::{ClientError, Context};
use clap::Args;
use lakeport_admin_api::{self as api, HistoryCommit, TableHistoryQuery};
use serde_json::json;

/// The most commits that the API returns at once.
const PAGE_MAX: u32 = 1_000;

#[derive(Args)]
#[command(
    before_help = "Examples:
  lakeport table history here/lake/tpch/orders
  lakeport table history s3://analytics/sales --limit 500 --json",
    after_help = "VERSION is a Delta version or an Iceberg snapshot ID. The rows of a rewritten file count as removed and added, and ? \
                  marks a count that the commit does not tell. Expired snapshots and cleaned-up versions are not listed."
)]
pub(crate) struct HistoryArgs {
    #[command(flatten)]
    table: TableArg,
    /// Number of commits, up to 100000
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    limit: u32,
}

pub(crate) async fn history(args: &HistoryArgs, context: &Context) -> Result<(), ClientError> {
    let (alias, table) = args.table.resolve(context).await?;
    let store = context.api(&alias)?;
    let mut query = TableHistoryQuery { table, limit: None, page_token: None };
    let mut commits = Vec::new();
    let mut n_left = args.limit;
    let format = loop {
        query.limit = Some(n_left.min(PAGE_MAX));
        let page = store.call(&api::GET_TABLE_HISTORY, [], &query).await?;
        n_left = n_left.saturating_sub(page.commits.len().try_into().unwrap_or(u32::MAX));
        commits.extend(page.commits);
        query.page_token = page.next_page_token;
        if query.page_token.is_none() || n_left == 0 {
            break page.format;
        }
    };
    if context.out.json {
        for commit in &commits {
            let mut object = json!(commit);
            object["format"] = json!(format);
            context.out.result("TableCommit", &object, String::new)?;
        }
    } else if commits.is_empty() {
        context.out.note("no commits");
    } else {
        context.out.result("TableCommit", &(), || text(&commits))?;
    }
    if query.page_token.is_some() {
        context.out.note("there are older commits: raise --limit to see them");
    }
    Ok(())
}

fn text(commits: &[HistoryCommit]) -> String {
    let count = |n: Option<u64>| n.map(|n| n.to_string());
    let mut columns = Columns::of(commits);
    columns.add_numbers("VERSION", |commit| Some(commit.version.clone()));
    columns.add("TIME", |commit| commit.committed_at.as_deref().map_or(UNKNOWN.to_owned(), local));
    columns.add("OPERATION", |commit| commit.operation.as_deref().unwrap_or(UNKNOWN).to_owned());
    columns.add_numbers("+ROWS", |commit| count(commit.rows_added));
    columns.add_numbers("-ROWS", |commit| count(commit.rows_removed));
    columns.add_numbers("+FILES", |commit| count(commit.files_added));
    columns.add_numbers("-FILES", |commit| count(commit.files_removed));
    columns.add("REFS", |commit| {
        let refs = commit.refs.iter().map(String::as_str);
        Vec::from_iter(refs.chain(commit.outside_main.then_some("(not in main)"))).join(" ")
    });
    columns.text()
}
