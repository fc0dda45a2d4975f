//! When shares last gave more access. Their owner may have deleted rows before that, which must not return to them.

use super::delta::commit_key;
use super::shares::Restored;
use super::{Area, Run, Tables, time};
use crate::error::Result;
use crate::node::Replication;
use crate::restore::{LATEST, is_transient, retrying};
use crate::wire::BucketRef;
use lakeport_iceberg_format::{ListedManifest, deletes_nothing, read_listed_manifests};
use lakeport_metadata::control::edits::Object;
use lakeport_metadata::control::replicated::tag;
use lakeport_metadata::control::{ControlView, Share, TableOptions};
use lakeport_proto::control::GrantRow;
use lakeport_table_read::low_level::{MANIFESTS_MAX, split_uri};
use lakeport_table_write::restore::{Failure, PastFiles, PastTable};
use lakeport_types::HasClass;
use prost::Message;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// Each is read from the source. If there are more, they count as having removed rows.
const LATER_COMMITS_MAX: u64 = 1_000;

impl Replication {
    /// Begins a line in the record of an edit that relaxed a rule. `SCHEMA.NAME` follows, or nothing for all of its object.
    pub const WIDENED: &str = "widened: ";
}

/// The greater one is the later.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{what} only since {}", time(self.at_ms))]
pub(super) struct Widening {
    pub(super) at_ms: u64,
    what: String,
}

impl Widening {
    /// Whether it may have come after the restored state. A replica's latest state can be of any age.
    pub(super) fn follows(&self, run: &Run) -> bool {
        run.at_ms == LATEST || self.at_ms > run.at_ms
    }
}

/// The last widenings of one share.
#[derive(Default)]
pub(super) struct Widenings {
    grant: Widening,
    properties: Widening,
    rules: BTreeMap<String, u64>,
}

/// When each rule of an object was last relaxed. Edits without a record, as before a promotion, may have relaxed all of
/// them, at the latest at `updated_ms`.
fn relaxed(view: &ControlView, object: &Object, updated_ms: u64) -> Result<BTreeMap<String, u64>> {
    let mut last = BTreeMap::new();
    let edits = view.edits_since(object, 0)?;
    for edit in &edits.recorded {
        for name in edit.changes.iter().filter_map(|line| line.strip_prefix(Replication::WIDENED)) {
            last.entry(name.to_owned()).or_insert(edit.edited_ms);
        }
    }
    if !edits.is_complete {
        let gap_ms = edits.recorded.last().map_or(updated_ms, |oldest| oldest.edited_ms);
        last.entry(String::new()).or_insert(gap_ms);
    }
    Ok(last)
}

impl Widenings {
    pub(super) fn of(view: &ControlView, share: &Share) -> Result<Self> {
        let rules = relaxed(view, &Object::Share(share.id), share.updated.0)?;
        let mut all = Self { rules, ..Self::default() };
        for id in view.recipients_of_share(share.id, None, usize::MAX)? {
            let key = [&[tag::GRANT][..], id.as_bytes(), share.id.as_bytes()].concat();
            let Some((row, recipient)) = view.raw_row(&key)?.zip(view.recipient(id)?) else {
                continue;
            };
            let what = recipient
                .name
                .map_or("one of its tokens".to_owned(), |n| format!("recipient '{n}'"));
            // A recipient has no time of its last change. Its edits at another site precede this site's role.
            if recipient.properties_epoch > 0
                && let Some(at_ms) = relaxed(view, &Object::Recipient(id), view.site()?.since_ms)?
                    .into_values()
                    .max()
            {
                let what = format!("the present properties of {what}");
                all.properties = all.properties.max(Widening { at_ms, what });
            }
            let at_ms = GrantRow::decode(row).map_or(LATEST, |grant| grant.granted_ms);
            all.grant = all.grant.max(Widening { at_ms, what });
        }
        Ok(all)
    }

    /// The last one that concerns a table, a volume or `SCHEMA.*`.
    pub(super) fn last(
        &self,
        name: &str,
        added_ms: u64,
        options: Option<&TableOptions>,
    ) -> Widening {
        let mut last =
            Widening { at_ms: added_ms, what: format!("'{name}'") }.max(self.grant.clone());
        for at_ms in [name, ""].into_iter().filter_map(|name| self.rules.get(name).copied()) {
            if at_ms > last.at_ms {
                last = Widening { at_ms, what: format!("its present rules for '{name}'") };
            }
        }
        if options.is_some_and(|o| !o.row_filter.is_empty() || !o.partition_filter.is_empty()) {
            last.max(self.properties.clone())
        } else {
            last
        }
    }
}

/// Whether the source knows exactly what the restored bucket held at a time after the restored one.
pub(super) async fn is_known(run: &Run, area: &Area, at_ms: u64) -> Result<bool> {
    if run.at_ms == LATEST {
        return Ok(false);
    }
    match retrying(|| run.source.bucket(&area.from.bucket, at_ms)).await {
        Err(error) if is_transient(error.class()) => Err(error),
        found => Ok(found.is_ok_and(|bucket| BucketRef::from(&bucket).id == area.source.id)),
    }
}

/// Whether a Delta commit keeps all rows and columns.
fn only_adds(commit: &[u8]) -> bool {
    serde_json::Deserializer::from_slice(commit).into_iter::<Value>().all(|action| {
        action.is_ok_and(|action| {
            action["metaData"].is_null()
                && (action["remove"].is_null() || action["remove"]["dataChange"] == false)
        })
    })
}

