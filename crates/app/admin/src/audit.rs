//! Searches the audit log, reports the activity and usage of shares, and configures the webhook.

mod csv;
mod recipients;
mod usage;

use crate::access::readers::{self, READERS_MAX};
use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use crate::routes::Routes;
use crate::share_access::authorize_on_share;
use axum::Json;
use axum::extract::State;
use http::StatusCode;
use lakeport_admin_api::{self as api, AuditEvent, AuditQuery};
use lakeport_audit::{Filter, Page, SourceFilter, WEBHOOK_SECRET, validate_webhook};
use lakeport_gateway::{Caller, Resource, audit};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, Share, fold_name};
use lakeport_proto::control::{
    AlterTable, IssueToken, NewTable, PutSealedSecret, SetSchemaSource, TableOptions, VolumeRow,
    command,
};
use lakeport_types::parse_duration;
use std::collections::BTreeSet;
use std::time::Duration;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::SEARCH_AUDIT, search)
        .on(&api::LIST_AUDIT_READERS, list_readers)
        .on(&api::EXPORT_AUDIT, export)
        .on(&api::GET_AUDIT_STATUS, status)
        .on(&api::PUT_AUDIT_WEBHOOK, put_webhook)
        .on(&api::DELETE_AUDIT_WEBHOOK, delete_webhook)
        .on(&api::GET_SHARE_ACTIVITY, activity)
        .on(&api::GET_SHARE_USAGE, usage::get)
        .on(&api::EXPORT_SHARE_USAGE, usage::export)
}

async fn search(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<AuditQuery>,
) -> Result<Json<api::AuditPage>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    Ok(Json(find_records(&admin, body.parse_or_default()?).await?))
}

async fn export(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<AuditQuery>,
) -> Result<Json<api::AuditExport>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let mut query = body.parse_or_default()?;
    query.limit.get_or_insert(api::AUDIT_PAGE_MAX);
    let is_first = query.page_token.is_none();
    let found = find_records(&admin, query).await?;
    Ok(Json(api::AuditExport {
        csv: csv::lines(&found.records, is_first),
        records: found.records.len() as u64,
        next_page_token: found.next_page_token,
        warnings: found.warnings,
    }))
}

async fn find_records(admin: &Admin, query: AuditQuery) -> Result<api::AuditPage, AdminError> {
    let page = Page::new(query.limit, query.page_token.clone()).map_err(AdminError::invalid)?;
    let view = admin.control(Freshness::Confirmed).await?;
    let filter = match query.column {
        Some(_) => filter_of_reads(admin, &view, query).await?,
        None => filter_of(admin, &view, query)?,
    };
    Ok(admin.audit.search(&view, filter, page).await?)
}

async fn list_readers(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<AuditQuery>,
) -> Result<Json<api::AuditReaders>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let query = body.parse_or_default()?;
    let view = admin.control(Freshness::Confirmed).await?;
    let filter = filter_of_reads(&admin, &view, query).await?;
    Ok(Json(admin.audit.readers(&view, filter).await?))
}

/// The filter for the question who has read a table. An empty answer would say that nobody has, so an unknown table is
/// an error, and an earlier name finds the reads under all names.
async fn filter_of_reads(
    admin: &Admin,
    view: &ControlView,
    query: AuditQuery,
) -> Result<Filter, AdminError> {
    let name = query.source.clone();
    let mut filter = filter_of(admin, view, query)?;
    filter.include_users_hour();
    let Some(source) = filter.source.as_mut().filter(|source| source.is_unknown_table()) else {
        return Ok(filter);
    };
    let ever =
        filter_of(admin, view, AuditQuery { source: name.clone(), ..AuditQuery::default() })?;
    let found = admin.audit.readers(view, ever).await?;
    if found.readers.is_empty() {
        let name = name.unwrap_or_default();
        return Err(AdminError::no_such("NoSuchTable", "table", &name).with_remedy(
            "no table has this name, and no read was recorded under it: use the name that `lakeport table list` \
             shows, or the table's s3://BUCKET/PATH",
        ));
    }
    source.ids.extend(found.readers.into_iter().filter_map(|reader| reader.source_id));
    Ok(filter)
}

fn filter_of(admin: &Admin, view: &ControlView, query: AuditQuery) -> Result<Filter, AdminError> {
    let source = query.source.clone();
    let mut filter =
        Filter::new(query, admin.gateway.clock().wall().0).map_err(AdminError::invalid)?;
    if let Some(text) = source {
        let invalid = || {
            AdminError::invalid(format!("source: '{text}' is not a table")).with_remedy(
                "write its name as WAREHOUSE/NAMESPACE/TABLE, or its location as s3://BUCKET/PATH",
            )
        };
        filter.source = Some(SourceFilter::new(view, &text)?.ok_or_else(invalid)?);
    }
    Ok(filter)
}

