//! Runs the handler of a change under the request's precondition, or as a plan
//! (`docs/internals/adr/0025-revisions-and-plans.md`).
//!
//! **Invariant:** a handler that can be planned reads the control state only with [`control`], changes it only with
//! [`submit`], and does both on the request's own task.

use crate::access::edits;
use crate::condition::{self, Target};
use crate::error::AdminError;
use crate::plan::{self, Rehearsal};
use crate::router::Admin;
use axum::Json;
use axum::extract::{FromRequestParts, RawPathParams, Request};
use axum::response::{IntoResponse, Response};
use futures::future::BoxFuture;
use http::{Method, StatusCode};
use lakeport_admin_api::{CONFIRM_HEADER, CONFIRMATION_REQUIRED};
use lakeport_gateway::{Caller, Gateway, required_revision};
use lakeport_metadata::control::edits::Object;
use lakeport_metadata::control::limits::COMMAND_BYTES_MAX;
use lakeport_metadata::control::{ControlMachine, ControlView};
use lakeport_metadata::{CONFIRMED_MAX, Freshness};
use lakeport_proto::control::{Edit, Reason, Refused, command, outcome};
use lakeport_types::ErrorClass;
use prost::Message;
use std::cell::RefCell;
use std::sync::Arc;

/// Tries of a conditional command that background changes keep overtaking.
const ATTEMPTS: usize = 8;
/// What the version and the kind add to an encoded command, at most.
const ENVELOPE_BYTES: usize = 16;

pub(crate) type Handler = Arc<dyn Fn(Request, Admin) -> BoxFuture<'static, Response> + Send + Sync>;

/// What belongs to the request that the current task serves.
pub(crate) struct Context {
    pub(crate) editor: String,
    pub(crate) target: Option<Target>,
    /// The revision that the target must have, or 0 if it must not exist. The request's first change ends it.
    pub(crate) required: Option<u64>,
    pub(crate) rehearsal: Option<Rehearsal>,
    is_confirmed: bool,
    waits_for_cluster: bool,
}

tokio::task_local! {
    static CONTEXT: RefCell<Context>;
}

/// Returns `None` outside a request.
pub(crate) fn with_context<T>(read: impl FnOnce(&mut Context) -> Option<T>) -> Option<T> {
    CONTEXT.try_with(|context| read(&mut context.borrow_mut())).ok().flatten()
}

/// Requires the request's confirmation for a `consequence`, which is one or more sentences. A plan lists it instead.
///
/// One confirmation covers the whole request. So a handler calls this once, after its validation and before any effect.
pub fn confirm(consequence: impl Into<String>) -> Result<(), AdminError> {
    let consequence = consequence.into();
    let may_go_on = with_context(|context| {
        if let Some(rehearsal) = &mut context.rehearsal {
            rehearsal.stated.consequences.push(consequence.clone());
        }
        Some(context.is_confirmed || context.rehearsal.is_some())
    });
    if may_go_on == Some(true) {
        return Ok(());
    }
    Err(AdminError::new(ErrorClass::PreconditionFailed, CONFIRMATION_REQUIRED, consequence).with_remedy(format!(
        "repeat the request with the header `{CONFIRM_HEADER}: true`, or with --yes in a CLI of this release"
    )))
}

/// Delays the response, also an error, until no node acts on control state from before the request's changes.
///
/// The request waits once, however often this is called, and a plan does not wait. Its later commands need no wait of their
/// own: every node applies commands in order, so none sees a grant without the changes that came before it.
pub(crate) fn wait_for_cluster_at_end() {
    with_context(|context| {
        context.waits_for_cluster = context.rehearsal.is_none();
        Some(())
    });
}

/// A route that may change something.
#[derive(Clone)]
pub(crate) struct Change {
    pub(crate) path: &'static str,
    /// Whether the route has a plan.
    pub(crate) is_planned: bool,
    /// Whether this request asks for it.
    pub(crate) is_plan: bool,
    pub(crate) handler: Handler,
}

impl Change {
    pub(crate) async fn serve(
        self,
        admin: Admin,
        caller: Caller,
        request: Request,
    ) -> Result<Response, AdminError> {
        if self.is_plan && !self.is_planned {
            let message = format!("{} {} can't be planned", request.method(), self.path);
            return Err(AdminError::new(ErrorClass::InvalidInput, "NotPlannable", message));
        }
        let (mut parts, body) = request.into_parts();
        let params = RawPathParams::from_request_parts(&mut parts, &()).await;
        let params = params.map_err(|error| AdminError::invalid(error.body_text()))?;
        let target = Target::of(self.path, params.iter().next().map_or("", |(_, name)| name));
        let required = required_revision(&parts.headers).map_err(AdminError::invalid)?;
        // A POST creates something below its target.
        let required = required.filter(|revision| *revision != 0 || parts.method != Method::POST);
        if required.is_some() && target.is_none() && self.is_planned {
            return Err(AdminError::invalid(format!("{} has no revision for if-match", self.path)));
        }
        let rehearsal = if self.is_plan {
            Some(Rehearsal::new(admin.control(Freshness::Linearizable).await?))
        } else {
            None
        };
        let is_confirmed = parts.headers.get(CONFIRM_HEADER).is_some_and(|value| value == "true");
        let context = Context {
            editor: caller.principal.name(),
            target,
            required,
            rehearsal,
            is_confirmed,
            waits_for_cluster: false,
        };
        let run = self.run(&admin, &caller, Request::from_parts(parts, body));
        CONTEXT.scope(RefCell::new(context), Box::pin(run)).await
    }