/// A part of an Iceberg metadata file.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Snapshots {
    snapshots: Vec<Value>,
    snapshot_log: Vec<Value>,
}

/// A snapshot with the operation `append`, and its parent unless that has expired.
struct Append<'a> {
    snapshot: &'a Value,
    parent: Option<&'a Value>,
}

impl Snapshots {
    /// The appends from the snapshot `first` to the one that was current at a time. `None` unless the operations of all
    /// snapshots between them are `append` or `replace`.
    fn appends(&self, first: Option<i64>, at_ms: u64) -> Option<Vec<Append<'_>>> {
        let mut appends = Vec::new();
        let by_id: BTreeMap<_, _> =
            self.snapshots.iter().map(|one| (one["snapshot-id"].as_i64(), one)).collect();
        let then =
            self.snapshot_log.iter().rfind(|one| one["timestamp-ms"].as_u64() <= Some(at_ms));
        let mut id = then.and_then(|one| one["snapshot-id"].as_i64());
        for _ in 0..by_id.len() {
            match by_id.get(&id).map(|one| (one["summary"]["operation"].as_str(), one)) {
                Some((Some(operation @ ("append" | "replace")), snapshot)) if id != first => {
                    id = snapshot["parent-snapshot-id"].as_i64();
                    if operation == "append" {
                        appends.push(Append { snapshot, parent: by_id.get(&id).copied() });
                    }
                }
                _ => break,
            }
        }
        (id == first).then_some(appends)
    }
}

impl Tables<'_> {
    /// Whether the manifest lists show that these snapshots have deleted nothing.
    async fn delete_nothing(&self, appends: &[Append<'_>], at_ms: u64) -> bool {
        if appends.len() as u64 > LATER_COMMITS_MAX {
            return false;
        }
        for Append { snapshot, parent } in appends {
            let before = match parent {
                Some(parent) => self.manifests(parent, at_ms).await,
                None => None,
            };
            let own = snapshot["snapshot-id"].as_i64().zip(self.manifests(snapshot, at_ms).await);
            if !own.is_some_and(|(id, own)| deletes_nothing(id, &own, before.as_deref())) {
                return false;
            }
        }
        true
    }

    async fn manifests(&self, snapshot: &Value, at_ms: u64) -> Option<Vec<ListedManifest>> {
        let (_, key) = split_uri(snapshot["manifest-list"].as_str()?)?;
        let list = self.read(key, at_ms).await.ok()?;
        read_listed_manifests(&list[..], MANIFESTS_MAX).ok()
    }

    /// Whether the table is known to have had all rows and columns of the restored version at a later time.
    pub(super) async fn had_rows(
        &self,
        restored: Restored<'_>,
        at_ms: u64,
    ) -> Result<bool, Failure> {
        if !is_known(self.run, self.area, at_ms).await? {
            return Ok(false);
        }
        let (root, version) = match restored {
            Restored::Delta { root, version, .. } => (root, version),
            Restored::Iceberg { past, later } => {
                let lasts =
                    |table: &PastTable| table.until_ms.is_none_or(|until_ms| until_ms > at_ms);
                if lasts(past) || !lasts(later) {
                    return Ok(lasts(past));
                }
                let [then, last] =
                    [past, later].map(|one| one.row.facts.clone().unwrap_or_default());
                let key = last.metadata_location.splitn(4, '/').nth(3).unwrap_or_default();
                let last_ms = later.until_ms.map_or(LATEST, |ms| ms - 1);
                let file = self.read(key, last_ms).await;
                let table = serde_json::from_slice::<Snapshots>(&file.unwrap_or_default());
                let table = table.ok().filter(|_| then.current_schema_id == last.current_schema_id);
                return Ok(
                    match table.as_ref().and_then(|t| t.appends(then.current_snapshot_id, at_ms)) {
                        Some(appends) => Box::pin(self.delete_nothing(&appends, last_ms)).await,
                        None => false,
                    },
                );
            }
        };
        let own = commit_key(root, version);
        let then = self.find(&own, self.run.at_ms).await?.map(|item| item.commit_order);
        if then.is_none() || then != self.find(&own, at_ms).await?.map(|item| item.commit_order) {
            return Ok(false);
        }
        for n in 1..=LATER_COMMITS_MAX {
            let next = commit_key(root, version.saturating_add(n));
            if !self.exists(&next, at_ms).await? {
                return Ok(true);
            }
            if !self.read(&next, at_ms).await.is_ok_and(|commit| only_adds(&commit)) {
                break;
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_appends_and_compactions_keep_all_rows() {
        assert!(only_adds(br#"{"add":{}} {"remove":{"dataChange":false}}"#));
        for commit in [r#"{"add":{}} {"remove":{}}"#, r#"{"metaData":{}}"#, "{"] {
            assert!(!only_adds(commit.as_bytes()), "{commit}");
        }
        let snapshot = |(id, operation): (i64, &str)| {
            let summary = json!({ "operation": operation });
            json!({ "snapshot-id": id, "parent-snapshot-id": id - 1, "timestamp-ms": id, "summary": summary })
        };
        let snapshots: Vec<_> =
            (2..).zip(["append", "replace", "delete", "append"]).map(snapshot).collect();
        let table = Snapshots { snapshot_log: snapshots.clone(), snapshots };
        assert_eq!(
            [2, 3, 4, 5].map(|at_ms| table.appends(Some(1), at_ms).map(|all| all.len())),
            [Some(1), Some(1), None, None]
        );
        assert!(table.appends(Some(0), 3).is_none(), "an expired snapshot may have been a delete");
    }
}
