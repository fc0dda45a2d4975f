//! Applies and exports the declarative configuration of shares and recipients, all at once or [one of them](single).
//!
//! The whole configuration is validated and authorised against one state before the first change. Each share then changes
//! atomically, and so does a recipient whose shares stay as they are. Otherwise access is withdrawn before shares change and given afterwards, so no recipient can read in between what
//! neither the old nor the new configuration allows. Properties and addresses combine with the rules of shares, so a recipient
//! is suspended while both change.

mod diff;
mod exemptions;
mod provenance;
mod recipients;
mod shares;
mod single;

use crate::access::Difference;
use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use crate::routes::Routes;
use crate::share_access::visible_shares;
use crate::shares::edit::Edit;
use crate::shares::view::share_view;
use crate::shares::{ATTEMPTS_MAX, consequences};
use axum::Json;
use axum::extract::State;
use diff::Diff;
use futures::future::Either;
use lakeport_admin_api::{
    self as api, ApplyRequest, ApplyResult, NoBlankKeys, RecipientSpec, ShareConfig, SharingConfig,
};
use lakeport_gateway::{Caller, Resource, audit};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::edits::Object;
use lakeport_metadata::control::{ControlView, Share, fold_name};
use lakeport_types::{ErrorClass, HasClass};
use std::collections::BTreeSet;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(&api::EXPORT_SHARING, export).on(&api::APPLY_SHARING, apply).with(single::routes)
}

async fn export(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<SharingConfig>, AdminError> {
    caller.authorize(&Resource::SomeShare).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let mut exported = Vec::new();
    for share in visible_shares(&caller, &view).await? {
        exported.push(export_share(&view, &share)?);
    }
    Ok(Json(SharingConfig {
        shares: Some(exported),
        recipients: recipients::export(&caller, &view).await?,
    }))
}

fn export_share(view: &ControlView, share: &Share) -> Result<ShareConfig, AdminError> {
    let mut config = shares::export(share_view(view, share)?);
    exemptions::export(view, share.id, &mut config)?;
    Ok(config)
}

async fn apply(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<ApplyRequest>,
) -> Result<Json<ApplyResult>, AdminError> {
    caller.authorize(&Resource::SomeShare).await?;
    let mut request = body.parse()?;
    request.dry_run &= !crate::plan::is_planning();
    refuse_blank_keys(body.bytes())?;
    let Diff { changes, notes, warnings, widens, consequences } =
        Box::pin(reconcile(&admin, &caller, Wanted::Configuration(&request))).await?;
    let dry_run = request.dry_run;
    Ok(Json(ApplyResult { dry_run, changes, notes, warnings, widens, consequences }))
}

fn refuse_blank_keys(body: &[u8]) -> Result<(), AdminError> {
    serde_json::from_slice::<NoBlankKeys>(body)
        .map(drop)
        .map_err(|error| AdminError::invalid(format!("invalid request body: {error}")))
}

/// The shares and recipients that a request declares.
#[derive(Clone, Copy)]
enum Wanted<'a> {
    Configuration(&'a ApplyRequest),
    Share { config: &'a ShareConfig, must_exist: bool },
    Recipient { spec: &'a RecipientSpec, must_exist: bool },
}

impl Wanted<'_> {
    /// Checks the request's precondition. Commands do that too, but a declaration that changes nothing has none.
    fn check_precondition(self, view: &ControlView) -> Result<(), AdminError> {
        match self {
            Self::Share { config, must_exist: true } if view.share(&config.name)?.is_none() => {
                Err(single::absent("share", &config.name))
            }
            Self::Recipient { spec, must_exist: true }
                if view.recipient_by_name(&spec.name)?.is_none() =>
            {
                Err(single::absent("recipient", &spec.name))
            }
            _ => crate::condition::guard(view).map(drop),
        }
    }
}

/// Compares the store with a declaration, and makes the changes unless it is a dry run. Returns the differences.
async fn reconcile(admin: &Admin, caller: &Caller, wanted: Wanted<'_>) -> Result<Diff, AdminError> {
    let is_single = !matches!(wanted, Wanted::Configuration(_));
    let dry_run = matches!(wanted, Wanted::Configuration(request) if request.dry_run);
    provenance::mark_edits(provenance::APPLIED);
    let mut diff = Diff::default();
    let mut n_done = 0;
    let mut attempts = 1;
    loop {
        let view = admin.control(Freshness::Linearizable).await?;
        wanted.check_precondition(&view)?;
        let mut plan = Plan {
            admin,
            caller,
            view: &view,
            is_single,
            diff: Diff::default(),
            before: Vec::new(),
            shares: Vec::new(),
            changed: Names::default(),
            pruned: Vec::new(),
            after: Vec::new(),
        };
        let mut outcome = Box::pin(plan.build(wanted)).await;
        if outcome.is_ok() && !dry_run {
            outcome = consequences::confirm(plan.diff.consequences.clone());
        }
        // After the first change, an attempt only has what the earlier ones left.
        if n_done == 0 {
            diff = std::mem::take(&mut plan.diff);
        }
        let changes = diff.changes.iter().map(|c| format!("{} {} {}", c.action, c.object, c.name));
        audit::detail(&format_args!("dry_run={dry_run} changes={:?}", changes.collect::<Vec<_>>()));
        let runs = outcome.is_ok() && !dry_run;
        if runs {
            if !is_single {
                audit::action(Action::DeltaSharingUpdateShare);
                audit::before_change().await;
            }
            outcome = Box::pin(plan.run(&mut n_done, &mut diff)).await;
        }
        let Err(error) = outcome else {
            crate::plan::declared(&diff.changes, &diff.widens);
            return Ok(diff);
        };
        // Another request may have changed, created or removed an object since the comparison.
        let is_overtaken = error.is_stale()
            || (runs && matches!(error.class(), ErrorClass::AlreadyExists | ErrorClass::NotFound));
        if is_overtaken && attempts < ATTEMPTS_MAX {
            attempts += 1;
        } else if n_done == 0 {
            return Err(error);
        } else {
            let error = error.about(&format!("applied only in part, after {n_done} steps"));
            return Err(error.with_remedy(
                "remove the cause and apply it again; a dry run shows what is left, including recipients that stay suspended until then",
            ));
        }
    }
}

/// The steps from one state to a configuration.
struct Plan<'a> {
    admin: &'a Admin,
    caller: &'a Caller,
    view: &'a ControlView,
    /// Whether one share or recipient is declared, which takes at most one step.
    is_single: bool,
    diff: Diff,
    before: Vec<recipients::Step>,
    shares: Vec<ChangedShare<'a>>,
    /// The names of those shares.
    changed: Names,
    pruned: Vec<Share>,
    after: Vec<recipients::Step>,
}

struct ChangedShare<'a> {
    name: String,
    edit: Edit<'a>,
    /// The revision that was compared; `None` for a new share.
    based_on: Option<u64>,
}

