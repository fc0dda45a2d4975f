//! An off-site backup: its status, and `lakeport admin replication rebuild`.

use crate::admin::UNREACHED_MAX;
use crate::api::Api;
use crate::local_time::local;
use crate::{ClientError, Context};
use lakeport_admin_api as api;
use lakeport_diagnostics::Advice;
use std::time::Duration;

const POLL_EVERY: Duration = Duration::from_millis(500);

pub(super) fn status(status: &api::ReplicationStatus) -> Vec<String> {
    let mut lines = Vec::new();
    for replica in &status.replicas {
        let (name, Some(copy)) = (&replica.name, &replica.copy) else {
            continue;
        };
        let encryption = if copy.has_plaintext {
            "older objects are being encrypted, and plaintext remains"
        } else {
            "everything is encrypted"
        };
        let window = copy.kept_since.as_deref().map_or("no recovery window".to_owned(), |since| {
            format!("it keeps what was deleted after {}", local(since))
        });
        lines.push(format!("Copy {name}: {encryption}; {window}."));
        lines.extend(copy.gave_way_at.iter().map(|at| {
            format!(
                "! {name}: the service was full at {}, so the recovery window gave way",
                local(at)
            )
        }));
        lines.extend(copy.error.iter().map(|error| format!("! {name}: {error}")));
    }
    lines.extend(status.standby.iter().flat_map(|standby| &standby.losses).map(losses));
    lines
}

fn losses(report: &api::RebuildReport) -> String {
    let items = report.items.iter().map(|loss| format!("Left out: {}: {}", loss.name, loss.error));
    let n_more = report.count.saturating_sub(report.items.len() as u64);
    let more =
        (n_more > 0).then(|| format!("Left out: {n_more} more, which the server's log names"));
    let tables = report.tables.iter().map(|table| format!("Affected table: {table}"));
    items.chain(more).chain(tables).collect::<Vec<_>>().join("\n")
}

/// Returns once the rebuild has ended, or has an error.
async fn follow(client: &Api, context: &Context) -> Result<api::ReplicationStatus, ClientError> {
    let bar = context.out.bar("{spinner} {human_pos} versions copied", 0);
    let mut n_failed = 0;
    loop {
        tokio::time::sleep(POLL_EVERY).await;
        let status = match client.get(&api::GET_REPLICATION, []).await {
            Ok(status) => status,
            Err(error) if n_failed >= UNREACHED_MAX => return Err(error),
            Err(_) => {
                n_failed += 1;
                continue;
            }
        };
        let Some(standby) = status.standby.as_ref().filter(|standby| standby.error.is_none())
        else {
            bar.iter().for_each(indicatif::ProgressBar::finish_and_clear);
            return Ok(status);
        };
        n_failed = 0;
        bar.iter().for_each(|bar| bar.set_position(standby.rebuilt_versions));
    }
}

pub(super) async fn rebuild(
    alias: &str,
    spec: &api::CopyRebuildSpec,
    context: &Context,
) -> Result<(), ClientError> {
    let client = context.api(alias)?;
    client.call(&api::REBUILD_FROM_COPY, [], spec).await?;
    context.out.note("The store is rebuilding, and goes on if this command is interrupted.");
    let status = follow(&client, context).await?;
    let Some(standby) = &status.standby else {
        status.withheld.iter().for_each(|line| context.out.warn(Advice::GrantsWithheld, line));
        let done = format!("The store is rebuilt, and the primary of epoch {}.", status.epoch);
        return context.out.done("ReplicationStatus", &status, &done);
    };
    let Some(report) = &standby.losses else {
        let error = standby.error.as_deref().unwrap_or_default();
        return Err(ClientError::refused(409, "RebuildFailed", error).with_remedy(
            "the store keeps trying: remove the cause, and repeat the command to follow it",
        ));
    };
    context.out.result("RebuildReport", report, || losses(report))?;
    let remedy = if spec.force {
        let spec = api::PromoteSpec { force: true, drill: false };
        let changed = client.confirmed().call(&api::PROMOTE, [], &spec).await?;
        super::print_effects(&changed, context);
        "the store is a primary now: write again what was left out".to_owned()
    } else {
        format!(
            "the store is read-only: repair the copy and repeat the command, or accept the losses with `lakeport admin replication promote {alias} --force`"
        )
    };
    let message = format!("the store is rebuilt, except for {} of the copy's items", report.count);
    Err(ClientError::refused(409, "RebuildIncomplete", &message).with_remedy(&remedy))
}
