//! `lakeport table share erase-copies`

use crate::target::ShareArg;
use crate::{ClientError, Context};
use clap::Args;
use lakeport_admin_api as api;

const FORM: &str = "table share erase-copies ALIAS/SHARE --table SCHEMA/TABLE";

#[derive(Args)]
#[command(
    override_usage = "lakeport share erase-copies ALIAS/SHARE --table SCHEMA/TABLE",
    before_help = "Examples:\n  lakeport share erase-copies here/acme --table emea/orders"
)]
pub(super) struct EraseArgs {
    #[command(flatten)]
    share: ShareArg,
    /// The table. The copies for other shares of the same source table are deleted too
    #[arg(long, value_name = "SCHEMA/TABLE")]
    table: String,
}

pub(super) async fn erase(mut args: EraseArgs, context: &Context) -> Result<(), ClientError> {
    let name = args.share.parse(FORM)?;
    super::names::replace_paths(std::slice::from_mut(&mut args.table), &name, context).await?;
    let parts = args.table.split_once('/');
    let parts = parts.filter(|(schema, table)| !schema.is_empty() && !table.is_empty());
    let (schema, table) =
        parts.ok_or_else(|| ClientError::wrong_form("--table is not SCHEMA/TABLE", FORM))?;
    let store = context.api(&name.alias)?;
    let path = [name.share.as_str(), schema, table];
    let erased = store.call(&api::ERASE_COPIES, path, &()).await?;
    let mut text = format!(
        "Erased the rewritten copies of '{}': {} files, {} bytes.",
        erased.table, erased.erased_files, erased.erased_bytes
    );
    for erasure in &erased.erasures {
        text = format!(
            "{text}\n{}",
            crate::admin::recovery_window::erasure_text(erasure, &name.alias)
        );
    }
    for warning in
        erased.warnings.iter().chain(erased.erasures.iter().flat_map(|one| &one.warnings))
    {
        context.out.warning(warning);
    }
    context.out.done("ErasedCopies", &erased, &text)
}
