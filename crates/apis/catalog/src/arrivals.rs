//! Markers that record which files in a location belong to which table.
//!
//! A table that is dropped without purge may be wanted back, but its location is free for another
//! table, whose maintenance or purge would delete the old files. A table that is created in a
//! non-empty location therefore writes an arrival marker, and files older than the marker are never
//! deleted as files of that table. Age is compared by the bucket's commit order, not by clocks.
//!
//! A registered table has its history in its location, so existing files may be its own unless
//! another table has used the location since. The location may also hold unrelated files, so
//! registration writes a marker that limits a purge to the files that the metadata references.

use crate::api::CatalogApi;
use crate::error::Error;
use crate::files::NewFile;
use crate::location::Location;
use bytes::Bytes;
use lakeport_object::{BucketHandle, Exemption, ListObjects, ListVersions};
use uuid::Uuid;

/// The folder of the arrival markers in a location. Engines skip hidden names when they look for
/// orphan files.
const MARKS: &str = ".lakeport-arrivals";

const REGISTERED: &str = ".lakeport-registered";

const PAGE: u32 = 1_000;

/// What the arrival markers in a location record about one table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Arrivals {
    /// The commit order from which files belong to the table. 0 means that all files do.
    pub own: u64,
    /// The commit order of the newest marker of any table.
    last: u64,
}

impl Arrivals {
    /// Whether another table has arrived in the location after this one.
    pub(crate) fn is_outdated(self) -> bool {
        self.own < self.last
    }

    fn note(&mut self, commit_order: u64, is_own: bool) {
        self.last = self.last.max(commit_order);
        if is_own {
            self.own = self.own.max(commit_order);
        }
    }
}

impl CatalogApi {
    /// Builds the arrival marker for a table that takes over a non-empty location. It must be
    /// written before the table is created.
    pub(crate) fn arrival(&self, location: &Location, table: Uuid) -> Result<NewFile, Error> {
        Ok(NewFile {
            location: location.join(&format!("{MARKS}/{table}.{}", self.new_uuid()))?,
            text: Bytes::new(),
            is_compressed: false,
            sources: None,
            exemption: Exemption::Bookkeeping,
        })
    }

    /// Builds the marker of a registered table. It must be written before the table is created.
    pub(crate) fn registration_marker(
        &self,
        location: &Location,
        table: Uuid,
    ) -> Result<NewFile, Error> {
        Ok(NewFile {
            location: location.join(&format!("{REGISTERED}/{table}.{}", self.new_uuid()))?,
            text: Bytes::new(),
            is_compressed: false,
            sources: None,
            exemption: Exemption::Bookkeeping,
        })
    }

    /// Whether the table was registered in this location. Tables that an earlier release registered
    /// have no marker.
    pub(crate) async fn was_registered(
        &self,
        bucket: &BucketHandle,
        location: &Location,
        table: Uuid,
    ) -> Result<bool, Error> {
        let request =
            ListObjects::new(bucket, format!("{}/{REGISTERED}/{table}.", location.key()), 1);
        let page = self.engine.list_objects(&request).await;
        let page = page.map_err(|error| Error::of_file(&error, &location.url()))?;
        Ok(!page.objects.is_empty())
    }

    /// Whether any table was registered in this location after `commit_order`, even if it has been
    /// dropped since.
    pub(crate) async fn was_any_registered_after(
        &self,
        bucket: &BucketHandle,
        location: &Location,
        commit_order: u64,
    ) -> Result<bool, Error> {
        let mut next = Some(Default::default());
        while let Some((key_marker, version_marker)) = next {
            let request = ListVersions {
                bucket,
                prefix: format!("{}/{REGISTERED}/", location.key()),
                delimiter: String::new(),
                key_marker,
                version_marker,
                max_keys: PAGE,
            };
            let page = self.engine.list_versions(&request).await;
            let page = page.map_err(|error| Error::of_file(&error, &location.url()))?;
            let mut markers = page.versions.iter().filter(|version| !version.delete_marker);
            if markers.any(|marker| marker.commit_order > commit_order) {
                return Ok(true);
            }
            next = page.next;
        }
        Ok(false)
    }

    /// Reads the arrival markers in a location for a table that is there or is about to be.
    pub async fn arrivals(
        &self,
        bucket: &BucketHandle,
        location: &Location,
        table: Uuid,
    ) -> Result<Arrivals, Error> {
        let folder = format!("{}/{MARKS}/", location.key());
        let of_table = format!("{folder}{table}.");
        let mut request = ListObjects::new(bucket, folder, PAGE);
        let mut arrivals = Arrivals::default();
        loop {
            let page = self.engine.list_objects(&request).await;
            let page = page.map_err(|error| Error::of_file(&error, &location.url()))?;
            for object in page.objects {
                arrivals.note(object.commit_order, object.key.starts_with(&of_table));
            }
            match page.next_after {
                Some(next) => request.after = next,
                None => return Ok(arrivals),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_that_comes_back_is_outdated_by_others() {
        let mut arrivals = Arrivals::default();
        assert!(!arrivals.is_outdated(), "it has always been here alone");
        arrivals.note(7, true);
        assert!(!arrivals.is_outdated());
        arrivals.note(9, false);
        assert!(arrivals.is_outdated());
        arrivals.note(8, true);
        assert_eq!((arrivals.own, arrivals.is_outdated()), (8, true));
        arrivals.note(10, true);
        assert!(!arrivals.is_outdated());
    }
}
