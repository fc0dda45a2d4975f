//! The links of a snapshot chain, and the snapshots that stand for them. Format:
//! `docs/internals/formats/snapshot-chains.md`.

use lakeport_proto::control::ChainLink;
use serde_json::{Value, json};

/// Each link adds about 1 KB to the table's metadata. Beyond this the older half is dropped.
const LINKS_MAX: usize = 256;

/// The snapshot of a link that adds the files of the versions in `(after, version]`, or all files
/// of `version` if it is the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Append {
    pub(super) id: i64,
    pub(super) after: Option<u64>,
    pub(crate) version: u64,
    pub(super) has_files: bool,
    /// Whether some of these versions removed rows. They are left out.
    pub(super) skips_changes: bool,
    /// Whether it is no append, but the snapshot after such versions, which only scans read.
    pub(crate) is_state: bool,
}

pub(super) fn hash_of(value: &Value) -> u64 {
    let hash = blake3::hash(value.to_string().as_bytes());
    u64::from_le_bytes(std::array::from_fn(|at| hash.as_bytes()[at]))
}

fn snapshot_id(seed: u64, link: &ChainLink, kind: &Value) -> i64 {
    (hash_of(&json!([seed, link.version, link.timestamp_ms, kind])) >> 1).cast_signed()
}

pub(super) fn changes_rows(operation: &str) -> bool {
    matches!(operation, "delete" | "overwrite")
}

/// Returns the append of each link, and its state if rows were removed. `seed` covers everything but the versions that decides which
/// files a snapshot lists.
fn of_links(seed: u64, links: &[ChainLink]) -> impl Iterator<Item = (Append, Option<Append>)> {
    let mut previous = None;
    links.iter().map(move |link| {
        let after = previous.replace(link.version);
        let all = |kind| Append::of_all_files(snapshot_id(seed, link, &kind), link.version);
        let has_files = link.adds_rows || after.is_none();
        let skips_changes = after.is_some() && changes_rows(&link.operation);
        let state = skips_changes.then(|| Append { is_state: true, ..all(json!("replace")) });
        (Append { after, has_files, skips_changes, ..all(json!(after)) }, state)
    })
}

pub(super) fn appends(seed: u64, links: &[ChainLink]) -> Vec<Append> {
    of_links(seed, links).flat_map(|(append, state)| [append].into_iter().chain(state)).collect()
}

impl Append {
    /// The Avro sync marker of its files.
    pub(super) fn sync(self) -> [u8; 16] {
        let hash = blake3::hash(&self.id.to_le_bytes());
        std::array::from_fn(|at| hash.as_bytes()[at])
    }

    pub(super) fn of_all_files(id: i64, version: u64) -> Self {
        Self { id, after: None, version, has_files: true, skips_changes: false, is_state: false }
    }

    pub(super) fn sequence_number(self) -> i64 {
        (2 * self.version + 1 + u64::from(self.is_state)).cast_signed()
    }
}

/// Adds a link, which is dated after both snapshots of the last one.
pub(super) fn push(links: &mut Vec<ChainLink>, mut link: ChainLink) {
    let earliest_ms = links.last().map_or(0, |last| last.timestamp_ms.saturating_add(2));
    link.timestamp_ms = link.timestamp_ms.max(earliest_ms);
    links.push(link);
}

/// Drops old links. That changes the id of the new first snapshot, so it is done in large steps, and
/// never to a link whose successor is within the window unless there are too many.
pub(super) fn trim(links: &mut Vec<ChainLink>, now_ms: u64, window_ms: u64) {
    let n_older = |age_ms: u64| {
        let limit_ms = now_ms.saturating_sub(age_ms).cast_signed();
        links.partition_point(|link| link.timestamp_ms < limit_ms)
    };
    let n_expired = if n_older(window_ms + window_ms / 4) > 2 { n_older(window_ms) - 2 } else { 0 };
    let n_excess = if links.len() > LINKS_MAX { LINKS_MAX / 2 } else { 0 };
    links.drain(..n_expired.max(n_excess));
}

