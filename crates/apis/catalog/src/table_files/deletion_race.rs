//! Prevents a commit from referencing files that maintenance is about to delete.
//!
//! A sweep reads the table and then deletes files, while a commit checks files and then moves the
//! pointer, so each could miss the other. But a file is deleted only after it has been marked for a
//! day, and a commit takes minutes at most. A commit therefore rejects files whose grace period has
//! ended or is about to. Any sweep that could delete another file starts after the commit and sees
//! its result.

use super::site::{MARKS, Mark, Site};
use crate::api::{CatalogApi, Warehouse};
use crate::error::{Error, Kind};
use crate::location::Location;
use async_trait::async_trait;
use lakeport_iceberg_format::{TableMetadata, TableUpdate};
use lakeport_metadata::control::ControlView;
use lakeport_object::GetRequest;
use lakeport_types::ObjectKey;

const HOUR_MS: u64 = 3_600_000;

/// A younger file is never marked, because this is the minimum of `unreferencedDays`.
const UNMARKED_MS: u64 = 24 * HOUR_MS;

/// Implemented by whatever deletes marked files. The catalog asks it before a commit or a
/// registration makes a table refer to such a file again.
#[async_trait]
pub trait RemovalCheck: Send + Sync {
    /// Whether the marked file may be deleted before the change to `target` is committed. If so,
    /// the change is refused.
    async fn may_remove(
        &self,
        target: &Target<'_>,
        mark: &Mark,
        site: Site<'_>,
    ) -> Result<bool, Error>;
}

/// Whether a commit can rely on a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileStatus {
    /// The file exists and will not be deleted before the commit.
    Stays,
    /// A sweep has deleted the file, or may do so at any moment.
    Swept,
    /// The file does not exist, and no sweep has ever marked anything in the location.
    Missing,
}

/// A table whose pointer a change is about to move.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    pub api: &'a CatalogApi,
    /// The control state that the change is validated against.
    pub view: &'a ControlView,
    pub warehouse: &'a Warehouse,
    /// The location that holds the file.
    pub location: &'a Location,
    /// The table's metadata before the change, if it exists and can be read.
    pub table: Option<&'a TableMetadata>,
}

impl Target<'_> {
    /// Checks that no sweep deletes the manifest lists of new snapshots. Their other files are not
    /// checked, because every commit would then have to read manifests. A list that was never
    /// written is the client's responsibility, and is accepted unless a sweep may have deleted it.
    /// Fails with [`Kind::CommitFailed`] if the client must write a list again.
    pub(crate) async fn check_lists(&self, updates: &[TableUpdate]) -> Result<(), Error> {
        for update in updates {
            let TableUpdate::AddSnapshot(snapshot) = update else {
                continue;
            };
            let Some(list) = snapshot.manifest_list() else {
                continue;
            };
            match self.file_status(&self.location.inside(list)?).await? {
                FileStatus::Stays => {}
                FileStatus::Swept => {
                    let message = format!(
                        "{list} was unreferenced for too long, and maintenance has deleted it or is about to: \
                         write the snapshot again"
                    );
                    return Err(Error::new(Kind::CommitFailed, message));
                }
                // No sweep has marked anything here, so the other lists are safe too.
                FileStatus::Missing => return Ok(()),
            }
        }
        Ok(())
    }

    /// Determines whether a file in the table's location exists and is safe from sweeps.
    pub(crate) async fn file_status(&self, file: &Location) -> Result<FileStatus, Error> {
        let api = self.api;
        let bucket = api.bucket(self.warehouse).await?;
        let key = ObjectKey::new(file.key());
        let key = key.map_err(|error| Error::invalid(format!("{}: {error}", file.url())))?;
        let found = match api.engine.head(&GetRequest::new(&bucket, key)).await {
            Ok(found) => Some(found.info),
            Err(lakeport_object::Error::NoSuchKey { .. }) => None,
            Err(error) => return Err(Error::of_file(&error, &file.url())),
        };
        if let Some(info) = &found
            && let Ok(now) = self.view.cluster_time()
            && info.modified.0.saturating_add(UNMARKED_MS) > now.0
        {
            return Ok(FileStatus::Stays);
        }
        let site = Site {
            engine: &api.engine,
            bucket: &bucket,
            location: self.location,
            owner: &self.warehouse.row.owner,
        };
        let marks: Option<Vec<Mark>> = site.find(MARKS).await?;
        let (info, marks) = match (found, marks) {
            (Some(info), Some(marks)) => (info, marks),
            (Some(_), None) => return Ok(FileStatus::Stays),
            (None, Some(_)) => return Ok(FileStatus::Swept),
            (None, None) => return Ok(FileStatus::Missing),
        };
        let mut marks = marks.iter();
        let of_file = |m: &&Mark| m.key == file.key() && m.commit_order == info.commit_order;
        let Some(mark) = marks.find(of_file) else {
            return Ok(FileStatus::Stays);
        };
        Ok(if api.removal.may_remove(self, mark, site).await? {
            FileStatus::Swept
        } else {
            FileStatus::Stays
        })
    }
}
