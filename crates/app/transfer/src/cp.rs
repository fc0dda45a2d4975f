//! `lakeport cp` between stores, and the rule of all its copies: a file that fails is named, and the others go on.

use crate::engine::Transfer;
use futures::{StreamExt, stream};
use lakeport_client::error::status_of;
use lakeport_client::output::escaped;
use lakeport_client::s3::{Request, S3};
use lakeport_client::{ClientError, Output};
use reqwest::Method;
use serde_json::json;
use std::cell::Cell;
use std::io::ErrorKind;

/// When so many files in a row get no response, the fault is a store's. Each has been tried for half a minute.
const UNANSWERED_MAX: u32 = 16;
/// Errors that every other file would get too.
const GENERAL_CODES: [&str; 4] =
    ["NoSuchBucket", "InvalidAccessKeyId", "SignatureDoesNotMatch", "ExpiredToken"];
/// Two stores that agree in these headers of an object have the same object.
const IDENTITY: [&str; 4] = ["etag", "content-length", "last-modified", "x-amz-version-id"];

/// One file of a command.
pub trait File {
    /// Its source, as the user would write it.
    fn name(&self) -> String;
    fn size(&self) -> u64;
}

#[derive(Default)]
pub struct Totals {
    pub files: u64,
    pub bytes: u64,
    pub failed: u64,
}

/// Copies `parallel` files at a time. Fails if none could be copied, or with an error that would hit all the rest.
pub async fn each<'a, F: File>(
    files: &'a [F],
    parallel: usize,
    out: Output,
    copy: impl AsyncFn(&'a F) -> Result<(), ClientError>,
) -> Result<Totals, ClientError> {
    let copy = &copy;
    let copies = stream::iter(files).map(|file| async move { (file, Box::pin(copy(file)).await) });
    let mut copies = copies.buffer_unordered(parallel);
    let mut totals = Totals::default();
    let mut n_unanswered = 0;
    let mut last_error = None;
    while let Some((file, copied)) = copies.next().await {
        let Err(error) = copied else {
            totals.files += 1;
            totals.bytes += file.size();
            n_unanswered = 0;
            continue;
        };
        n_unanswered = if error.exit_code() == 3 { n_unanswered + 1 } else { 0 };
        if files.len() == 1 || n_unanswered == UNANSWERED_MAX || is_general(&error) {
            return Err(error);
        }
        let name = file.name();
        let line = json!({ "status": "error", "source": name, "error": error.to_json()["error"] });
        let text = || escaped(&format!("not copied: {name}: {error} ({})", error.code()), &[]);
        out.result("CopyFailure", &line, text)?;
        totals.failed += 1;
        last_error = Some(error);
    }
    last_error.filter(|_| totals.files == 0).map_or(Ok(totals), Err)
}

fn is_general(error: &ClientError) -> bool {
    match error {
        ClientError::Local { source, .. } => source.kind() == ErrorKind::StorageFull,
        _ => status_of(error) == Some(507) || GENERAL_CODES.contains(&error.code()),
    }
}

/// Copies objects from any stores into one.
pub struct Copier {
    /// The transfer from the target to itself.
    within: Transfer,
    /// Whether a source with another URL may still be the target, as through another node.
    may_be_one_store: Cell<bool>,
}

impl Copier {
    pub fn new(target: &S3, parallel: usize) -> Self {
        let within = Transfer::new(target.clone(), target.clone(), parallel);
        Self { within, may_be_one_store: Cell::new(true) }
    }

    /// `from` and `to` are `BUCKET/KEY`. `count` gets the bytes that have arrived.
    pub async fn copy(
        &self,
        source: &S3,
        from: &str,
        size: u64,
        to: &str,
        count: &dyn Fn(u64),
    ) -> Result<(), ClientError> {
        let target = &self.within.target;
        let is_in_target = source.store().url() != target.store().url()
            && from != to
            && self.target_has(source, from).await;
        let source = if is_in_target { target } else { source };
        let transfer = self.within.between(source.clone(), target.clone());
        Box::pin(transfer.copy_object(from, size, to, count)).await
    }

    /// Whether the target's key reads the source's object at the same path in the target. Each object is checked, since
    /// a replica or a migrated store has only some of the same objects.
    async fn target_has(&self, source: &S3, path: &str) -> bool {
        if !self.may_be_one_store.get() {
            return false;
        }
        let head = Request::new(Method::HEAD, path);
        let is_same = if let Ok(ours) = self.within.target.send(&head).await
            && let Ok(theirs) = source.send(&head).await
        {
            let ours = ours.headers();
            ours.contains_key("etag")
                && IDENTITY.iter().all(|name| ours.get(*name) == theirs.headers().get(*name))
        } else {
            false
        };
        self.may_be_one_store.update(|may_be| may_be && is_same);
        is_same
    }
}
