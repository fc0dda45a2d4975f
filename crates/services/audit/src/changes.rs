//! Puts the changes of an event into its record, and continues a long list in further records.

use crate::record::{EventId, piece_id};
use crate::times;
use lakeport_admin_api::{Access, AccessChange, AccessObject, AuditOutcome, AuditRecord};
use lakeport_gateway::audit::{Event, LockChange};
use lakeport_iam::Action;
use serde::Deserialize;

/// The changes in one record, so that a full page of records fits the response of a node.
pub(crate) const RECORD_BYTES: usize = 32 << 10;

/// Call it once the record has its outcome.
pub(crate) fn describe(event: &Event, record: &mut AuditRecord) {
    if let Some(first) = event.changes.first() {
        record.revision = Some(first.revision);
        if let Some((id, name)) = &first.share {
            (record.share_id, record.share) = (Some(id.to_string()), Some(name.clone()));
        }
        if let Some((id, name)) = &first.recipient {
            (record.recipient_id, record.recipient) = (Some(id.to_string()), Some(name.clone()));
        }
    }
    let items = event.changes.iter().flat_map(|changes| &changes.items);
    record.changes = items.filter_map(|item| AccessChange::deserialize(item).ok()).collect();
    let is_refused = matches!(
        record.outcome,
        AuditOutcome::Denied | AuditOutcome::Throttled | AuditOutcome::Failed
    );
    let lock = event.lock.as_deref().filter(|_| !is_refused);
    record.changes.extend(lock.map(lock_change));
    describe_identity(record);
}

/// Says in words what happened to a user or an access key, since one permission covers several of these changes.
fn describe_identity(record: &mut AuditRecord) {
    let of_kind = |object| record.changes.iter().find(move |change| change.object == object);
    let Some(change) = of_kind(AccessObject::User).or(of_kind(AccessObject::AccessKey)) else {
        return;
    };
    let enabled = |side: &Option<Access>| side.as_ref().map(|access| access.enabled == Some(true));
    let (verb, action) = match (enabled(&change.before), enabled(&change.after)) {
        (None, _) => ("created", None),
        (_, None) => ("removed", None),
        (Some(true), Some(false)) => ("disabled", Some(Action::DisableUser)),
        (Some(false), Some(true)) => ("enabled", Some(Action::EnableUser)),
        _ => ("changed", None),
    };
    let name = &change.name;
    if change.object == AccessObject::AccessKey {
        let user = change.after.iter().chain(&change.before).find_map(|side| side.user.clone());
        let owner = user.as_deref().unwrap_or("root");
        record.detail = Some(format!("{verb} access key {name} of {owner}"));
        record.user = user;
        return;
    }
    record.detail = Some(format!("{verb} user {name}"));
    record.user = Some(name.clone());
    if let Some(action) = action
        && record.action.as_deref() == Some(Action::CreateUser.as_str())
    {
        record.action = Some(action.as_str().to_owned());
    }
}

fn lock_change(lock: &LockChange) -> AccessChange {
    let after = Access {
        source_id: Some(lock.bucket_id.to_string()),
        legal_hold: lock.legal_hold,
        retention_mode: lock.retention.map(|(mode, _)| mode.to_owned()),
        expires_at: lock.retention.map(|(_, end_ms)| times::print(end_ms)),
        ..Access::default()
    };
    AccessChange {
        object: AccessObject::ObjectLock,
        name: format!("{}/{}", lock.bucket, lock.key),
        id: lock.version_id.clone(),
        after: Some(after),
        ..AccessChange::default()
    }
}

/// Leaves about `bytes` of changes in a record, and returns the records with the others. `ids` is the time, request ID
/// and part of its event.
pub(crate) fn split(record: &mut AuditRecord, ids: EventId, bytes: usize) -> Vec<AuditRecord> {
    if record.changes.len() < 2 {
        return Vec::new();
    }
    let mut pieces = Vec::<Vec<AccessChange>>::new();
    let mut filled = 0;
    for change in std::mem::take(&mut record.changes) {
        let size = serde_json::to_vec(&change).map_or(0, |json| json.len());
        match pieces.last_mut() {
            Some(piece) if filled + size <= bytes => {
                filled += size;
                piece.push(change);
            }
            _ => {
                filled = size;
                pieces.push(vec![change]);
            }
        }
    }
    let n_pieces = pieces.len();
    let mut pieces = pieces.into_iter();
    let first = pieces.next().unwrap_or_default();
    let further = pieces.zip(1..).map(|(changes, number)| AuditRecord {
        id: piece_id(ids, number),
        detail: Some(format!("changes continued, {} of {n_pieces}", number + 1)),
        changes,
        ..record.clone()
    });
    let further = further.collect();
    record.changes = first;
    further
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_long_list_loses_nothing() {
        let change = |n: usize| AccessChange {
            name: "t".repeat(n % 300),
            id: Some(n.to_string()),
            ..AccessChange::default()
        };
        let all: Vec<AccessChange> = (0..5_000).map(change).collect();
        let mut first = AuditRecord {
            id: piece_id(EventId { time_ms: 1, request_id: 2, part: 0 }, 0),
            changes: all.clone(),
            ..AuditRecord::default()
        };
        let further =
            split(&mut first, EventId { time_ms: 1, request_id: 2, part: 0 }, RECORD_BYTES);
        let records: Vec<AuditRecord> = [first].into_iter().chain(further).collect();
        let mut ids: BTreeSet<String> = records.iter().map(|r| r.id.clone()).collect();
        assert!(
            ids.len() == records.len()
                && ids.insert(piece_id(EventId { time_ms: 1, request_id: 2, part: 1 }, 0))
        );
        for record in &records {
            assert!(serde_json::to_vec(record).unwrap().len() < RECORD_BYTES + 2_048);
        }
        let joined: Vec<AccessChange> = records.into_iter().flat_map(|r| r.changes).collect();
        assert_eq!(joined, all);
    }
}
