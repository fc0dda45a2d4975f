//! Reports what each recipient has used, with totals, as JSON and as CSV.

use super::recipients::{self, Identities};
use super::{allowed_shares, csv, unknown_share, visible_shares};
use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use crate::share_access::authorize_on_share;
use axum::Json;
use axum::extract::State;
use lakeport_admin_api::{Usage, UsageCounts, UsageExport, UsageQuery, UsageRow};
use lakeport_audit::{USAGE_ROWS_MAX, UsageFilter};
use lakeport_gateway::{Caller, Resource};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, ReadError};
use std::cmp::Ordering;
use std::collections::BTreeSet;

pub(super) async fn get(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<UsageQuery>,
) -> Result<Json<Usage>, AdminError> {
    caller.authorize(&Resource::SomeShare).await?;
    Ok(Json(report(&admin, &caller, body.parse_or_default()?).await?))
}

pub(super) async fn export(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<UsageQuery>,
) -> Result<Json<UsageExport>, AdminError> {
    caller.authorize(&Resource::SomeShare).await?;
    let usage = report(&admin, &caller, body.parse_or_default()?).await?;
    let csv = csv::usage(&usage);
    Ok(Json(UsageExport { csv, complete: usage.complete, warnings: usage.warnings }))
}

async fn report(admin: &Admin, caller: &Caller, query: UsageQuery) -> Result<Usage, AdminError> {
    if let Some(share) = &query.share {
        authorize_on_share(caller, share).await?;
    }
    let now_ms = admin.gateway.clock().wall().0;
    let mut filter = UsageFilter::new(query.clone(), now_ms).map_err(AdminError::invalid)?;
    let view = admin.control(Freshness::Linearizable).await?;
    filter.share_ids = visible_shares(caller, &view).await?;
    if let Some(text) = &query.recipient {
        filter.recipient_ids = recipients::ids_named(&view, text).await?;
    }
    let mut found = admin.audit.usage(&view, &filter).await?;
    if found.is_too_large {
        let message = format!("the report has more than {USAGE_ROWS_MAX} rows");
        return Err(AdminError::invalid(message).with_remedy(
            "ask for months instead of days, for a shorter period, or for one share or recipient",
        ));
    }
    let named = found.rows.iter().filter_map(|row| row.share.as_ref());
    let named: BTreeSet<String> = named.cloned().collect();
    let allowed = allowed_shares(caller, named).await?;
    found.rows.retain(|row| row.share.as_ref().is_none_or(|share| allowed.contains(share)));
    // A mistyped name must not look like a customer without usage.
    if found.rows.is_empty() {
        if let Some(share) = &query.share
            && view.share(share)?.is_none()
        {
            return Err(unknown_share(share));
        }
        if let Some(text) = &query.recipient
            && filter.recipient_ids.is_empty()
            && filter.share_ids.is_none()
            && found.warnings.is_empty()
        {
            return Err(recipients::unknown(text));
        }
    }
    identify(&view, &mut found.rows)?;
    let rows = if query.by_table {
        added_up(found.rows)
    } else {
        added_up(found.rows.into_iter().map(without_table).collect())
    };
    let of_recipient = |row: &UsageRow| UsageRow { period: None, ..without_table(row.clone()) };
    let recipients = added_up(rows.iter().map(of_recipient).collect());
    let mut total = UsageCounts::default();
    for row in &recipients {
        total += row.counts;
    }
    let (since, until) = filter.dates();
    let complete = found.warnings.is_empty();
    Ok(Usage { since, until, rows, recipients, total, complete, warnings: found.warnings })
}

/// Gives all rows of a recipient the same ID and names.
fn identify(view: &ControlView, rows: &mut [UsageRow]) -> Result<(), ReadError> {
    let mut identities = Identities::new(view);
    for row in rows.iter() {
        identities.learn(&row.recipient_id, &row.recipient, row.description.as_deref())?;
    }
    for row in rows {
        if let Some(identity) = identities.get(&row.recipient_id).cloned() {
            row.recipient_id = identity.id;
            row.recipient = identity.name;
            row.description = identity.description;
            row.removed = identity.is_removed;
        }
    }
    Ok(())
}

fn without_table(row: UsageRow) -> UsageRow {
    UsageRow { share: None, schema: None, table: None, ..row }
}

fn compare(a: &UsageRow, b: &UsageRow) -> Ordering {
    let of_a = (&a.period, &a.recipient, a.removed, &a.recipient_id, &a.share, &a.schema, &a.table);
    let of_b = (&b.period, &b.recipient, b.removed, &b.recipient_id, &b.share, &b.schema, &b.table);
    of_a.cmp(&of_b)
}

/// Sorts rows, and adds up those that differ only in their counts.
fn added_up(mut rows: Vec<UsageRow>) -> Vec<UsageRow> {
    rows.sort_by(compare);
    rows.dedup_by(|next, kept| {
        let is_same = compare(next, kept).is_eq();
        if is_same {
            kept.counts += next.counts;
        }
        is_same
    });
    rows
}
