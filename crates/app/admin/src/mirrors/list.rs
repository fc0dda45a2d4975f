//! Lists mirrored tables.

use super::snapshot::{Place, is_within};
use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use axum::Json;
use axum::extract::State;
use lakeport_admin_api::{MirrorQuery, MirroredTable, MirroredTables};
use lakeport_gateway::{Caller, Principal, Resource};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::entry_path;

/// Tables of one page. Their texts keep it below 5 MiB.
const PAGE: usize = 1_000;

/// Whether the caller may know a table's mirror. Vended credentials let a recipient read the table, but not learn its source.
pub(crate) async fn may_see(caller: &Caller, place: &Place) -> Result<bool, AdminError> {
    if matches!(caller.principal, Principal::Recipient(_) | Principal::TableReader(_)) {
        return Ok(false);
    }
    let files = Resource::folder(&place.bucket, &place.folder);
    Ok(caller.allows_also(Action::GetObject, &files).await?)
}

pub(super) async fn list(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<MirrorQuery>,
) -> Result<Json<MirroredTables>, AdminError> {
    let query = body.parse_or_default()?;
    if query.folder.is_some() && query.bucket.is_none() {
        return Err(AdminError::invalid("a folder needs its bucket"));
    }
    let outer = query.folder.as_deref().unwrap_or_default().trim_matches('/');
    let after =
        query.page_token.as_deref().map(|token| token.split_once('/').unwrap_or((token, "")));
    let view = admin.control(Freshness::Linearizable).await?;
    let snapshot = admin.mirrors.read().await?;
    let wanted = Vec::from_iter(snapshot.tables().filter(|one| {
        query.bucket.as_deref().is_none_or(|bucket| bucket == one.bucket)
            && (one.folder == outer || !query.exact && is_within(one.folder, outer))
            && (!query.stale || one.state().is_stale())
            && after.is_none_or(|after| (one.bucket, one.folder) > after)
    }));
    let mut page = MirroredTables::default();
    for one in wanted {
        let place = one.place();
        if !may_see(&caller, &place).await? {
            continue;
        }
        if page.tables.len() == PAGE {
            let last = page.tables.last();
            page.next_page_token = last.map(|last| format!("{}/{}", last.bucket, last.folder));
            break;
        }
        let mut name = None;
        if let Some((warehouse, entry)) = place.entry(&view, one.table.is_delta())? {
            let (table, context) = Resource::of_entry(&warehouse, &entry, &caller.context());
            if admin.gateway.allows(&caller.principal, Action::GetTable, &table, &context).await? {
                name = Some(entry_path(&warehouse, &entry));
            }
        }
        page.tables.push(MirroredTable { name, ..one.shown() });
    }
    Ok(Json(page))
}
