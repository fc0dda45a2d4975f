//! `lakeport share maintenance`: the status of scheduled compaction and checkpoints.

use crate::target::ShareArg;
use crate::{ClientError, Context};
use clap::Args;
use lakeport_admin_api as api;
use lakeport_diagnostics::Advice;

/// Show the scheduled compaction and checkpoints of a share's Delta tables
#[derive(Args)]
#[command(
    override_usage = "lakeport share maintenance ALIAS/SHARE",
    before_help = "Examples:
  lakeport share update here/sales --maintenance 6h
  lakeport share maintenance here/sales"
)]
pub(crate) struct MaintenanceArgs {
    #[command(flatten)]
    share: ShareArg,
}

pub(crate) async fn run(args: MaintenanceArgs, context: &Context) -> Result<(), ClientError> {
    let name = args.share.parse("share maintenance ALIAS/SHARE")?;
    let store = context.api(&name.alias)?;
    let tables = store.get(&api::GET_SHARE_MAINTENANCE, [&name.share]).await?.tables;
    if tables.is_empty() {
        context.out.note(&format!(
            "no table has scheduled maintenance: `lakeport table share update {}/{} --maintenance 6h` turns it on",
            name.alias, lakeport_diagnostics::shell_word(&name.share)
        ));
        return Ok(());
    }
    let headings = ["TABLE", "EVERY", "STATE", "STARTED", "COMPACTED", "CHECKPOINT"];
    context.out.list("TableMaintenance", &tables, &headings, |table| {
        let compacted = (table.removed_files > 0).then(|| {
            let repaired =
                table.repaired_files.map(|n| format!(", {n} repaired")).unwrap_or_default();
            format!("{} files into {}{repaired}", table.removed_files, table.added_files)
        });
        let optional = [
            table.started_at.clone(),
            compacted,
            table.checkpoint.map(|version| version.to_string()),
        ];
        let every = crate::delta_maintenance::format_duration(std::time::Duration::from_secs(
            table.interval_seconds,
        ));
        let mut row =
            vec![format!("{}/{}", table.schema, table.name), every, table.state.to_string()];
        row.extend(optional.map(|text| text.unwrap_or_else(|| "-".to_owned())));
        row
    })?;
    for table in tables.iter().filter(|_| !context.out.json) {
        if let Some(message) = &table.message {
            let message = message.replace(char::is_control, " ");
            let has_failed = table.state == api::MaintenanceState::Failed;
            let code = if has_failed { Advice::WillRetry } else { Advice::FilesLeft };
            context.out.warn(code, format!("{}/{}: {message}", table.schema, table.name));
        }
    }
    Ok(())
}
