//! The part of a node's audit journal that a restore needs.

use super::erasures::Erasure;
use lakeport_admin_api::{
    Access, AccessChange, AccessObject as Object, AuditOutcome, AuditRecord, BASE,
};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Who adds and removes the tables of shared namespaces and prefixes.
const DISCOVERY: &str = "lakeport:discovery";

/// Actions that may take access away, and whose records have never described how.
const OPAQUE_ACTIONS: [&str; 2] =
    ["s3:PutBucketPublicAccessBlock", "s3:PutBucketObjectLockConfiguration"];
/// Parts of the actions that may take access away, and whose records say how from feature level 11 on.
const ACCESS_ACTIONS: [&str; 7] = [
    "DeltaSharingUpdate",
    "DeltaSharingRevoke",
    "User",
    "Group",
    "Policy",
    "UpdateServiceAccount",
    "RemoveServiceAccount",
];

/// The changes of access that one node has recorded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Journal {
    pub(super) entries: Vec<Entry>,
    /// Why some may be missing, and up to which time.
    pub(super) gaps: Vec<(String, u64)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Entry {
    /// When it ended.
    pub(super) time_ms: u64,
    /// The control revision that it was based on.
    pub(super) revision: Option<u64>,
    /// Its outcome is unknown.
    pub(super) is_uncertain: bool,
    pub(super) is_discovery: bool,
    /// The share's ID.
    pub(super) share: Option<String>,
    /// The recipient's ID, or in the record of an earlier release its name.
    pub(super) recipient: Option<String>,
    pub(super) changes: Vec<AccessChange>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) erasures: Vec<Erasure>,
    /// The request in words, if it may have taken access away and `changes` do not say how.
    pub(super) request: Option<String>,
    /// That counts only if an earlier release has recorded it.
    pub(super) is_legacy: bool,
}

impl Journal {
    /// Takes the admin changes that took effect or may have, and the reasons why some may be missing.
    pub fn new(records: Vec<AuditRecord>, gaps: Vec<(String, u64)>) -> Self {
        let entries = records.into_iter().filter_map(Entry::of).collect();
        Self { entries, gaps }
    }
}

impl Entry {
    fn of(mut record: AuditRecord) -> Option<Self> {
        let latency = std::time::Duration::try_from_secs_f64(record.latency_ms / 1_000.0);
        let latency_ms = u64::try_from(latency.unwrap_or_default().as_millis()).unwrap_or(0);
        let mut entry = Self {
            time_ms: parse_time(&record.time)?.saturating_add(latency_ms),
            revision: record.revision,
            is_uncertain: record.outcome == AuditOutcome::Unknown,
            is_discovery: record.principal.as_deref() == Some(DISCOVERY),
            share: record.share_id.take(),
            recipient: record.recipient_id.take(),
            changes: std::mem::take(&mut record.changes),
            ..Self::default()
        };
        if entry.changes.is_empty() && !entry.is_discovery {
            entry.infer(&record);
        }
        // A backup never has a token that was created after it.
        entry.changes.retain(|change| {
            change.object != Object::Token || change.before.is_some() || change.after.is_none()
        });
        for change in &mut entry.changes {
            change.widens.clear();
        }
        (!entry.changes.is_empty() || !entry.erasures.is_empty() || entry.request.is_some())
            .then_some(entry)
    }

    /// Reads what it can from the path and detail of a record without changes.
    fn infer(&mut self, record: &AuditRecord) {
        let path = record.path.as_deref().unwrap_or_default();
        let segments = path.strip_prefix(BASE).unwrap_or_default().split('/');
        let segments: Vec<String> = segments.skip(1).map(decode).collect();
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        let action = record.action.as_deref().unwrap_or_default();
        let detail = record.detail.as_deref().unwrap_or_default();
        let change = |object, name: &str, after| AccessChange {
            object,
            name: name.to_owned(),
            after,
            ..AccessChange::default()
        };
        let shares = detail.split_once("shares=").and_then(|(_, rest)| {
            let mut lists = serde_json::Deserializer::from_str(rest).into_iter::<Vec<String>>();
            lists.next()?.ok()
        });
        self.is_legacy = !OPAQUE_ACTIONS.contains(&action) && segments != ["signing-key"];
        if matches!(
            segments[..],
            ["buckets", _, "erasures" | "table-erasures"]
                | ["shares", _, "schemas", _, "tables", _, "copies"]
        ) {
            let erasures = Erasure::all_in(detail);
            self.is_legacy = erasures.is_some();
            self.erasures = erasures.unwrap_or_default();
            if !self.erasures.is_empty() {
                self.is_legacy = false;
                return;
            }
        }
        match (record.method.as_str(), &segments[..], shares) {
            ("DELETE", [kind, name], _) if object_at(kind).is_some() => {
                self.changes.extend(object_at(kind).map(|object| change(object, name, None)));
            }
            ("POST", ["recipients", name, verb @ ("grant" | "revoke")], Some(shares)) => {
                let after = (*verb == "grant").then(Access::default);
                self.recipient = Some((*name).to_owned());
                let grants = shares.iter().map(|share| change(Object::Grant, share, after.clone()));
                self.changes.extend(grants);
            }
            _ if !self.is_legacy
                || segments.last() == Some(&"rotate")
                    && segments.first() == Some(&"recipients")
                || ACCESS_ACTIONS.iter().any(|part| action.contains(part)) =>
            {
                let text = format!("{} {action} {} {path} {detail}", record.time, record.method);
                self.request = Some(text.trim_end().to_owned());
            }
            _ => {}
        }
    }
}

/// What a DELETE below this part of the admin API removes.
fn object_at(segment: &str) -> Option<Object> {
    Some(match segment {
        "tokens" => Object::Token,
        "shares" => Object::Share,
        "recipients" => Object::Recipient,
        "users" => Object::User,
        "keys" => Object::AccessKey,
        "identity-providers" => Object::IdentityProvider,
        _ => return None,
    })
}

fn decode(segment: &str) -> String {
    let escaped = segment.replace('+', "%2B").replace('&', "%26").replace('=', "%3D");
    let mut pairs = url::form_urlencoded::parse(escaped.as_bytes());
    pairs.next().map(|(name, _)| name.into_owned()).unwrap_or_default()
}

/// Milliseconds since the epoch of an RFC 3339 time.
pub(super) fn parse_time(text: &str) -> Option<u64> {
    let at = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    u64::try_from(at.unix_timestamp_nanos() / 1_000_000).ok()
}
