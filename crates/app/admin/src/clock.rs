//! Shows the cluster time, confirms the nodes' clocks, and repairs dates in the future.

use crate::error::AdminError;
use crate::json::{Body, print_time};
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::State;
use bytes::Bytes;
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, Resource, audit};
use lakeport_metadata::{ClockStatus, Freshness, STEP_MAX};
use lakeport_proto::control::{SetClock, command};
use lakeport_proto::index;
use lakeport_types::{ErrorClass, IndexGroupId};
use std::time::Duration;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::time::Instant;

/// How long one request repairs. The client asks for the rest.
const REPAIRING_MAX: Duration = Duration::from_secs(5);
/// A confirmation loses against a routine record of the time at most once a second.
const CONFIRM_ATTEMPTS: u32 = 3;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(&api::GET_CLOCK, get).on(&api::CONFIRM_CLOCK, confirm).on(&api::REPAIR_CLOCK, repair)
}

async fn get(State(admin): State<Admin>, caller: Caller) -> Result<Json<api::Clock>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    Ok(describe(view.clock().status()))
}

fn describe(status: ClockStatus) -> Json<api::Clock> {
    Json(api::Clock {
        node_time: print_time(status.wall),
        cluster_time: print_time(status.trusted),
        paused: status.paused.is_some(),
        reason: status.paused.map(|why| why.to_string()),
        compliance_delay_seconds: status.compliance_delay.as_secs(),
    })
}

/// Only the nodes' own time can be confirmed, so the permission alone moves no time.
async fn confirm(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<api::ClockConfirmation>,
) -> Result<Json<api::Clock>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let time = body.parse()?.time;
    let confirmed = OffsetDateTime::parse(&time, &Rfc3339)
        .map_err(|_| AdminError::invalid("time: write RFC 3339, such as 2027-01-31T12:00:00Z"))?;
    let mut attempt = 1;
    loop {
        let view = admin.control(Freshness::Linearizable).await?;
        let status = view.clock().status();
        let row = view.clock().confirmation();
        let Some(row) = row else {
            audit::detail(&"the clock already agrees with the cluster time");
            return Ok(describe(status));
        };
        let seconds = u64::try_from(confirmed.unix_timestamp()).unwrap_or(0);
        if seconds.abs_diff(row.trusted_ms / 1_000) > STEP_MAX.as_secs() {
            let message =
                format!("this node's clock shows {}, not {time}", print_time(status.wall));
            return Err(wrong_state(message)
                .with_remedy("correct the clocks, and confirm the time they then show"));
        }
        if attempt == 1 {
            let from = print_time(status.trusted);
            let to = print_time(status.wall);
            crate::request::confirm(format!(
                "The cluster time is {from}, and the node's clock shows {to}. That clock is taken as right, and whatever \
                 has expired by it is deleted."
            ))?;
            audit::detail(&format_args!("from={from} to={to}"));
            audit::before_change().await;
        }
        let command = command::Kind::SetClock(SetClock { row: Some(row), is_confirmation: true });
        match admin.propose(command, "clock").await {
            Err(error) if error.is_stale() && attempt < CONFIRM_ATTEMPTS => attempt += 1,
            Err(error) => return Err(error),
            Ok(_) => {
                let from = print_time(status.trusted);
                let to = print_time(status.wall);
                tracing::warn!(from, to, "an operator confirmed a jump of the cluster time");
                let view = admin.control(Freshness::Linearizable).await?;
                return Ok(describe(view.clock().status()));
            }
        }
    }
}

async fn repair(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<api::ClockRepair>,
) -> Result<Json<api::ClockRepairPage>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let request = body.parse_or_default()?;
    let cursor = request.cursor.as_deref().map_or(Some((0, Bytes::new())), parse_cursor);
    let (first, mut from) = cursor.ok_or_else(|| AdminError::invalid("the cursor is invalid"))?;
    let view = admin.control(Freshness::Linearizable).await?;
    if let Err(why) = view.cluster_time() {
        return Err(wrong_state(why.to_string()));
    }
    // The later pages continue a repair that was confirmed.
    if !request.dry_run && request.cursor.is_none() {
        let now = print_time(view.clock().status().trusted);
        crate::request::confirm(format!(
            "The time is taken to be {now}, and everything that is dated later gets that date."
        ))?;
    }
    let mut groups: Vec<IndexGroupId> = match view.map()? {
        Some(map) => map.index_groups.keys().copied().collect(),
        None => Vec::new(),
    };
    groups.retain(|group| group.0 >= first);
    drop(view);
    let started = Instant::now();
    let mut total = api::ClockRepairPage::default();
    let mut result = Ok(());
    'groups: for group in groups {
        loop {
            if started.elapsed() >= REPAIRING_MAX {
                total.next = Some(print_cursor(group, &from));
                break 'groups;
            }
            match repair_page(&admin, group, from, request.dry_run).await {
                Ok((page, next)) => {
                    total.add(page);
                    from = next;
                }
                Err(error) => {
                    result = Err(error);
                    break 'groups;
                }
            }
            if from.is_empty() {
                break;
            }
        }
    }
    audit::detail(&format_args!(
        "dryRun={} versions={} retentions={} uploads={} others={}",
        request.dry_run, total.versions, total.retentions, total.uploads, total.others
    ));
    result.map(|()| Json(total))
}

/// Returns the counts, and the key at which the group's next page starts.
async fn repair_page(
    admin: &Admin,
    group: IndexGroupId,
    from: Bytes,
    dry_run: bool,
) -> Result<(api::ClockRepairPage, Bytes), AdminError> {
    let command = index::command::Kind::RepairTimes(index::RepairTimes { from, dry_run });
    match admin.gateway.metadata().propose_index(group, command).await? {
        index::outcome::Kind::Repaired(found) => {
            let page = api::ClockRepairPage {
                versions: found.n_versions,
                retentions: found.n_retentions,
                uploads: found.n_uploads,
                others: found.n_others,
                next: None,
            };
            Ok((page, found.next))
        }
        index::outcome::Kind::Refused(refused) => Err(wrong_state(refused.detail)
            .with_remedy("check `lakeport admin clock status ALIAS`, and run the repair again")),
        _ => Err(AdminError::internal("unexpected response to a repair")),
    }
}

fn wrong_state(message: String) -> AdminError {
    AdminError::new(ErrorClass::PreconditionFailed, "WrongState", message)
}

fn print_cursor(group: IndexGroupId, from: &[u8]) -> String {
    let digits: Vec<String> = from.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{}-{}", group.0, digits.concat())
}

fn parse_cursor(text: &str) -> Option<(u32, Bytes)> {
    let (group, digits) = text.split_once('-')?;
    let byte = |at: usize| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
    let from: Option<Vec<u8>> = (0..digits.len()).step_by(2).map(byte).collect();
    Some((group.parse().ok()?, from?.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_read_as_it_was_printed() {
        for from in [&b""[..], b"\x20\0k\xff"] {
            let text = print_cursor(IndexGroupId(7), from);
            assert_eq!(parse_cursor(&text), Some((7, Bytes::copy_from_slice(from))));
        }
        for text in ["", "7", "x-00", "7-0", "7-zz", "7-é"] {
            assert_eq!(parse_cursor(text), None, "{text}");
        }
    }
}
