//! Collects what the audit log needs to know about a request.
//!
//! Dispatch starts an [`Event`] for every request, and hands it to the [`AuditLog`] when the response has been sent. In
//! between, authentication, authorisation and handlers add to it with the functions of this module. They find the event
//! through a task-local, and do nothing outside a request.
//!
//! **Invariant:** an event holds no query string, no body and no header except `User-Agent`. Callers pass no secret.

mod changes;
mod columns;
mod event;
mod tables;
mod trace;
mod usage;

pub use changes::{Changes, LockChange, bucket_policy, changes, lock, part, retract_changes};
pub use columns::{Columns, Exposure, all_columns_visible, columns};
pub use event::{Api, Denial, Event, Kind};
pub use tables::{Source, TableRead, Through, source_read, table_read};
pub(crate) use trace::Trace;
pub use usage::{Listed, Listing, Purpose, doctor_token_id, is_doctor_token, listing, purpose};

use crate::authn::principal::Principal;
use crate::authz::authorize::Denied;
use crate::authz::resource::Resource;
use crate::files::grant::Grant;
use crate::gateway::Gateway;
use futures::future::{BoxFuture, Either};
use lakeport_iam::Action;
use lakeport_metadata::control::ControlView;
use std::fmt::Display;
use std::sync::Arc;
use trace::{CURRENT, note};
use uuid::Uuid;

/// The detail of a download whose client keeps disconnecting after 8 KiB.
pub const SHORT_READ: &str = "short read";
/// Marks a query ID that carries a table version. Earlier releases made random IDs.
const VERSION_MARK: [u8; 3] = *b"LPV";
/// A query ID has 5 bytes for the version.
const VERSION_MAX: u64 = (1 << 40) - 1;

pub trait AuditLog: Send + Sync + 'static {
    /// Whether requests other than admin changes are recorded.
    fn is_enabled(&self) -> bool;

    /// Queues a finished request. Never blocks.
    fn record(&self, kind: Kind, event: Event);

    /// Whether [`Self::record`] would keep this event of [`Kind::Table`], which it does not for a repeat.
    fn is_new_read(&self, event: &Event) -> bool;

    /// Stores that an admin change is about to be made, so that a crash can't hide it. Waits for a bounded time.
    fn begin_change(&self, event: Event) -> BoxFuture<'_, ()>;

    /// Queues the result of an admin change at once. The future waits for a bounded time until it is durable.
    fn end_change(&self, event: Event) -> BoxFuture<'static, ()>;
}

/// Marks the request as a login, such as `sts:AssumeRole`. Its path is not recorded.
pub fn login(action: &'static str) {
    note(|event| event.login = Some(action));
}

/// Names who was authenticated. Routes and [`Gateway::authorize`] do this themselves.
pub fn principal(principal: &Principal) {
    note(|event| event.set_principal(principal));
}

/// Names a user who signs in with the right secret, even if they are then refused.
pub(crate) fn user(name: &str) {
    note(|event| event.principal = Some(name.to_owned()));
}

/// Names the recipient whose credential was presented, even if it is then refused.
pub fn recipient(recipient_id: Uuid, token_id: Uuid) {
    note(|event| {
        event.recipient_id = Some(recipient_id);
        event.token_id = Some(token_id);
    });
}

/// Names the recipient of a token that does not exist, if it was removed recently.
pub(crate) fn removed_token(view: &ControlView, id_or_hash: &[u8]) {
    if let Ok(Some(token)) = view.removed_token(id_or_hash) {
        recipient(token.recipient, token.id);
        detail_once("the token was removed");
    }
}

/// A refused credential is looked up twice.
fn detail_once(detail: &str) {
    note(|event| {
        if !event.detail.contains(detail) {
            event.add_detail(detail);
        }
    });
}

/// Names what the request does, if the permission of its route does not say so.
pub fn action(action: Action) {
    note(|event| event.action = Some(action));
}

/// Names the share that the request is about, if its route has no `{share}` parameter.
pub fn share(name: &str) {
    note(|event| event.share = Some(name.to_owned()));
}

/// Names the table version, if the response has no `delta-table-version` header.
pub fn version(version: u64) {
    note(|event| event.version = Some(version));
}

pub fn reason(reason: &dyn Display) {
    note(|event| {
        event.reason.get_or_insert_with(|| reason.to_string());
    });
}

