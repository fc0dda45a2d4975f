//! Whether the version numbers of a shared Delta table still belong to the log that they were shared from.

use crate::error::Error;
use crate::reader::{At, TableReader};
use crate::snapshot::TableSnapshot;
use futures::future::BoxFuture;
use lakeport_proto::control::TableOptions;
use lakeport_types::{ErrorClass, HasClass};

impl TableReader {
    /// Whether `snapshot` is of a table that was written in place of the shared one, and so counts its versions again. A
    /// commit that gives a table another id does not, as long as the log has a version with the former id. A table that is
    /// shared by name is replaced in its share instead.
    pub fn is_renumbered<'a>(
        &'a self,
        snapshot: &'a TableSnapshot,
        options: &'a TableOptions,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let shared = options.numbering.as_ref().filter(|_| !options.by_name);
            let Some(shared) = shared.filter(|shared| shared.table_id != snapshot.metadata.id)
            else {
                return Ok(false);
            };
            let earliest = if_available(self.version_from(&snapshot.table, 0).await)?;
            for version in std::iter::once(shared.version).chain(earliest) {
                let found = if_available(self.open(&snapshot.table, At::Version(version)).await)?;
                if found.is_some_and(|found| found.metadata.id == shared.table_id) {
                    return Ok(false);
                }
            }
            Ok(true)
        })
    }
}

fn if_available<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) => match error.class() {
            ErrorClass::InvalidInput | ErrorClass::NotFound => Ok(None),
            _ => Err(error),
        },
    }
}