    async fn run(
        self,
        admin: &Admin,
        caller: &Caller,
        request: Request,
    ) -> Result<Response, AdminError> {
        condition::check(admin, caller).await?;
        let response = (self.handler)(request, admin.clone()).await;
        if with_context(|context| Some(context.waits_for_cluster)) == Some(true) {
            tracing::debug!(route = self.path, "waiting until every node knows the changes");
            tokio::time::sleep(CONFIRMED_MAX).await;
        }
        if matches!(response.status(), StatusCode::CONFLICT | StatusCode::PRECONDITION_FAILED) {
            condition::check(admin, caller).await?;
        }
        match with_context(|context| context.rehearsal.take()) {
            Some(rehearsal) if response.status().is_success() => {
                Ok(Json(rehearsal.into_plan(caller, response).await?).into_response())
            }
            _ => Ok(response),
        }
    }
}

/// The control state, or in a plan its scratch copy.
pub(crate) async fn control(
    gateway: &Gateway,
    freshness: Freshness,
) -> Result<ControlView, AdminError> {
    match with_context(|context| context.rehearsal.as_ref().map(Rehearsal::view)) {
        Some(view) => Ok(view),
        None => Ok(gateway.metadata().control(freshness).await?),
    }
}

/// Who has decided on a command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    Administrator,
    /// It follows from a configuration that stays the same, so it causes no conflict.
    Discovery,
}

/// Proposes a command under the request's precondition, or in a plan applies it to the scratch state.
pub(crate) fn submit(
    gateway: &Gateway,
    command: command::Kind,
    origin: Origin,
) -> BoxFuture<'_, Result<outcome::Kind, AdminError>> {
    Box::pin(async move {
        let Some(object) = edits::object_of(&command) else {
            return send(gateway, command, None).await;
        };
        let stale = Refused { reason: Reason::StaleRevision.into(), detail: String::new() };
        let mut outcome = outcome::Kind::Refused(stale);
        let mut tried = None;
        for _ in 0..ATTEMPTS {
            let view = control(gateway, Freshness::Linearizable).await?;
            let guard = match condition::guard(&view) {
                Err(error) if error.is_stale() => break,
                guard => guard?,
            };
            if tried.is_some() && tried == guard {
                break;
            }
            let edit = edit_of(gateway, &view, &command, &object, origin, guard.as_ref())?;
            outcome = send(gateway, edit, Some(&object)).await?;
            let outcome::Kind::Refused(refused) = &outcome else {
                // The key of hash masks and discovery only prepare the change. Without its record, though, the
                // request's own discovery would look like a conflict.
                if !matches!(object, Object::Secret(_))
                    && (origin == Origin::Administrator || plan::is_planning())
                {
                    with_context(|context| context.required.take());
                }
                break;
            };
            if guard.is_none() || refused.reason() != Reason::StaleRevision {
                break;
            }
            tried = guard;
        }
        Ok(outcome)
    })
}

async fn send(
    gateway: &Gateway,
    command: command::Kind,
    object: Option<&Object>,
) -> Result<outcome::Kind, AdminError> {
    let now = gateway.clock().wall();
    match with_context(|context| Some(context.rehearsal.as_mut()?.apply(&command, object, now))) {
        Some(outcome) => outcome,
        None => Ok(gateway.metadata().propose_control(command).await?),
    }
}

/// Adds the guard and the record to a command, as far as the cluster understands them.
fn edit_of(
    gateway: &Gateway,
    view: &ControlView,
    command: &command::Kind,
    object: &Object,
    origin: Origin,
    guard: Option<&(Object, u64)>,
) -> Result<command::Kind, AdminError> {
    let mut plain = command.clone();
    if let Some((_, revision)) = guard.filter(|(guarded, _)| guarded == object) {
        condition::add_basis(&mut plain, *revision);
    }
    if plan::is_planning() {
        return Ok(plain);
    }
    let editor = with_context(|context| Some(context.editor.clone())).unwrap_or_default();
    let edit = Edit {
        command: ControlMachine::encode(command.clone()).into(),
        required_key: guard.map(|(guarded, _)| guarded.key()).unwrap_or_default().into(),
        based_on: guard.and_then(|(_, revision)| condition::basis(*revision)),
        // A damaged row must not prevent a revocation, and a missing record counts as a change.
        record: edits::record(view, command, object, origin, &editor, gateway.clock().wall()).ok(),
    };
    let fits = edit.encoded_len() + ENVELOPE_BYTES <= COMMAND_BYTES_MAX;
    Ok(if fits { command::Kind::Edit(edit) } else { plain })
}