/// Gives the last snapshot of a table's metadata the ancestors of a chain that ends at its version.
pub(super) fn add_snapshots(
    table: &mut Value,
    seed: u64,
    links: &[ChainLink],
    list_of: impl Fn(Append) -> String,
) {
    let mut current = table["snapshots"].as_array_mut().and_then(Vec::pop).unwrap_or_default();
    if let Some(fields) = current.as_object_mut() {
        fields.retain(|name, _| name != "parent-snapshot-id");
    }
    let mut snapshots = Vec::<Value>::new();
    let own_number = current["sequence-number"].as_i64();
    for (at, (link, (append, state))) in links.iter().zip(of_links(seed, links)).enumerate() {
        let replace_id = snapshot_id(seed, link, &json!("replace"));
        let second = if state.is_some() { link.operation.as_str() } else { "replace" };
        for (later, id, operation) in [(0, append.id, "append"), (1, replace_id, second)] {
            let mut snapshot = current.clone();
            let mut number = append.sequence_number() + later;
            if id == replace_id && at + 1 == links.len() {
                number = number.max(own_number.unwrap_or(0));
            } else {
                snapshot["manifest-list"] =
                    list_of(state.filter(|state| state.id == id).unwrap_or(append)).into();
                snapshot["summary"] = json!({});
            }
            snapshot["snapshot-id"] = id.into();
            snapshot["summary"]["operation"] = operation.into();
            snapshot["timestamp-ms"] = link.timestamp_ms.saturating_add(later).into();
            if let Some(parent) = snapshots.last() {
                snapshot["parent-snapshot-id"] = parent["snapshot-id"].clone();
            }
            if own_number.is_some() {
                snapshot["sequence-number"] = number.into();
            }
            snapshots.push(snapshot);
        }
    }
    let last = snapshots.last().unwrap_or(&current);
    for (name, least) in
        [("last-sequence-number", "sequence-number"), ("last-updated-ms", "timestamp-ms")]
    {
        if let Some(field) = table.get_mut(name) {
            *field = field.as_i64().max(last[least].as_i64()).into();
        }
    }
    let id = &last["snapshot-id"];
    table["current-snapshot-id"] = id.clone();
    table["refs"] = json!({"main": {"snapshot-id": id, "type": "branch"}});
    // The versions between links are missing, so a lookup by time would find the wrong one.
    table["snapshot-log"] = json!([{"snapshot-id": id, "timestamp-ms": last["timestamp-ms"]}]);
    table["snapshots"] = snapshots.into();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn links(versions: impl IntoIterator<Item = u64>) -> Vec<ChainLink> {
        let link = |version: u64| ChainLink {
            version,
            timestamp_ms: version.cast_signed() * 10,
            adds_rows: true,
            ..ChainLink::default()
        };
        versions.into_iter().map(link).collect()
    }

    #[test]
    fn an_id_stands_for_one_list_of_files() {
        let last = |seed, all: &[u64]| appends(seed, &links(all.to_vec())).pop().unwrap().id;
        let id = last(1, &[1, 3, 5]);
        assert_eq!(id, last(1, &[3, 5]));
        assert!(![last(1, &[5]), last(1, &[4, 5]), last(2, &[3, 5])].contains(&id));
        // Checkpoints hold these ids, so all releases must derive them alike.
        let hash = blake3::hash(b"[1,5,50,3]");
        let expected = u64::from_le_bytes(*hash.as_bytes().first_chunk().unwrap()) >> 1;
        assert_eq!(id.cast_unsigned(), expected);
    }

    #[test]
    fn a_delete_is_followed_by_all_files_of_its_version() {
        let mut all = links([1, 2, 3]);
        all[1].operation = "delete".to_owned();
        let kinds = |links: &[ChainLink]| -> Vec<_> {
            appends(1, links).iter().map(|one| (one.after, one.is_state)).collect()
        };
        assert_eq!(kinds(&all), [(None, false), (Some(1), false), (None, true), (Some(2), false)]);
        assert_eq!(kinds(&all[1..]), [(None, false), (Some(2), false)]);
    }

    #[test]
    fn a_stream_that_is_within_the_window_keeps_its_snapshot() {
        let first_at = |now_ms, mut all: Vec<ChainLink>| {
            trim(&mut all, now_ms, 100);
            all[0].version
        };
        assert_eq!(first_at(145, links(0..10)), 0);
        // Version 4 was the latest when the window began, so it keeps its parent.
        assert_eq!(first_at(146, links(0..10)), 3);
        assert_eq!(first_at(9_999, links(0..10)), 8);
        assert_eq!((first_at(0, links(0..256)), first_at(0, links(0..257))), (0, 128));
    }
}
