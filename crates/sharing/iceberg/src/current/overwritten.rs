//! Finds the manifests and lists of a table whose keys have held other bytes, as after an erasure.

use super::stored::FOLDER;
use lakeport_catalog::extension::{Error, Site};
use lakeport_metadata::control::TableLocations;
use std::collections::BTreeMap;

/// The commit order of the last change of each such key in a table's locations.
#[derive(Default)]
pub(super) struct Overwritten(BTreeMap<String, u64>);

impl Overwritten {
    /// Leaves out the manifest copies, from which nothing is derived.
    pub(super) async fn list(site: Site<'_>, locations: &TableLocations) -> Result<Self, Error> {
        let mut prefixes = vec![format!("{}/", site.location.key())];
        for (key, _) in locations.iter() {
            if !locations.is_file(key) {
                prefixes.push(format!("{key}/").trim_start_matches('/').to_owned());
            } else if key.ends_with(".avro") {
                prefixes.push(key.to_owned());
            }
        }
        prefixes.sort_unstable();
        prefixes.dedup_by(|inner, outer| inner.starts_with(outer.as_str()));
        let mut found = Self::default();
        for prefix in prefixes {
            found.add(site, &prefix).await?;
        }
        Ok(found)
    }

    async fn add(&mut self, site: Site<'_>, prefix: &str) -> Result<(), Error> {
        let copies = format!("/{FOLDER}/");
        let is_source = |key: &str| key.ends_with(".avro") && !key.contains(&copies);
        let mut after = None;
        loop {
            let page = site.engine.list_overwritten(site.bucket, prefix, after.as_ref()).await;
            let page = page.map_err(|error| Error::of_file(&error, prefix))?;
            for object in page.objects.into_iter().filter(|object| is_source(&object.key)) {
                let order = object.contents.last().map_or(0, |content| content.since_order);
                let last = self.0.entry(object.key).or_default();
                *last = order.max(*last);
            }
            after = page.next;
            if after.is_none() {
                return Ok(());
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
