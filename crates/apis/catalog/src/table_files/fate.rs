//! Files that a change leads a table to, while maintenance deletes files of it.
//!
//! A sweep looks at the table and then deletes files; a change looks at files and then moves the table's pointer. Each
//! could miss what the other does meanwhile. But no file goes before it has been marked for a day, and no change takes
//! longer than minutes. So a change keeps off files whose time is over, or is soon, and the sweep that could take
//! any other one sees the table as the change has left it.

use super::site::{MARKS, Mark, Site};
use crate::api::{CatalogApi, Warehouse};
use crate::error::{Error, Kind};
use crate::place::Place;
use async_trait::async_trait;
use lakeport_iceberg_format::{TableMetadata, TableUpdate};
use lakeport_metadata::control::ControlView;
use lakeport_object::GetRequest;
use lakeport_types::ObjectKey;

const HOUR_MS: u64 = 3_600_000;

/// A file that is younger is never marked: this is the least that `unreferencedDays` can say.
const UNMARKED_MS: u64 = 24 * HOUR_MS;

/// Implemented by whatever deletes marked files. The catalog asks it before a commit or a registration makes a table
/// refer to such a file again.
#[async_trait]
pub trait RemovalCheck: Send + Sync {
    /// Whether the marked file may be deleted before the change to `target` is committed. If so, the change is refused.
    async fn may_remove(
        &self,
        target: &Target<'_>,
        mark: &Mark,
        site: Site<'_>,
    ) -> Result<bool, Error>;
}

/// What becomes of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It is there, and stays until the change is made.
    Stays,
    /// A sweep has deleted it, or may do so any moment.
    Swept,
    /// It is not there, and no sweep has ever marked anything in the place.
    Missing,
}

/// A table that a change is about to lead elsewhere.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    pub api: &'a CatalogApi,
    /// The control state that the change is validated against.
    pub view: &'a ControlView,
    /// The warehouse of the table.
    pub warehouse: &'a Warehouse,
    /// The location that holds the file.
    pub place: &'a Place,
    /// The table until now, if there is one that can be read.
    pub table: Option<&'a TableMetadata>,
}

impl Target<'_> {
    /// Checks that no sweep takes the manifest lists of new snapshots. Their other files are not looked up: that would
    /// cost every commit the reading of manifests. Neither is a list that its writer never wrote: that is up to them.
    ///
    /// # Errors
    /// [`Kind::CommitFailed`]: the client must write the list again.
    pub(crate) async fn check_lists(&self, updates: &[TableUpdate]) -> Result<(), Error> {
        for update in updates {
            let TableUpdate::AddSnapshot(snapshot) = update else {
                continue;
            };
            let Some(list) = snapshot.manifest_list() else {
                continue;
            };
            match self.fate(&self.place.inside(list)?).await? {
                Fate::Stays => {}
                Fate::Swept => {
                    let message = format!(
                        "{list} was unreferenced for too long, and maintenance has deleted it or is about to: \
                         write the snapshot again"
                    );
                    return Err(Error::new(Kind::CommitFailed, message));
                }
                // So it is with all others.
                Fate::Missing => return Ok(()),
            }
        }
        Ok(())
    }

    /// What becomes of a file in the place of the table.
    ///
    /// # Errors
    /// That can't be found out now.
    pub(crate) async fn fate(&self, file: &Place) -> Result<Fate, Error> {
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
            return Ok(Fate::Stays);
        }
        let site = Site {
            engine: &api.engine,
            bucket: &bucket,
            place: self.place,
            owner: &self.warehouse.row.owner,
        };
        let marks: Option<Vec<Mark>> = site.find(MARKS).await?;
        let (info, marks) = match (found, marks) {
            (Some(info), Some(marks)) => (info, marks),
            (Some(_), None) => return Ok(Fate::Stays),
            (None, Some(_)) => return Ok(Fate::Swept),
            (None, None) => return Ok(Fate::Missing),
        };
        let mut marks = marks.iter();
        let of_file = |m: &&Mark| m.key == file.key() && m.commit_order == info.commit_order;
        let Some(mark) = marks.find(of_file) else {
            return Ok(Fate::Stays);
        };
        Ok(match api.removal.may_remove(self, mark, site).await? {
            true => Fate::Swept,
            false => Fate::Stays,
        })
    }
}
