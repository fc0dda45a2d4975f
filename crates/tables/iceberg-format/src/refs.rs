use crate::error::Error;
use crate::json::{FromJson, Json, Object};
use std::sync::Arc;

pub const MAIN: &str = "main";

/// A snapshot reference: a branch or a tag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotRef {
    /// The tagged snapshot, or the latest of the branch.
    pub snapshot_id: i64,
    pub is_tag: bool,
    json: Arc<Object>,
}

impl SnapshotRef {
    pub(crate) fn read(json: Object) -> Result<Self, Error> {
        let kind: &str = json.need("type")?;
        let is_tag = match kind {
            _ if kind.eq_ignore_ascii_case("tag") => true,
            _ if kind.eq_ignore_ascii_case("branch") => false,
            _ => return Err(Error::invalid("type", "expected \"branch\" or \"tag\"")),
        };
        // The retention settings. Those for snapshots apply only to branches.
        for (name, is_of_tags) in [
            ("min-snapshots-to-keep", false),
            ("max-snapshot-age-ms", false),
            ("max-ref-age-ms", true),
        ] {
            match json.find::<i64>(name)? {
                None => {}
                Some(_) if is_tag && !is_of_tags => {
                    return Err(Error::invalid(name, "not allowed for a tag"));
                }
                Some(1..) => {}
                Some(_) => return Err(Error::invalid(name, "must be greater than 0")),
            }
        }
        Ok(Self { snapshot_id: json.need("snapshot-id")?, is_tag, json: Arc::new(json) })
    }

    pub(crate) fn branch(snapshot_id: i64) -> Self {
        let json = [("snapshot-id", Json::int(snapshot_id)), ("type", Json::text("branch"))];
        Self { snapshot_id, is_tag: false, json: Arc::new(json.into()) }
    }

    /// One of its retention settings.
    pub(crate) fn retention(&self, name: &str) -> Option<i64> {
        i64::from_json(self.json.get(name)?)
    }

    /// The reference as it is stored, with its retention settings.
    pub fn json(&self) -> &Object {
        &self.json
    }
}
