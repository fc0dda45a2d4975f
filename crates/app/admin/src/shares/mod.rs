//! Shares: create, list, show, change, remove.

mod change;
pub(crate) mod consequences;
mod copies;
pub(crate) mod discovery;
pub(crate) mod edit;
mod exposure;
mod history;
mod iceberg_views;
mod owner;
mod preview;
mod publishing;
pub(crate) mod rule;
pub(crate) mod source;
pub(crate) mod state;
pub(crate) mod terms;
mod uses;
pub(crate) mod view;
pub(crate) mod withheld;

use crate::access::{Difference, Scope};
use crate::condition::retry_if_stale;
use crate::error::AdminError;
use crate::json::Body;
use crate::recipients::bytes_of;
use crate::router::Admin;
use crate::routes::Routes;
use crate::share_access::{authorize_on_share, visible_shares};
use axum::Json;
use axum::extract::{Path, State};
use edit::{Edit, Report};
use http::StatusCode;
use lakeport_admin_api::{self as api, ShareChange, ShareList, ShareView};
use lakeport_diagnostics::Code;
use lakeport_gateway::{Caller, Resource};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, Share, SharedTable, ViewState, fold_name};
use lakeport_proto::control::{RemoveShare, command};
use lakeport_settings::SHARING_DEFAULT_HISTORY;
use lakeport_sharing_policy::access::lineage;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;
use view::share_view;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::CREATE_SHARE, create)
        .on(&api::LIST_SHARES, list)
        .on(&api::LIST_SHARED_USES, uses::list)
        .on(&api::GET_SHARE, get)
        .on(&api::UPDATE_SHARE, update)
        .on(&api::SYNC_SHARE, sync)
        .on(&api::PUBLISH_SHARE, publishing::publish)
        .on(&api::PREVIEW_SHARED_TABLE, preview::preview)
        .on(&api::DELETE_SHARE, remove)
        .on(&api::ERASE_COPIES, copies::erase)
}

/// How often an update is computed again because the share changed meanwhile.
pub(crate) const ATTEMPTS_MAX: usize = 8;
/// How long a request starts further rounds of discovery. The rest is done in the background.
const DISCOVERING_MAX: Duration = Duration::from_secs(5);
/// How long a request waits for a share to follow its views: a few rounds of the job that does so.
const SETTLING_MAX: Duration = Duration::from_secs(3);
const SETTLING_CHECK_EVERY: Duration = Duration::from_millis(100);

async fn create(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<ShareView>,
) -> Result<(StatusCode, Json<ShareView>), AdminError> {
    caller.authorize(&Resource::SomeShare).await?;
    let requested = body.parse()?;
    authorize_on_share(&caller, &requested.name).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let default_history = SHARING_DEFAULT_HISTORY.try_get(&view)?;
    let mut edit = Edit::create(&admin, &caller, &view, &requested.name)?;
    edit.describe(&requested.description)?;
    edit.set_notice(requested.notice.as_deref())?;
    edit.set_publishing(requested.publish.as_deref()).await?;
    edit.set_pruning(requested.prune_before_copy).await?;
    edit.set_rule(requested.rule.as_ref(), true).await?;
    let mut with_source = BTreeSet::new();
    for schema in &requested.schemas {
        let name = schema.name.as_str();
        edit.put_schema(name, &schema.description)?;
        // A copy of another share has its discovered tables, which this one discovers itself.
        for table in
            schema.tables.iter().filter(|table| table.is_declared() || schema.source.is_none())
        {
            edit.add_table(name, &table.name, &table.source, &table.options, default_history)
                .await?;
        }
        for volume in &schema.volumes {
            edit.add_volume(name, &volume.name, &volume.bucket, &volume.location).await?;
        }
        if let Some(given) = &schema.source {
            if !with_source.insert(fold_name(name)) {
                return Err(AdminError::invalid(format!("schema '{name}' has two sources")));
            }
            edit.add_source(name, source::parse(given)?).await?;
        }
    }
    consequences::confirm(edit.finish()?)?;
    let report = edit.commit(None).await?;
    Ok((StatusCode::CREATED, admin.changed_share(&view, &requested.name, report).await?))
}

