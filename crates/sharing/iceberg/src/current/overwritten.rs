//! Finds the manifests and lists of a table whose keys have held other bytes, as after an erasure.

use super::stored::FOLDER;
use lakeport_catalog::extension::{Error, Site};
use std::collections::BTreeMap;

/// The commit order of the last change of each such key in a table's location.
pub(super) struct Overwritten(BTreeMap<String, u64>);

impl Overwritten {
    /// Leaves out the manifest copies, from which nothing is derived.
    pub(super) async fn list(site: Site<'_>) -> Result<Self, Error> {
        let prefix = format!("{}/", site.location.key());
        let copies = format!("{prefix}{FOLDER}/");
        let is_source = |key: &str| key.ends_with(".avro") && !key.starts_with(&copies);
        let mut found = BTreeMap::<String, u64>::new();
        let mut after = None;
        loop {
            let page = site.engine.list_overwritten(site.bucket, &prefix, after.as_ref()).await;
            let page = page.map_err(|error| Error::of_file(&error, &prefix))?;
            for object in page.objects.into_iter().filter(|object| is_source(&object.key)) {
                let order = object.contents.last().map_or(0, |content| content.since_order);
                let last = found.entry(object.key).or_default();
                *last = order.max(*last);
            }
            after = page.next;
            if after.is_none() {
                return Ok(Self(found));
            }
        }
    }

    pub(super) fn last_change(&self, key: &str) -> Option<u64> {
        self.0.get(key).copied()
    }

    /// Returns a hash that changes with every overwrite, or an empty text if there was none.
    pub(super) fn digest(&self) -> String {
        if self.0.is_empty() {
            return String::new();
        }
        let mut hasher = blake3::Hasher::new();
        for (key, order) in &self.0 {
            hasher.update(key.as_bytes()).update(&order.to_le_bytes());
        }
        hasher.finalize().to_string()
    }
}
