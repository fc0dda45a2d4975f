//! Applies and exports the declarative configuration of shares and recipients.
//!
//! The whole configuration is validated and authorised against one state before the first change. Each share then changes
//! atomically. Access is withdrawn before shares change and given afterwards, so no recipient can read in between what
//! neither the old nor the new configuration allows. Properties and addresses combine with the rules of shares, so a recipient
//! is suspended while both change.

mod diff;
mod exemptions;
mod provenance;
mod recipients;
mod shares;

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
use lakeport_admin_api::{self as api, ApplyRequest, ApplyResult, NoBlankKeys, SharingConfig};
use lakeport_diagnostics::Warning;
use lakeport_gateway::{Caller, Resource, audit};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::edits::Object;
use lakeport_metadata::control::{ControlView, Share, fold_name};
use std::collections::BTreeSet;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(&api::EXPORT_SHARING, export).on(&api::APPLY_SHARING, apply)
}

async fn export(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<SharingConfig>, AdminError> {
    caller.authorize(&Resource::SomeShare).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let mut exported = Vec::new();
    for share in visible_shares(&caller, &view).await? {
        let mut config = shares::export(share_view(&view, &share)?);
        exemptions::export(&view, share.id, &mut config)?;
        exported.push(config);
    }
    Ok(Json(SharingConfig {
        shares: Some(exported),
        recipients: recipients::export(&admin, &caller, &view).await?,
    }))
}

async fn apply(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<ApplyRequest>,
) -> Result<Json<ApplyResult>, AdminError> {
    caller.authorize(&Resource::SomeShare).await?;
    let mut request = body.parse()?;
    request.dry_run &= !crate::plan::is_planning();
    serde_json::from_slice::<NoBlankKeys>(body.bytes())
        .map_err(|error| AdminError::invalid(format!("invalid request body: {error}")))?;
    provenance::mark_edits(provenance::APPLIED);
    let mut first = None;
    let mut n_done = 0;
    let mut attempts = 1;
    loop {
        let view = admin.control(Freshness::Linearizable).await?;
        let mut plan = Plan {
            admin: &admin,
            caller: &caller,
            view: &view,
            diff: Diff::default(),
            before: Vec::new(),
            shares: Vec::new(),
            changed: Names::default(),
            pruned: Vec::new(),
            after: Vec::new(),
        };
        let mut outcome = Box::pin(plan.build(&request)).await;
        if outcome.is_ok() && !request.dry_run {
            outcome = consequences::confirm(plan.diff.consequences.clone());
        }
        // A later attempt only has what the first one left.
        let diff = first.get_or_insert(std::mem::take(&mut plan.diff));
        let changes = diff.changes.iter().map(|c| format!("{} {} {}", c.action, c.object, c.name));
        audit::detail(&format_args!(
            "dry_run={} changes={:?}",
            request.dry_run,
            changes.collect::<Vec<_>>()
        ));
        if outcome.is_ok() && !request.dry_run {
            audit::action(Action::DeltaSharingUpdateShare);
            audit::before_change().await;
            outcome = Box::pin(plan.run(&mut n_done, &mut diff.warnings)).await;
        }
        match outcome {
            Ok(()) => {
                let Diff { changes, notes, warnings, widens, consequences } = std::mem::take(diff);
                return Ok(Json(ApplyResult {
                    dry_run: request.dry_run,
                    changes,
                    notes,
                    warnings,
                    widens,
                    consequences,
                }));
            }
            Err(error) if error.is_stale() && attempts < ATTEMPTS_MAX => attempts += 1,
            Err(error) if n_done == 0 => return Err(error),
            Err(error) => {
                let error = error.about(&format!("applied only in part, after {n_done} steps"));
                return Err(error.with_remedy(
                    "remove the cause and apply it again; a dry run shows what is left, including recipients that stay suspended until then",
                ));
            }
        }
    }
}

/// The steps from one state to a configuration.
struct Plan<'a> {
    admin: &'a Admin,
    caller: &'a Caller,
    view: &'a ControlView,
    diff: Diff,
    before: Vec<recipients::Step>,
    /// Each with the revision that it is based on.
    shares: Vec<(Edit<'a>, Option<u64>)>,
    /// The names of those shares.
    changed: Names,
    pruned: Vec<Share>,
    after: Vec<recipients::Step>,
}

impl Plan<'_> {
    async fn build(&mut self, request: &ApplyRequest) -> Result<(), AdminError> {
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

    async fn share(&mut self, wanted: &api::ShareConfig, path: &str) -> Result<(), AdminError> {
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
        self.shares.push((edit, existing.map(|share| share.revision)));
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

    async fn run(self, n_done: &mut usize, warnings: &mut Vec<Warning>) -> Result<(), AdminError> {
        for step in self.before {
            warnings.extend(recorded(step.run(self.admin, self.caller)).await?);
            *n_done += 1;
        }
        for share in &self.pruned {
            let remove = async {
                audit::action(Action::DeltaSharingDeleteShare);
                self.admin.remove_share(share).await
            };
            recorded(remove).await?;
            *n_done += 1;
        }
        for (edit, based_on) in self.shares {
            let commit = async move {
                if based_on.is_none() {
                    audit::action(Action::DeltaSharingCreateShare);
                }
                edit.commit(based_on).await
            };
            recorded(commit).await?;
            *n_done += 1;
        }
        for step in self.after {
            warnings.extend(recorded(step.run(self.admin, self.caller)).await?);
            *n_done += 1;
        }
        Ok(())
    }
}

/// Gives a step an audit record of its own.
fn recorded<T>(
    step: impl Future<Output = Result<T, AdminError>>,
) -> impl Future<Output = Result<T, AdminError>> {
    audit::part(Box::pin(step), |error: &AdminError| error.status().as_u16())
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
