//! Object versions. The plan walks the listings of both stores side by side, and remembers what is to be copied. The
//! comparison walks them again for the buckets that differed.

mod attributes;
mod compare;
mod copy;
mod hidden;
mod inventory;
mod listing;

pub(super) use compare::compare;
pub(super) use copy::copy;
pub(super) use inventory::Inventory;
pub(super) use listing::{History, Listing};

use super::{Migration, status_of};
use lakeport_client::ClientError;
use lakeport_client::s3::{Request, Version};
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

    /// In an encrypted bucket, MinIO lists another ETag for it than it serves.
    fn is_folder(self) -> bool {
        self.path.ends_with('/') && self.version.size == 0
    }

    /// Fails if the version was overwritten since it was listed.
    fn read(self, method: Method) -> Result<Request, ClientError> {
        if self.is_folder() {
            return Ok(self.request(method));
        }
        self.request(method).header("if-match", &format!("\"{}\"", self.version.etag))
    }
}

/// Reports an error that concerns one key as a difference. A store that is unreachable or full ends the run.
async fn settle(
    run: &Migration,
    path: &str,
    doing: &str,
    result: Result<(), ClientError>,
) -> Result<(), ClientError> {
    let why = match run.isolate(result).await? {
        Ok(()) => return Ok(()),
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