async fn list(State(admin): State<Admin>, caller: Caller) -> Result<Json<ShareList>, AdminError> {
    caller.authorize(&Resource::SomeShare).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let mut shares = Vec::new();
    for share in visible_shares(&caller, &view).await? {
        let warnings = owner::warning(&caller, &view, &share).await?.into_iter().collect();
        let mut shown = ShareView { warnings, ..share_view(&view, &share)? };
        state::add_recorded(&view, &share, &mut shown)?;
        shares.push(shown);
    }
    Ok(Json(ShareList { shares }))
}

async fn get(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<ShareView>, AdminError> {
    authorize_on_share(&caller, &name).await?;
    let (view, share) = admin.settled_share(&name).await?;
    let mut response = share_view(&view, &share)?;
    response.warnings = exposure::warnings(&view, share.id, &mut response.diagnostics)?;
    Box::pin(state::describe(&admin, &view, &share, state::Scope::Details(&caller), &mut response))
        .await?;
    response.notes = consequences::abridged(consequences::of_share(&view, share.id)?);
    let of_history = history::warnings(&admin.sharing, &view, share.id).await?;
    response.warnings.extend(of_history);
    response.warnings.extend(owner::warning(&caller, &view, &share).await?);
    admin.describe_published(&view, &share, &mut response).await?;
    iceberg_views::report::list_omitted(&view, share.id, &mut response)?;
    withheld::list(&view, share.id, &mut response)?;
    response.copying =
        view::copying(&view, &share, admin.sharing.copier.copy_progress(&view).await)?;
    view::add_diagnostics(&mut response);
    Ok(Json(response))
}

async fn update(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<ShareChange>,
) -> Result<Json<ShareView>, AdminError> {
    authorize_on_share(&caller, &name).await?;
    let change = body.parse()?;
    crate::condition::require(&admin, &caller, change.based_on).await?;
    let attempt = || async {
        let view = admin.control(Freshness::Linearizable).await?;
        let share = find(&view, &name)?;
        let mut edit = Edit::update(&admin, &caller, &view, &share);
        change::apply(&mut edit, &change).await?;
        // Plain additions and removals need no basis, so any number of them can run at once.
        let has_source =
            view.schemas(share.id, None, usize::MAX)?.iter().any(|schema| schema.source.is_some());
        let depends_on_share = has_source
            || change.publish.is_some()
            || share.publishing.text().is_some()
            || !change.alter.is_empty()
            || !change.approve_views.is_empty()
            || !change.add_sources.is_empty();
        let revision = depends_on_share.then_some(share.revision);
        consequences::confirm(edit.finish()?)?;
        let report = edit.commit(revision).await?;
        Ok((view, report))
    };
    let (view, report) = retry_if_stale(ATTEMPTS_MAX, attempt).await?;
    admin.describe_change(&view, &name, report, change.brief).await
}

async fn sync(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<ShareView>, AdminError> {
    authorize_on_share(&caller, &name).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let share = find(&view, &name)?;
    let report = admin.sync_share(&view, &share).await?;
    admin.changed_share(&view, &name, report).await
}

async fn remove(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<StatusCode, AdminError> {
    authorize_on_share(&caller, &name).await?;
    admin.remove_share(&admin.share(&name).await?).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) fn find(view: &ControlView, name: &str) -> Result<Share, AdminError> {
    view.share(name)?.ok_or_else(|| {
        AdminError::no_such("NoSuchShare", "share", name)
            .with_remedy("`lakeport table share list ALIAS` lists the shares")
    })
}

fn find_table(
    view: &ControlView,
    share: &Share,
    schema: &str,
    name: &str,
) -> Result<SharedTable, AdminError> {
    view.table(share.id, schema, name)?.ok_or_else(|| {
        AdminError::no_such("NoSuchTable", "table", &format!("{schema}.{name}"))
            .with_remedy("`lakeport table share info ALIAS/SHARE` lists the share's tables")
            .with_code(Code::TableNotInShare)
    })
}

impl Admin {
    /// A share by name, read at its source.
    pub(crate) async fn share(&self, name: &str) -> Result<Share, AdminError> {
        find(&self.control(Freshness::Linearizable).await?, name)
    }

    /// A share, after it has had a moment to follow those of its views that have just changed.
    async fn settled_share(&self, name: &str) -> Result<(ControlView, Share), AdminError> {
        let began = Instant::now();
        loop {
            let view = self.control(Freshness::Linearizable).await?;
            let share = find(&view, name)?;
            let mut is_settled = true;
            for table in view.tables(share.id, None, usize::MAX)? {
                is_settled &= view.view_state(&table)? != ViewState::Outdated;
            }
            if is_settled || began.elapsed() > SETTLING_MAX {
                return Ok((view, share));
            }
            drop(view);
            tokio::time::sleep(SETTLING_CHECK_EVERY).await;
        }
    }

    pub(crate) async fn remove_share(&self, share: &Share) -> Result<(), AdminError> {
        let command = command::Kind::RemoveShare(RemoveShare {
            share_id: bytes_of(share.id),
            based_on: None,
        });
        self.propose(command, &share.name).await.map(drop)
    }

    /// Takes over successors, changes of views and new tables of sources now. A step that fails does not hold up the others.
    async fn sync_share(&self, view: &ControlView, share: &Share) -> Result<Report, AdminError> {
        let mut report = Report::default();
        let mut failure = Box::pin(self.discovery.follow_views(share.id)).await.err();
        for _ in 0..ATTEMPTS_MAX {
            match Box::pin(self.discovery.follow(share.id)).await {
                Ok(false) => continue,
                Ok(true) => {}
                Err(error) => failure = failure.or(Some(error)),
            }
            break;
        }
        for schema in view.schemas(share.id, None, usize::MAX)? {
            if schema.source.is_some() {
                report.notes.extend(self.discover(share.id, &schema.name).await?);
            }
        }
        failure.map_or(Ok(report), Err)
    }

    async fn changed_share(
        &self,
        before: &ControlView,
        name: &str,
        report: Report,
    ) -> Result<Json<ShareView>, AdminError> {
        self.describe_change(before, name, report, false).await
    }

    async fn describe_change(
        &self,
        before: &ControlView,
        name: &str,
        report: Report,
        is_brief: bool,
    ) -> Result<Json<ShareView>, AdminError> {
        let whole = self.control(Freshness::Linearizable).await?;
        let before = report.limited.as_ref().unwrap_or(before);
        let changed = whole.limited_like(before);
        let view = if is_brief { changed.clone() } else { whole };
        let share = find(&view, name)?;
        let scope = Scope::Share(share.id);
        let mut response = ShareView {
            widens: Difference::between(before, &changed, &scope)?.widens(),
            checks: report.checks,
            notes: report.notes,
            warnings: report.warnings,
            ..share_view(&view, &share)?
        };
        response.warnings.extend(exposure::warnings(&view, share.id, &mut response.diagnostics)?);
        if !is_brief {
            iceberg_views::report::list_omitted(&view, share.id, &mut response)?;
        }
        withheld::list(&view, share.id, &mut response)?;
        self.describe_published(&view, &share, &mut response).await?;
        Box::pin(state::describe(
            self,
            &view,
            &share,
            state::Scope::Change(&changed),
            &mut response,
        ))
        .await?;
        view::add_diagnostics(&mut response);
        Ok(Json(response))
    }

    /// Brings a schema in step with its source. Returns a note if that is not finished.
    async fn discover(&self, share: Uuid, schema: &str) -> Result<Option<String>, AdminError> {
        let began = Instant::now();
        while !Box::pin(self.discovery.round(share, schema)).await? {
            if began.elapsed() > DISCOVERING_MAX {
                return Ok(Some(format!(
                    "{schema}.*: more tables are being added in the background"
                )));
            }
        }
        Ok(None)
    }

    pub(crate) fn new_uuid(&self) -> Uuid {
        Uuid::from_bytes(self.gateway.random().uuid_bytes())
    }
}
