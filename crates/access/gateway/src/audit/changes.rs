//! What a request changes: access, or the lock of an object.

use super::trace::{CURRENT, note};
use serde_json::json;
use std::sync::Arc;
use uuid::Uuid;

#[derive(Clone, Debug, Default)]
pub struct Changes {
    /// The ID and name of the share that they are about.
    pub share: Option<(Uuid, String)>,
    /// Those of the named recipient.
    pub recipient: Option<(Uuid, String)>,
    /// The revision of the control state before the command.
    pub revision: u64,
    /// Each is an `AccessChange` of the admin API.
    pub items: Vec<serde_json::Value>,
}

/// A change of the lock of an object version.
#[derive(Clone, Debug, Default)]
pub struct LockChange {
    pub bucket: String,
    pub bucket_id: u64,
    pub key: String,
    /// `None` while the current version is meant and not yet known.
    pub version_id: Option<String>,
    /// `None` for a change of the retention.
    pub legal_hold: Option<bool>,
    /// The mode, and the end in milliseconds since the epoch.
    pub retention: Option<(&'static str, u64)>,
}

/// Adds the changes of a command that is about to be proposed.
pub fn changes(changes: Changes) {
    note(|event| event.changes.push(Arc::new(changes)));
}

/// Adds the change of a bucket's policy as [`changes`] does. An empty text is no policy.
pub fn bucket_policy(bucket: &str, id: u64, revision: u64, before: &str, after: &str) {
    let side = |policy: &str| {
        (!policy.is_empty()).then(|| json!({ "sourceId": id.to_string(), "policy": policy }))
    };
    let old = side(before);
    let new = side(after);
    let change = json!({ "object": "bucketPolicy", "name": bucket, "before": old, "after": new });
    changes(Changes {
        revision,
        items: (before != after).then_some(change).into_iter().collect(),
        ..Changes::default()
    });
}

/// Takes back the last [`changes`], because the command was refused.
pub fn retract_changes() {
    note(|event| drop(event.changes.pop()));
}

/// Says which lock the request sets.
pub fn lock(change: LockChange) {
    note(|event| event.lock = Some(Box::new(change)));
}

/// Runs one of several changes of an admin request, and gives it a record of its own. `status_of` returns the HTTP
/// status of an error.
pub async fn part<T, E>(
    work: impl Future<Output = Result<T, E>>,
    status_of: fn(&E) -> u16,
) -> Result<T, E> {
    let Some(trace) = CURRENT.try_with(|trace| trace.part()).ok().flatten() else {
        return work.await;
    };
    let result = CURRENT.scope(Arc::clone(&trace), work).await;
    let status = result.as_ref().err().map_or(200, status_of);
    trace.end_part(status).await;
    result
}