impl Plan<'_> {
    async fn build(&mut self, wanted: Wanted<'_>) -> Result<(), AdminError> {
        match wanted {
            Wanted::Configuration(request) => Box::pin(self.configuration(request)).await,
            Wanted::Share { config, .. } => Box::pin(self.share(config, "share")).await,
            Wanted::Recipient { spec, .. } => {
                Box::pin(self.recipient(spec, &Names::default(), "recipient")).await
            }
        }
    }

    async fn configuration(&mut self, request: &ApplyRequest) -> Result<(), AdminError> {
        let mut names = Names::default();
        if let Some(wanted) = &request.config.shares {
            for (i, share) in wanted.iter().enumerate() {
                let path = format!("shares[{i}]");
                names.add("share", &share.name, &path)?;
                self.share(share, &path).await?;
            }
            let mut unlisted = visible_shares(self.caller, self.view).await?;
            unlisted.retain(|share| !names.has(&share.name));
            if request.prune {
                for share in &unlisted {
                    self.authorize(
                        Action::DeltaSharingDeleteShare,
                        Resource::NamedShare(share.name.clone()),
                    )
                    .await?;
                    self.diff.remove("share", &share.name);
                }
                self.pruned = unlisted;
            } else {
                self.note_unlisted("shares", unlisted.len());
            }
        }
        match &request.config.recipients {
            Some(wanted) => self.recipients(wanted, &names, request.prune).await,
            None => Ok(()),
        }
    }

    async fn share(&mut self, wanted: &ShareConfig, path: &str) -> Result<(), AdminError> {
        let at = |error: AdminError| error.at(path);
        let resource = Resource::NamedShare(wanted.name.clone());
        self.authorize(Action::DeltaSharingListShares, resource.clone()).await.map_err(at)?;
        let existing = self.view.share(&wanted.name)?;
        let (mut edit, action) = match &existing {
            Some(share) => (
                Edit::update(self.admin, self.caller, self.view, share),
                Action::DeltaSharingUpdateShare,
            ),
            None => {
                let edit =
                    Edit::create(self.admin, self.caller, self.view, &wanted.name).map_err(at)?;
                (edit, Action::DeltaSharingCreateShare)
            }
        };
        let n_changes = self.diff.changes.len();
        let n_widens = self.diff.widens.len();
        Box::pin(shares::plan(&mut edit, &mut self.diff, existing.as_ref(), wanted, path)).await?;
        exemptions::plan(&mut edit, &mut self.diff, wanted).map_err(at)?;
        for warning in edit.warnings().map_err(at)? {
            self.diff.warnings.push(warning.about(&wanted.name));
        }
        if self.diff.changes.len() == n_changes {
            return Ok(());
        }
        self.authorize(action, resource).await.map_err(at)?;
        let name = &wanted.name;
        let consequences = edit.finish().map_err(at)?.into_iter();
        self.diff.consequences.extend(consequences.map(|text| format!("Share '{name}': {text}")));
        let now = self.admin.gateway.clock().wall();
        if let Some(difference) = Difference::of_command(self.view, &edit.command(None), now)? {
            self.diff.widens.extend(difference.widens());
        }
        if let Some(share) = &existing {
            let subject = format!("share '{name}'");
            let widens = &self.diff.widens[n_widens..];
            let undone =
                provenance::undone_change(self.view, &Object::Share(share.id), &subject, widens)?;
            self.diff.consequences.extend(undone);
        }
        let report = edit.report();
        self.diff.notes.extend(report.notes.iter().map(|note| format!("{name}.{note}")));
        for check in report.checks {
            let warnings = check.warnings.iter();
            self.diff
                .warnings
                .extend(warnings.map(|warning| warning.about(format!("{name}.{}", check.table))));
        }
        self.changed.add("share", name, path)?;
        let based_on = existing.map(|share| share.revision);
        self.shares.push(ChangedShare { name: name.clone(), edit, based_on });
        Ok(())
    }

    async fn authorize(&self, action: Action, resource: Resource) -> Result<(), AdminError> {
        Ok(self.caller.authorize_also(action, &resource).await?)
    }

    fn note_unlisted(&mut self, what: &str, count: usize) {
        if count > 0 {
            self.diff.notes.push(format!(
                "{what} that are not listed and stay: {count} (--prune removes them)"
            ));
        }
    }

    async fn run(self, n_done: &mut usize, diff: &mut Diff) -> Result<(), AdminError> {
        let is_single = self.is_single;
        for step in self.before {
            diff.warnings.extend(recorded(is_single, step.run(self.admin, self.caller)).await?);
            *n_done += 1;
        }
        for share in &self.pruned {
            let remove = async {
                audit::action(Action::DeltaSharingDeleteShare);
                self.admin.remove_share(share).await
            };
            recorded(is_single, remove).await?;
            *n_done += 1;
        }
        for ChangedShare { name, edit, based_on } in self.shares {
            let n_known = edit.report().notes.len();
            let commit = async move {
                if based_on.is_none() {
                    audit::action(Action::DeltaSharingCreateShare);
                }
                edit.commit(based_on).await
            };
            // The further notes are about the tables that its sources have discovered.
            let notes = recorded(is_single, commit).await?.notes.into_iter().skip(n_known);
            diff.notes.extend(notes.map(|note| format!("{name}.{note}")));
            *n_done += 1;
        }
        for step in self.after {
            diff.warnings.extend(recorded(is_single, step.run(self.admin, self.caller)).await?);
            *n_done += 1;
        }
        Ok(())
    }
}

/// Gives a step an audit record of its own, unless it is the request's only one.
fn recorded<T>(
    is_single: bool,
    step: impl Future<Output = Result<T, AdminError>>,
) -> impl Future<Output = Result<T, AdminError>> {
    let step = Box::pin(step);
    if is_single {
        Either::Left(step)
    } else {
        Either::Right(audit::part(step, |error: &AdminError| error.status().as_u16()))
    }
}

/// The names of one list, which are unique ignoring case.
#[derive(Default)]
struct Names(BTreeSet<String>);

impl Names {
    fn add(&mut self, what: &str, name: &str, path: &str) -> Result<(), AdminError> {
        if self.0.insert(fold_name(name)) {
            Ok(())
        } else {
            Err(AdminError::invalid(format!("{what} '{name}' is listed twice (names ignore case)"))
                .at(path))
        }
    }

    fn has(&self, name: &str) -> bool {
        self.0.contains(&fold_name(name))
    }
}
