//! Object versions. The plan, the copy and the comparison each walk the listings of both stores side by side.

mod attributes;
mod compare;
mod copy;
mod inventory;
mod listing;

pub(super) use compare::compare;
pub(super) use copy::copy;
pub(super) use inventory::{Inventory, is_all_imported};
pub(super) use listing::Listing;

use super::{Migration, status_of};
use crate::ClientError;
use crate::s3::{Request, Version};
use reqwest::Method;

/// One version of the key at `BUCKET/KEY`.
#[derive(Clone, Copy)]
struct Object<'a> {
    path: &'a str,
    version: &'a Version,
}

impl Object<'_> {
    fn request(self, method: Method) -> Request {
        Request::new(method, self.path).query("versionId", &self.version.id)
    }

    /// Fails if the version was overwritten since it was listed.
    fn read(self, method: Method) -> Result<Request, ClientError> {
        self.request(method).header("if-match", &format!("\"{}\"", self.version.etag))
    }
}

/// Reports an error that concerns one key as a difference. A store that is unreachable or full ends the run.
fn settle(
    run: &Migration,
    path: &str,
    doing: &str,
    result: Result<(), ClientError>,
) -> Result<(), ClientError> {
    let why = match result {
        Ok(()) => return Ok(()),
        Err(error) if error.exit_code() == 3 || status_of(&error) == Some(507) => {
            return Err(error);
        }
        Err(error) if is_outdated(&error) => "it has changed since it was listed".to_owned(),
        // A response to HEAD has no error document.
        Err(ClientError::Foreign { url, status, .. }) => format!("status {status} from {url}"),
        Err(error) => format!("{error} ({})", error.code()),
    };
    run.report.difference(&format!("object:{path}"), format!("{doing} failed: {why}"));
    Ok(())
}

/// Whether a version was deleted or overwritten since it was listed.
fn is_outdated(error: &ClientError) -> bool {
    matches!(status_of(error), Some(404 | 405 | 412))
}