/// Adds a fact, such as what an admin change sets, or the subject of a federated token.
pub fn detail(detail: &dyn Display) {
    note(|event| event.add_detail(&detail.to_string()));
}

/// Stores what is known so far, if the request is an admin change. Routes call it before the handler runs; call it again
/// after adding facts that must survive a crash.
pub fn before_change() -> BoxFuture<'static, ()> {
    let trace = CURRENT.try_with(Arc::clone).ok();
    Box::pin(async move {
        if let Some(trace) = trace {
            trace.begin_change().await;
        }
    })
}

/// Lets work that is spawned as another task add to the current request's event.
pub fn propagate<F: Future>(work: F) -> impl Future<Output = F::Output> {
    match CURRENT.try_with(Arc::clone) {
        Ok(trace) => Either::Left(CURRENT.scope(trace, work)),
        Err(_) => Either::Right(work),
    }
}

/// The route that matched, before authentication.
pub(crate) fn route(template: &Arc<str>, action: Action) {
    note(|event| {
        event.route = Some(Arc::clone(template));
        event.action = Some(action);
    });
}

/// An access key that exists. Its signature has not been checked yet.
pub(crate) fn access_key(id: &str) {
    note(|event| event.access_key = Some(id.to_owned()));
}

/// An access key that exists, and is refused whatever its signature.
pub(crate) fn refused_key(id: &str, why: &'static str) {
    note(|event| event.refused_key = Some((id.to_owned(), why)));
}

/// An authentic grant. It may have been revoked.
pub(crate) fn grant(grant: &Grant) {
    note(|event| event.grant = Some(*grant));
}

/// Whether the request for a file URL has come to the file's holder, as a label of metrics.
pub(crate) fn file_url_at(at: &'static str) {
    note(|event| event.file_url_at = Some(at));
}

/// A decision of the authorisation point.
pub(crate) fn decision(
    decision: &Result<(), Denied>,
    principal: &Principal,
    action: Action,
    resource: &Resource,
) {
    note(|event| {
        event.set_principal(principal);
        if event.action.is_none() {
            event.action = Some(action);
            event.is_about_bucket = matches!(resource, Resource::Bucket(_));
        }
        if let Resource::Share(id) = resource {
            event.share_id = Some(*id);
        }
        if let (
            Ok(()),
            Action::GetObject | Action::GetObjectVersion,
            Resource::Object { bucket, key },
        ) = (decision, action, resource)
            && event.api == Api::S3
            && event.method != http::Method::HEAD
            && event.grant.is_none()
        {
            event.object = Some((bucket.clone(), key.clone()));
        }
        if let Err(denied) = decision
            && !denied.is_unavailable
        {
            event.denial =
                Some(Denial { action, resource: resource.arn(), reason: denied.reason.clone() });
        }
    });
}

impl Gateway {
    /// An ID for the [`Grant`] of a query: the request's ID and the table version, so that any node can record both with
    /// each download. Without `version`, the one given to [`version`] is used.
    pub fn query_id(&self, version: Option<u64>) -> Uuid {
        let mut current = None;
        note(|event| current = Some((event.request_id, event.version)));
        let (request, noted) = current.unwrap_or_else(|| (self.random.next_u64(), None));
        encode_query_id(request, version.or(noted))
    }
}

fn encode_query_id(request: u64, version: Option<u64>) -> Uuid {
    let mut id = [0; 16];
    id[..8].copy_from_slice(&request.to_be_bytes());
    if let Some(version) = version.filter(|version| *version <= VERSION_MAX) {
        id[8..].copy_from_slice(&version.to_be_bytes());
        id[8..11].copy_from_slice(&VERSION_MARK);
    }
    Uuid::from_bytes(id)
}

/// The request ID and the table version in a [`Gateway::query_id`].
pub fn decode_query_id(id: Uuid) -> (u64, Option<u64>) {
    let (request, rest) = id.as_u64_pair();
    let has_version = id.as_bytes()[8..11] == VERSION_MARK;
    (request, has_version.then_some(rest & VERSION_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_ids_carry_the_version() {
        for version in [None, Some(0), Some(7), Some(VERSION_MAX)] {
            assert_eq!(decode_query_id(encode_query_id(9, version)), (9, version));
        }
        assert_eq!(decode_query_id(encode_query_id(9, Some(1 << 40))).1, None);
        assert_eq!(decode_query_id(Uuid::max()).1, None);
    }
}
