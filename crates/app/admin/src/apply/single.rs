//! Reads and writes the declaration of one share or recipient. Neither looks at the other objects of the store.

use super::diff::Diff;
use super::{Wanted, export_share, recipients, reconcile, refuse_blank_keys};
use crate::error::AdminError;
use crate::json::{Body, Tagged};
use crate::recipients::access::granted_shares;
use crate::router::Admin;
use crate::routes::Routes;
use crate::share_access::authorize_on_share;
use crate::shares::view::share_view;
use axum::Json;
use axum::extract::{Path, State};
use http::header::IF_MATCH;
use http::{HeaderMap, StatusCode};
use lakeport_admin_api::{self as api, RecipientApplied, RecipientSpec, ShareApplied, ShareConfig};
use lakeport_gateway::{Caller, Resource, audit};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::fold_name;
use lakeport_types::ErrorClass;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::GET_SHARE_CONFIG, get_share)
        .on(&api::PUT_SHARE, put_share)
        .on(&api::GET_RECIPIENT_CONFIG, get_recipient)
        .on(&api::PUT_RECIPIENT, put_recipient)
}

async fn get_share(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Tagged<ShareConfig>, AdminError> {
    authorize_on_share(&caller, &name).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let share = crate::shares::find(&view, &name)?;
    Ok(Tagged { revision: share.revision, body: export_share(&view, &share)? })
}

async fn put_share(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Body<ShareConfig>,
) -> Result<(StatusCode, Json<ShareApplied>), AdminError> {
    audit::action(Action::DeltaSharingUpdateShare);
    authorize_on_share(&caller, &name).await?;
    let config = body.parse()?;
    refuse_blank_keys(body.bytes())?;
    check_name("share", &name, &config.name)?;
    let wanted = Wanted::Share { config: &config, must_exist: headers.contains_key(IF_MATCH) };
    let diff = Box::pin(reconcile(&admin, &caller, wanted)).await?;
    let status = status_of(&diff, "share");
    let view = admin.control(Freshness::Linearizable).await?;
    let share = share_view(&view, &crate::shares::find(&view, &name)?)?;
    let Diff { changes, notes, warnings, widens, .. } = diff;
    Ok((status, Json(ShareApplied { share, changes, notes, warnings, widens })))
}

async fn get_recipient(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Tagged<RecipientSpec>, AdminError> {
    caller.authorize(&Resource::NamedRecipient(name.clone())).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let recipient = crate::recipients::find(&view, &name)?;
    let revision = recipient.revision;
    Ok(Tagged { revision, body: recipients::spec_of(&caller, &view, recipient).await? })
}

async fn put_recipient(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Body<RecipientSpec>,
) -> Result<(StatusCode, Json<RecipientApplied>), AdminError> {
    audit::action(Action::DeltaSharingUpdateRecipient);
    caller.authorize(&Resource::NamedRecipient(name.clone())).await?;
    let spec = body.parse()?;
    refuse_blank_keys(body.bytes())?;
    check_name("recipient", &name, &spec.name)?;
    let wanted = Wanted::Recipient { spec: &spec, must_exist: headers.contains_key(IF_MATCH) };
    let diff = Box::pin(reconcile(&admin, &caller, wanted)).await?;
    let status = status_of(&diff, "recipient");
    let Diff { changes, mut notes, mut warnings, widens, .. } = diff;
    let view = admin.control(Freshness::Linearizable).await?;
    let stored = crate::recipients::find(&view, &name)?;
    let n_granted = granted_shares(&view, stored.id)?.len();
    let n_hidden = n_granted - recipients::visible_grants(&caller, &view, &stored).await?.len();
    if n_hidden > 0 {
        notes.push(format!("grants of shares that you may not list, which stay: {n_hidden}"));
    }
    let recipient = admin.recipient_view(&caller, &view, stored).await?;
    warnings.extend(recipient.warnings.iter().cloned());
    Ok((status, Json(RecipientApplied { recipient, changes, notes, warnings, widens })))
}

fn check_name(what: &str, in_path: &str, in_body: &str) -> Result<(), AdminError> {
    if fold_name(in_path) == fold_name(in_body) {
        return Ok(());
    }
    let message = format!("the path names the {what} '{in_path}', and the body names '{in_body}'");
    Err(AdminError::invalid(message).with_remedy("use the same name in both"))
}

/// The error for `If-Match` on an object that does not exist.
pub(super) fn absent(what: &str, name: &str) -> AdminError {
    let message = format!("there is no {what} '{name}', and the request has if-match");
    AdminError::new(ErrorClass::PreconditionFailed, "Changed", message)
        .with_remedy("to create it, repeat the request without that header")
}

fn status_of(diff: &Diff, what: &str) -> StatusCode {
    if diff.changes.iter().any(|change| change.action == "create" && change.object == what) {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    }
}
