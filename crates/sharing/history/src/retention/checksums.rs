//! Removes the checksums of deleted files that no shared version can name any more
//! (`docs/internals/adr/0039-overwritten-files.md`).

use crate::retention::error::unavailable;
use crate::retention::locations::{Locations, table_by_id};
use crate::versions::Versions;
use lakeport_metadata::control::ControlView;
use lakeport_object::{BucketHandle, Engine, RetainedName};
use lakeport_sharing_policy::Rules;
use lakeport_table_read::Error;
use std::collections::HashMap;
use uuid::Uuid;

/// A table is asked once about all deletes within this part of the history window.
const STEPS_PER_WINDOW: u64 = 16;

/// One pass over the checksums of all buckets.
pub(super) struct ChecksumSweep<'a> {
    versions: &'a Versions,
    view: ControlView,
    locations: Locations,
    /// Whether a shared table has a version from before a time.
    reaches_back: HashMap<(Uuid, u64), bool>,
}

impl<'a> ChecksumSweep<'a> {
    pub(super) async fn new(versions: &'a Versions) -> Result<Self, Error> {
        let view = versions.catalog().await?;
        let locations = Locations::read(&view)?;
        Ok(Self { versions, view, locations, reaches_back: HashMap::new() })
    }

    pub(super) async fn run(
        &mut self,
        engine: &Engine,
        bucket: &BucketHandle,
    ) -> Result<(), Error> {
        let mut after = None;
        loop {
            let page = engine.list_checksums(bucket, after.as_ref()).await.map_err(unavailable)?;
            let mut unneeded = Vec::new();
            for object in &page.objects {
                let deleted_ms = object.removed.unwrap_or_default().0;
                if !self.is_needed(bucket.name.as_str(), &object.key, deleted_ms).await? {
                    unneeded.push(RetainedName::from(object));
                }
            }
            engine.forget_checksums(bucket, &unneeded).await.map_err(unavailable)?;
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    async fn is_needed(&mut self, bucket: &str, key: &str, deleted_ms: u64) -> Result<bool, Error> {
        let window_ms = self.view.history_window_ms();
        let now_ms = self.view.cluster_time().unwrap_or_default().0;
        // This also covers the files of a table that was shared after the sweep began.
        if deleted_ms.saturating_add(window_ms) > now_ms {
            return Ok(true);
        }
        let until_ms = deleted_ms.next_multiple_of((window_ms / STEPS_PER_WINDOW).max(1));
        for id in self.locations.around(bucket, key) {
            if !self.reaches_back.contains_key(&(id, until_ms)) {
                let reaches_back = self.has_version_by(id, until_ms).await?;
                self.reaches_back.insert((id, until_ms), reaches_back);
            }
            if self.reaches_back[&(id, until_ms)] {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// A table that is there but can't be read counts as having such a version.
    async fn has_version_by(&self, id: Uuid, time_ms: u64) -> Result<bool, Error> {
        let Some(table) = table_by_id(&self.view, id)?.filter(|table| table.history) else {
            return Ok(false);
        };
        let rules = Rules::default();
        let found = Box::pin(self.versions.last_by(&table, &rules, time_ms.cast_signed())).await;
        Ok(!matches!(found, Ok(None) | Err(Error::NotATable { .. })))
    }
}
