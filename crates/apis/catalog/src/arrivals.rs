//! Whose files lie in the place of a table.
//!
//! Who drops a table and not its files may want it back. But its place is free, and another table may come there.
//! Maintenance of that one would delete what it does not need, and a purge would delete everything. So a table that is
//! made where something lies leaves a mark there, and what is older than the mark is never deleted as a file of this
//! table. That is judged by the order in which the bucket itself took the files: clocks have no say.
//!
//! A table that is registered has its past in its place, so what is there may be its own, unless another table has come
//! there since. Anybody's files may be there too, so it leaves a marker that limits a purge to the files that its
//! metadata names.

use crate::api::CatalogApi;
use crate::error::Error;
use crate::files::NewFile;
use crate::place::Place;
use bytes::Bytes;
use lakeport_object::{BucketHandle, Exemption, ListObjects, ListVersions};
use uuid::Uuid;

/// Folder of the marks in a place. Engines that look for orphans pass over such names.
const MARKS: &str = ".lakeport-arrivals";

/// Folder of the markers of registered tables.
const REGISTERED: &str = ".lakeport-registered";

/// Marks that are listed at a time.
const PAGE: u32 = 1_000;

/// What the marks in a place say of one table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Arrivals {
    /// Where the table's own files begin, in the order of the bucket. 0: all are its own.
    pub own: u64,
    /// When a table has come last, whichever it was.
    last: u64,
}

impl Arrivals {
    /// Whether another table has come to the place since this one did.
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
    /// The mark of a table that comes to a place where something lies. It is written before the table is there.
    ///
    /// # Errors
    /// The name of the place is too long.
    pub(crate) fn arrival(&self, place: &Place, table: Uuid) -> Result<NewFile, Error> {
        Ok(NewFile {
            place: place.join(&format!("{MARKS}/{table}.{}", self.new_uuid()))?,
            text: Bytes::new(),
            is_packed: false,
            sources: None,
            exemption: Exemption::Bookkeeping,
        })
    }

    /// The marker of a table that is registered. It is written before the table is there.
    ///
    /// # Errors
    /// The name of the place is too long.
    pub(crate) fn registration_marker(&self, place: &Place, table: Uuid) -> Result<NewFile, Error> {
        Ok(NewFile {
            place: place.join(&format!("{REGISTERED}/{table}.{}", self.new_uuid()))?,
            text: Bytes::new(),
            is_packed: false,
            sources: None,
            exemption: Exemption::Bookkeeping,
        })
    }

    /// Whether the table was registered in this place. Those that an earlier version registered have no marker.
    pub(crate) async fn was_registered(
        &self,
        bucket: &BucketHandle,
        place: &Place,
        table: Uuid,
    ) -> Result<bool, Error> {
        let request = ListObjects::new(bucket, format!("{}/{REGISTERED}/{table}.", place.key()), 1);
        let page = self.engine.list_objects(&request).await;
        let page = page.map_err(|error| Error::of_file(&error, &place.url()))?;
        Ok(!page.objects.is_empty())
    }

    /// Whether any table was registered in this place after this position in the bucket's order, even if it is gone again.
    pub(crate) async fn was_any_registered_after(
        &self,
        bucket: &BucketHandle,
        place: &Place,
        commit_order: u64,
    ) -> Result<bool, Error> {
        let mut next = Some(Default::default());
        while let Some((key_marker, version_marker)) = next {
            let request = ListVersions {
                bucket,
                prefix: format!("{}/{REGISTERED}/", place.key()),
                delimiter: String::new(),
                key_marker,
                version_marker,
                max_keys: PAGE,
            };
            let page = self.engine.list_versions(&request).await;
            let page = page.map_err(|error| Error::of_file(&error, &place.url()))?;
            let mut markers = page.versions.iter().filter(|version| !version.delete_marker);
            if markers.any(|marker| marker.commit_order > commit_order) {
                return Ok(true);
            }
            next = page.next;
        }
        Ok(false)
    }

    /// Reads the marks in a place for a table that lies there, or is to.
    pub async fn arrivals(
        &self,
        bucket: &BucketHandle,
        place: &Place,
        table: Uuid,
    ) -> Result<Arrivals, Error> {
        let folder = format!("{}/{MARKS}/", place.key());
        let of_table = format!("{folder}{table}.");
        let mut request = ListObjects::new(bucket, folder, PAGE);
        let mut arrivals = Arrivals::default();
        loop {
            let page = self.engine.list_objects(&request).await;
            let page = page.map_err(|error| Error::of_file(&error, &place.url()))?;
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
