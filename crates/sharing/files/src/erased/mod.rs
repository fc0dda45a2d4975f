//! Keeps a table's changes readable through an erasure, for every filter that passes none of their erased rows.
//!
//! Before the files of earlier versions are erased, a `survey` reads them under each recipient's filter. It finds the commits that
//! changed no passing row, the files without one, and the files whose passing rows all survive in one live file (`survivors`). The
//! `record` of that takes the files' place in later listings. Format: `docs/internals/formats/erased-changes.md`.
//!
//! **Invariant:** a record holds no value of an erased row, and a substitute has exactly the passing rows of the file that it replaces.

mod commit;
mod keys;
mod record;
mod row_sums;
mod survey;
mod survivors;
mod verdict;

pub use commit::CommitListing;
pub use keys::ErasureKeys;
pub use record::ErasedFiles;
pub(crate) use record::Standing;
pub(crate) use row_sums::{HashRows, SumRows};
pub use survey::ErasureSurvey;
pub use verdict::{Audience, FirstReadable, Verdict};

use lakeport_table_read::Error;
use lakeport_types::{ErrorClass, HasClass};

/// Returns `None` for a fault that another attempt would meet again, such as a missing or damaged file. An erasure goes on without
/// what it can't read, but not without what it could read later.
pub fn unless_unreadable<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error)
            if error != Error::Deadline
                && matches!(error.class(), ErrorClass::Unavailable | ErrorClass::Throttled) =>
        {
            Err(error)
        }
        Err(error) => {
            tracing::debug!(%error, "an erasure can't examine a part of a shared table");
            Ok(None)
        }
    }
}
