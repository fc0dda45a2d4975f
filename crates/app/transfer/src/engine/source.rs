//! Opens the store that is copied from, and reads verified objects from it.

use super::Head;
use super::verify::{Attempts, Check};
use async_trait::async_trait;
use bytes::Bytes;
use futures::TryStreamExt;
use lakeport_client::credentials::Renew;
use lakeport_client::s3::{Download, Request, S3};
use lakeport_client::store::{ANSWER_MAX_BYTES, Store};
use lakeport_client::{ClientError, Context, alias_of};
use std::sync::Arc;
use std::time::Duration;

/// A source only lists and reads, so one that is silent for so long is asked again.
const SILENCE_MAX: Duration = Duration::from_secs(40);

/// Renews credentials from the alias file, where `alias set` may have put new ones.
struct SavedAlias {
    name: String,
    url: String,
}

#[async_trait]
impl Renew for SavedAlias {
    async fn renew(&self) -> Result<[String; 3], ClientError> {
        let alias = alias_of(&self.name)?;
        if alias.url != self.url {
            let message = format!("the alias '{}' no longer names {}", self.name, self.url);
            return Err(ClientError::usage(message, "start the command again"));
        }
        Ok(alias.keys())
    }
}

/// Opens the store of an alias, which need not be Lakeport. Nothing is sent yet.
pub fn open_source(
    alias: &str,
    region: Option<&str>,
    context: &Context,
) -> Result<S3, ClientError> {
    let mut saved = alias_of(alias)?;
    saved.region = region.map(str::to_owned).or(saved.region);
    let origin = Arc::new(SavedAlias { name: alias.to_owned(), url: saved.url.clone() });
    let store = Store::with_timeout(saved, &context.trust, SILENCE_MAX)?;
    Ok(S3::new(store.external().renewed_by(origin)))
}

/// Whether an object is absent or archived, so that no retry and no permission would help.
pub fn is_unavailable(error: &ClientError) -> bool {
    matches!(error.code(), "NoSuchKey" | "NoSuchVersion" | "InvalidObjectState")
}

/// Reads a whole object into memory, and verifies it.
pub async fn read(s3: &S3, get: &Request) -> Result<Bytes, ClientError> {
    let get = with_checksums(get)?;
    let download = s3.download(&get, None).await?;
    Ok(Box::pin(receive(s3, &get, download, ANSWER_MAX_BYTES as u64)).await?.1)
}

pub(super) fn with_checksums(get: &Request) -> Result<Request, ClientError> {
    get.clone().header("x-amz-checksum-mode", "ENABLED")
}

/// Reads the body of the response to `get`, and requests it again until it is verified.
pub(super) async fn receive(
    s3: &S3,
    get: &Request,
    mut download: Download,
    bytes_max: u64,
) -> Result<(Head, Bytes), ClientError> {
    let mut attempts = Attempts::new(s3, get);
    loop {
        let head = Head::of(&download);
        if head.size > bytes_max {
            let message = format!("{} has more than the expected {bytes_max} bytes", get.path());
            return Err(ClientError::refused(413, "ObjectTooLarge", &message));
        }
        let body = collect(get, download).await?;
        let check = Check::of(s3, get, &head).await?;
        if attempts.accept(&check, check.start().update(body.clone()).await?)? {
            return Ok((head, body));
        }
        download = s3.download(get, None).await?;
    }
}

/// Reads the body of the response to `get`, which must have the length that it states.
pub(super) async fn collect(get: &Request, mut download: Download) -> Result<Bytes, ClientError> {
    let size = download.range.end - download.range.start;
    let mut body = Vec::with_capacity(usize::try_from(size).unwrap_or_default());
    while body.len() as u64 <= size
        && let Some(piece) = download.body.try_next().await?
    {
        body.extend_from_slice(&piece);
    }
    if body.len() as u64 != size {
        let message = format!("the source did not send the {size} bytes of {}", get.path());
        return Err(ClientError::refused(500, "IncompleteBody", &message)
            .with_remedy("check the source and any proxy before it, and run the command again"));
    }
    Ok(body.into())
}