async fn status(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<api::AuditStatus>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    Ok(Json(admin.audit.status(&view).await?))
}

async fn put_webhook(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<api::AuditWebhook>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let webhook = body.parse()?;
    let origin = validate_webhook(&webhook).map_err(AdminError::invalid)?;
    audit::detail(&format_args!("webhook={origin}"));
    store_webhook(&admin, Some(webhook)).await
}

async fn delete_webhook(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    store_webhook(&admin, None).await
}

async fn store_webhook(
    admin: &Admin,
    webhook: Option<api::AuditWebhook>,
) -> Result<StatusCode, AdminError> {
    let plain =
        serde_json::to_vec(&webhook).map_err(|error| AdminError::invalid(error.to_string()))?;
    let command = command::Kind::PutSealedSecret(PutSealedSecret {
        name: WEBHOOK_SECRET.to_owned(),
        secret: Some(admin.gateway.sealer().sealed(WEBHOOK_SECRET, &plain)),
        based_on: None,
    });
    admin.propose(command, "the audit webhook").await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn activity(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<api::ActivityQuery>,
) -> Result<Json<api::Activity>, AdminError> {
    caller.authorize(&Resource::SomeShare).await?;
    let query = body.parse_or_default()?;
    if let Some(share) = &query.share {
        authorize_on_share(&caller, share).await?;
    }
    let page = Page::new(query.limit, query.page_token.clone()).map_err(AdminError::invalid)?;
    let interval = query.interval.as_deref().map(parse_interval).transpose()?;
    let view = admin.control(Freshness::Linearizable).await?;
    let of_shares = AuditQuery {
        since: Some(query.since.clone().unwrap_or_else(|| "7d".to_owned())),
        until: query.until.clone(),
        events: vec![AuditEvent::Query, AuditEvent::Metadata, AuditEvent::Read],
        share: query.share.clone(),
        table: query.table.clone(),
        source: query.source.clone(),
        column: query.column.clone(),
        recipient: query.recipient.clone(),
        ..AuditQuery::default()
    };
    let mut filter = filter_of(&admin, &view, of_shares)?;
    filter.needs_share = true;
    filter.share_ids = visible_shares(&caller, &view).await?;
    if let Some(text) = &query.recipient {
        filter.recipient_ids = recipients::ids_named(&view, text).await?;
    }
    let is_unknown_recipient = filter.recipient_ids.is_empty();
    let (since, until) = filter.period.texts();
    let readers = source_readers(&admin, &view, &query, &mut filter).await?;
    let is_unknown_source = filter.source.as_ref().is_some_and(|s| !s.has_location());
    let sees_all = filter.share_ids.is_none();
    let mut activity = api::Activity { since, until, readers, ..api::Activity::default() };
    if query.records {
        let found = admin.audit.search(&view, filter, page).await?;
        (activity.records, activity.next_page_token, activity.warnings) =
            (found.records, found.next_page_token, found.warnings);
    } else {
        (activity.summary, activity.warnings) =
            admin.audit.summarize(&view, filter, interval).await?;
        recipients::describe(&view, &mut activity.summary)?;
    }
    hide_denied_shares(&caller, &mut activity).await?;
    if activity.readers.len() > READERS_MAX {
        activity.readers.truncate(READERS_MAX);
        activity.warnings.push(api::AuditWarning {
            node: None,
            kind: api::AuditWarningKind::Truncated,
            message: format!(
                "only the first {READERS_MAX} readers are listed: name a share or a recipient"
            ),
        });
    }
    // A removed share still has records. Without any, its name is more likely a mistake.
    let is_empty =
        activity.records.is_empty() && activity.summary.is_empty() && activity.warnings.is_empty();
    if let Some(share) = query.share.filter(|_| is_empty)
        && view.share(&share)?.is_none()
    {
        return Err(unknown_share(&share));
    }
    if let Some(text) = query.recipient.filter(|_| is_empty && is_unknown_recipient && sees_all) {
        return Err(recipients::unknown(&text));
    }
    let is_mistake = is_empty && activity.readers.is_empty() && is_unknown_source && sees_all;
    if let Some(source) = query.source.filter(|_| is_mistake) {
        return Err(AdminError::no_such("NoSuchTable", "table", &source)
            .with_remedy("write a table that has no name as s3://BUCKET/PATH; for a dropped or renamed table, widen --since"));
    }
    Ok(Json(activity))
}

fn unknown_share(name: &str) -> AdminError {
    AdminError::no_such("NoSuchShare", "share", name).with_remedy(
        "`lakeport table share list ALIAS` lists the shares; for a removed one, widen --since",
    )
}

/// The recipients who can read the query's source. The filter learns all that identifies that source in records.
async fn source_readers(
    admin: &Admin,
    view: &ControlView,
    query: &api::ActivityQuery,
    filter: &mut Filter,
) -> Result<Vec<api::SourceReader>, AdminError> {
    let Some(mut source) = filter.source.clone() else {
        return Ok(Vec::new());
    };
    if !source.has_location() {
        source.ids = former_tables(admin, view, filter, query).await?;
    }
    let mut found = Vec::new();
    let now = view.now(admin.gateway.clock().wall());
    let named = query.share.as_deref().map(fold_name);
    let visible = filter.share_ids.as_ref();
    for share in view.shares(None, usize::MAX)? {
        if named.as_ref().is_none_or(|name| *name == fold_name(&share.name))
            && visible.is_none_or(|ids| ids.contains(&share.id.to_string()))
        {
            let routes = readers::routes(view, &share, &mut source)?;
            readers::add_readers(view, now, share.id, routes, query, &mut found)?;
            tokio::task::yield_now().await;
        }
    }
    filter.source = Some(source);
    Ok(found)
}

/// The IDs of the tables that had the name of the query's source when they were read or shared.
async fn former_tables(
    admin: &Admin,
    view: &ControlView,
    filter: &Filter,
    query: &api::ActivityQuery,
) -> Result<BTreeSet<String>, AdminError> {
    let (rows, _) = admin.audit.summarize(view, filter.clone(), None).await?;
    let mut ids: BTreeSet<String> = rows.into_iter().filter_map(|row| row.source_id).collect();
    let of_changes = AuditQuery {
        since: Some(filter.period.texts().0),
        events: vec![AuditEvent::Admin],
        source: query.source.clone(),
        ..AuditQuery::default()
    };
    let changed = filter_of(admin, view, of_changes)?;
    let page = Page::new(None, None).map_err(AdminError::invalid)?;
    let found = admin.audit.search(view, changed, page).await?;
    if let Some(source) = &filter.source {
        ids.extend(found.records.iter().flat_map(|record| source.ids_in(record)));
    }
    Ok(ids)
}

/// Those of these shares that the caller may see. A policy may deny a share that was removed, which is in no list.
async fn allowed_shares(
    caller: &Caller,
    names: BTreeSet<String>,
) -> Result<BTreeSet<String>, AdminError> {
    let resource = |share: &String| Resource::NamedShare(share.clone());
    let allowed = caller.allowed(caller.action(), Vec::from_iter(names), resource).await?;
    Ok(allowed.into_iter().collect())
}

async fn hide_denied_shares(
    caller: &Caller,
    activity: &mut api::Activity,
) -> Result<(), AdminError> {
    let named = activity.summary.iter().map(|row| row.share.clone());
    let named: BTreeSet<String> =
        named.chain(activity.records.iter().filter_map(|record| record.share.clone())).collect();
    let visible = allowed_shares(caller, named).await?;
    let may_see = |share: &str| visible.contains(share);
    activity.summary.retain(|row| may_see(&row.share));
    activity.records.retain(|record| record.share.as_deref().is_some_and(may_see));
    Ok(())
}

fn parse_interval(text: &str) -> Result<Duration, AdminError> {
    let interval = parse_duration(text).ok().filter(|interval| interval.as_secs() >= 1);
    interval.ok_or_else(|| {
        AdminError::invalid(format!(
            "interval: '{text}' is not a duration of at least 1s, such as 1h"
        ))
    })
}

/// The IDs of the shares whose activity the caller may see; `None` for all, including removed ones. IDs rather than names,
/// so that a new share does not inherit the records of a removed one with the same name.
async fn visible_shares(
    caller: &Caller,
    view: &ControlView,
) -> Result<Option<BTreeSet<String>>, AdminError> {
    let may_see_all = caller.allows(&Resource::Server).await?;
    let shares = view.shares(None, usize::MAX)?;
    let n_shares = shares.len();
    let resource = |share: &Share| Resource::NamedShare(share.name.clone());
    let visible = caller.allowed(caller.action(), shares, resource).await?;
    let sees_all = may_see_all && visible.len() == n_shares;
    let ids = visible.iter().map(|share| share.id.to_string());
    Ok((!sees_all).then(|| ids.collect()))
}

/// Adds a line about the request to its audit record, and returns whether there is one. No secret and no filter. The
/// access that results is described by [`crate::access`].
pub(crate) fn note_change(command: &command::Kind) -> bool {
    use command::Kind;
    let detail = match command {
        Kind::SetSetting(set) if set.unset => format!("{} reset", set.key),
        Kind::SetSetting(set) => format!("{}={}", set.key, set.value),
        Kind::CreateShare(create) => {
            audit::share(&create.name);
            joined(&[
                listed("tables", create.tables.iter().map(new_table)),
                listed("volumes", create.volumes.iter().map(new_volume)),
                listed("sources", create.sources.iter().map(set_source)),
            ])
        }
        Kind::UpdateShare(update) => {
            let removed = update.remove_tables.iter().chain(&update.remove_volumes);
            joined(&[
                listed("added", update.add_tables.iter().map(new_table)),
                listed("removed", removed.map(|t| format!("{}.{}", t.schema, t.table))),
                listed("altered", update.alter_tables.iter().map(altered_table)),
                listed("volumes", update.add_volumes.iter().map(new_volume)),
                listed("sources", update.set_sources.iter().map(set_source)),
                listed("pruneBeforeCopy", update.prunes_before_copy.iter().map(bool::to_string)),
                listed("published", update.publish.iter().map(|_| "*".to_owned())),
            ])
        }
        // Once the token is removed, only this record tells whose it was.
        Kind::CreateToken(token) | Kind::IssueToken(IssueToken { token: Some(token), .. })
            if !token.description.is_empty() =>
        {
            format!("description={:?}", token.description)
        }
        Kind::PutUser(put) => put.user.as_ref().map_or_else(String::new, |user| {
            let policies = user.policies.join(",");
            let groups = user.groups.join(",");
            let detail = format!("enabled={} policies={policies}", user.enabled);
            if groups.is_empty() { detail } else { format!("{detail} groups={groups}") }
        }),
        Kind::PutGroup(put) => put.group.as_ref().map_or_else(String::new, |group| {
            format!("enabled={} policies={}", group.enabled, group.policies.join(","))
        }),
        Kind::PutAccessKey(put) => put
            .key
            .as_ref()
            .map_or_else(String::new, |key| format!("accessKey={}", key.access_key_id)),
        Kind::SetKeyStatus(set) => format!("enabled={}", set.enabled),
        _ => String::new(),
    };
    if !detail.is_empty() {
        audit::detail(&detail);
    }
    !detail.is_empty()
}

fn listed(what: &str, tables: impl Iterator<Item = String>) -> String {
    let tables: Vec<String> = tables.collect();
    if tables.is_empty() { String::new() } else { format!("{what}={}", tables.join(",")) }
}

fn joined(lists: &[String]) -> String {
    let lists = lists.iter().map(String::as_str).filter(|list| !list.is_empty());
    lists.collect::<Vec<_>>().join(" ")
}

fn new_volume(volume: &VolumeRow) -> String {
    format!("{}.{}(s3://{}/{})", volume.schema, volume.name, volume.bucket, volume.location)
}

fn set_source(set: &SetSchemaSource) -> String {
    let Some(source) = &set.source else {
        return format!("{}.*(removed)", set.schema);
    };
    let location = match source.namespace.as_slice() {
        [] => format!("s3://{}/{}", source.bucket, source.prefix),
        levels => format!("{}/{}", source.bucket, levels.join(".")),
    };
    let terms = terms(source.history, 0, source.options.as_ref());
    format!("{}.*({location}, {terms})", set.schema)
}

fn new_table(table: &NewTable) -> String {
    let terms = terms(table.history, table.start_version, table.options.as_ref());
    format!("{}.{}({terms})", table.schema, table.name)
}

fn altered_table(table: &AlterTable) -> String {
    let terms = terms(table.history, table.start_version, table.options.as_ref());
    format!("{}.{}({terms})", table.schema, table.table)
}

/// What a table exposes. Filters may hold data, so only their presence is recorded.
fn terms(has_history: bool, start_version: u64, options: Option<&TableOptions>) -> String {
    let has = |test: fn(&TableOptions) -> bool| options.is_some_and(test);
    let terms = [
        (true, format!("history {}", if has_history { "on" } else { "off" })),
        (start_version > 0, format!("from version {start_version}")),
        (has(|o| !o.columns.is_empty()), "column subset".to_owned()),
        (has(|o| !o.excluded_columns.is_empty()), "excluded columns".to_owned()),
        (has(|o| !o.masks.is_empty()), "masks".to_owned()),
        (has(|o| !o.row_filter.is_empty()), "row filter".to_owned()),
        (has(|o| !o.partition_filter.is_empty()), "partition filter".to_owned()),
        (has(|o| o.directory_access), "directory access".to_owned()),
        (has(|o| o.rewrite), "rewrite".to_owned()),
        (has(|o| o.never_rewrite), "rewrite never".to_owned()),
        (has(|o| o.self_contained), "self-contained".to_owned()),
        (has(|o| !o.allowed_locations.is_empty()), "allowed locations".to_owned()),
        (has(|o| o.delete_protection), "delete protection".to_owned()),
        (has(|o| o.maintenance_interval_secs > 0), "maintenance".to_owned()),
    ];
    let terms = terms.into_iter().filter_map(|(applies, term)| applies.then_some(term));
    terms.collect::<Vec<_>>().join(", ")
}
