//! The files of one table in both stores. Paths are relative to its folders.
//!
//! Every copied file has a mark in its metadata: a hash of the target's folder, and the source's ETag. A file is written on the
//! condition that its key is free, or that it replaces an object which was seen to have this table's mark.

use super::Mirror;
use super::rounds::{Round, Stop};
pub(super) use crate::catalogs::pointer::GENERATED;
use crate::engine::{self, Destination, Head, Transfer, folder_mark, header, is_unavailable};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_client::ClientError;
use lakeport_client::error::{optional, status_of};
use lakeport_client::s3::{Request, S3, identity};
use lakeport_s3_format::import::MIRROR_MARK;
use lakeport_table_read::{ObjectFacts, TableRef};
use reqwest::Method;
use reqwest::header::HeaderMap;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// When so many files fail in a row, the fault is not theirs, and the others would each wait for their retries in vain.
const FAILURES_IN_A_ROW_MAX: usize = 16;
/// The further failed files that an error names.
const NAMED_MAX: usize = 5;
/// In the path of a generated change file of a Delta table, this folder precedes the path of its origin.
pub(super) const CHANGE_FOLDER: &str = "_change_data/";

pub(super) type Listing = BTreeMap<String, ObjectFacts>;

/// The table's folder in one store.
pub(super) struct Side {
    pub(super) s3: S3,
    pub(super) table: TableRef,
}

pub(super) struct Folder<'a> {
    pub(super) mirror: &'a Mirror<'a>,
    pub(super) source: Side,
    pub(super) target: Side,
    transfer: Transfer,
    mark: String,
    /// Set during a [`Survey`].
    listings: RefCell<Option<Listings>>,
}

/// Both folders as they were listed, with the files that were copied or deleted since.
struct Listings {
    theirs: Listing,
    ours: Listing,
}

/// While it lives, the folder knows from listings which files the target has.
#[must_use]
pub(super) struct Survey<'a>(&'a RefCell<Option<Listings>>);

/// A file that the target lacks, and that can't be read in the source.
pub(super) struct Missing {
    pub(super) path: String,
    pub(super) is_archived: bool,
}

/// The files that one call has failed to copy.
#[derive(Default)]
struct Failures {
    first: Option<ClientError>,
    others: Vec<String>,
    n_in_a_row: usize,
}

impl Drop for Survey<'_> {
    fn drop(&mut self) {
        self.0.take();
    }
}

impl Missing {
    pub(super) fn error(&self) -> ClientError {
        if !self.is_archived {
            return lacks(&self.path);
        }
        let message = format!("the source has archived {}", self.path);
        ClientError::refused(403, "InvalidObjectState", &message)
            .with_remedy("restore the file from its archive, and run the command again")
    }
}

impl Failures {
    /// Records the failure of a file. Returns the error if the other files would fail as well, or the table must stop.
    fn add(&mut self, path: String, mut error: ClientError) -> Result<(), ClientError> {
        if matches!(status_of(&error), None | Some(409 | 507)) {
            return Err(error);
        }
        if self.first.is_some() {
            self.others.push(path);
        } else {
            if let ClientError::Refused { message, .. } = &mut error
                && !message.contains(&path)
            {
                *message = format!("can't copy {path}: {message}");
            }
            self.first = Some(error);
        }
        self.n_in_a_row += 1;
        if self.n_in_a_row < FAILURES_IN_A_ROW_MAX { Ok(()) } else { self.result() }
    }

    /// The first error, with the names of the other files.
    fn result(&mut self) -> Result<(), ClientError> {
        let Some(mut error) = self.first.take() else {
            return Ok(());
        };
        let n_others = self.others.len();
        if let ClientError::Refused { message, .. } = &mut error
            && n_others > 0
        {
            let named = self.others[..n_others.min(NAMED_MAX)].join(", ");
            let more = if n_others > NAMED_MAX { ", …" } else { "" };
            *message = format!("{message} ({n_others} more failed: {named}{more})");
        }
        Err(error)
    }
}

impl Side {
    fn request(&self, method: Method, path: &str) -> Request {
        Request::new(method, &format!("{}/{}", self.table.bucket, self.table.key(path)))
    }

    pub(super) async fn head(&self, path: &str) -> Result<Option<HeaderMap>, ClientError> {
        let request = self.request(Method::HEAD, path);
        let response = match self.s3.send(&request).await {
            // A response to HEAD has no error document.
            Err(ClientError::Foreign { url, status: status @ (400 | 403), .. }) => {
                let message = format!("{url} refuses to read {}", request.path());
                return Err(ClientError::refused(status, "AccessDenied", &message).with_remedy(
                    "give the alias's key s3:GetObject and s3:ListBucket; SSE-C is not supported",
                ));
            }
            response => optional(response)?,
        };
        Ok(response.map(|found| found.headers().clone()))
    }

    /// Reads and verifies a whole file. `None` if it does not exist.
    pub(super) async fn read(&self, path: &str) -> Result<Option<Bytes>, ClientError> {
        optional(Box::pin(engine::read(&self.s3, &self.request(Method::GET, path))).await)
    }

    pub(super) async fn list(&self, prefix: &str, after: &str) -> Result<Listing, ClientError> {
        let table = &self.table;
        let folder = self.table.key("");
        let after = if after.is_empty() { String::new() } else { table.key(after) };
        let all = self.s3.list_all(&table.bucket, &table.key(prefix), &after).await?.into_iter();
        Ok(all
            .filter_map(|mut file| {
                Some((std::mem::take(&mut file.key).strip_prefix(&folder)?.to_owned(), file))
            })
            .collect())
    }
}

impl<'a> Folder<'a> {
    pub(super) fn new(mirror: &'a Mirror<'a>, from: TableRef, to: TableRef) -> Self {
        let transfer = mirror.transfer.clone();
        Self {
            mirror,
            mark: folder_mark(&to.prefix),
            source: Side { s3: transfer.source.clone(), table: from },
            target: Side { s3: transfer.target.clone(), table: to },
            transfer,
            listings: RefCell::default(),
        }
    }

    /// The same folder, read with other credentials.
    pub(super) fn reading_with(mut self, source: S3) -> Self {
        self.transfer.source = source.clone();
        self.source.s3 = source;
        self
    }

    /// Lists both folders, so that the files which were copied before cost no request.
    pub(super) async fn survey(&self, round: &Round) -> Result<Survey<'_>, ClientError> {
        let (theirs, ours) = futures::join!(self.source.list("", ""), self.target.list("", ""));
        let theirs = match theirs {
            // Vended credentials may only read.
            Err(error) if error.code() == "AccessDenied" => Listing::new(),
            listed => listed?,
        };
        round.saw_source_files(theirs.keys());
        self.listings.replace(Some(Listings { theirs, ours: ours? }));
        Ok(Survey(&self.listings))
    }

    /// Whether the target has this file from the mirror of this table.
    pub(super) async fn is_mirrored(&self, path: &str) -> Result<bool, ClientError> {
        let ours = self.target.head(path).await?;
        Ok(ours.is_some_and(|ours| header(&ours, MIRROR_MARK).starts_with(&self.mark)))
    }

    /// Writes a file that was read from the source. Unless it `may_replace` one, its key must be free.
    pub(super) async fn write(
        &self,
        path: &str,
        bytes: Bytes,
        may_replace: bool,
    ) -> Result<(), ClientError> {
        let put =
            self.target.request(Method::PUT, path).header(MIRROR_MARK, &self.mark)?.body(bytes);
        let put = if may_replace { put } else { put.header("if-none-match", "*")? };
        self.target.s3.fetch(&put).await.map(drop)
    }

    /// Copies the files that the target lacks, and returns those that the source can't supply, in order. A file that fails does
    /// not keep the others.
    pub(super) async fn copy(
        &self,
        paths: impl IntoIterator<Item = String>,
        round: &Round,
    ) -> Result<Vec<Missing>, ClientError> {
        let paths = BTreeSet::from_iter(paths);
        round.pending_files.update(|n| n + paths.len());
        let copies = stream::iter(paths).map(|path| async move {
            let copied = Box::pin(self.copy_one(&path, round)).await;
            (path, copied)
        });
        let mut copies = copies.buffer_unordered(self.transfer.parallel());
        let mut missing = Vec::new();
        let mut failures = Failures::default();
        while let Some((path, copied)) = copies.next().await {
            round.pending_files.update(|n| n.saturating_sub(1));
            match copied {
                Ok(absent) => {
                    failures.n_in_a_row = 0;
                    missing.extend(absent);
                }
                Err(error) => failures.add(path, error)?,
            }
        }
        failures.result()?;
        missing.sort_by(|a: &Missing, b| a.path.cmp(&b.path));
        Ok(missing)
    }

    /// The same for files that are all required.
    pub(super) async fn copy_all(
        &self,
        paths: impl IntoIterator<Item = String>,
        round: &Round,
    ) -> Result<(), ClientError> {
        self.copy(paths, round).await?.first().map_or(Ok(()), |missing| Err(missing.error()))
    }

    /// What the listings say of a file in the source and in the target.
    fn listed(&self, path: &str) -> [Option<ObjectFacts>; 2] {
        let listings = self.listings.borrow();
        let both = listings.as_ref().map(|both| [&both.theirs, &both.ours]);
        both.map_or([None, None], |both| both.map(|listing| listing.get(path).cloned()))
    }

    async fn copy_one(&self, path: &str, round: &Round) -> Result<Option<Missing>, ClientError> {
        let [theirs, ours] = self.listed(path);
        let size = theirs.as_ref().map(|theirs| theirs.size);
        let copied = match (&theirs, &ours) {
            (Some(theirs), Some(ours)) if theirs.identity == ours.identity => Ok(()),
            (_, Some(_)) => self.reconcile(path, theirs.as_ref(), round).await,
            (_, None) => match self.transfer_file(path, size, None, round).await {
                Err(error) if is_conflict(&error) => self.reconcile(path, None, round).await,
                copied => copied,
            },
        };
        match copied {
            Err(error) if is_unavailable(&error) => {
                let may_have = ours.is_some() || self.listings.borrow().is_none();
                let is_kept = may_have && self.is_mirrored(path).await?;
                let is_archived = error.code() == "InvalidObjectState";
                return Ok((!is_kept).then(|| Missing { path: path.to_owned(), is_archived }));
            }
            copied => copied?,
        }
        if let Some(listings) = self.listings.borrow_mut().as_mut() {
            listings.ours.extend(theirs.map(|theirs| (path.to_owned(), theirs)));
        }
        Ok(None)
    }

    /// Decides by its mark about a file whose key is taken in the target: it stays, is replaced, or stops the table.
    async fn reconcile(
        &self,
        path: &str,
        listed: Option<&ObjectFacts>,
        round: &Round,
    ) -> Result<(), ClientError> {
        let Some(ours) = self.target.head(path).await? else {
            return self.transfer_file(path, None, None, round).await;
        };
        let own_etag = header(&ours, "etag");
        let marked = header(&ours, MIRROR_MARK).strip_prefix(&self.mark).map(str::trim_start);
        let copied_from = [Some(own_etag), marked].map(|etag| etag.map(identity));
        if listed.is_some_and(|theirs| copied_from.contains(&Some(theirs.identity))) {
            return Ok(());
        }
        let theirs = self.source.head(path).await?.ok_or_else(|| lacks(path))?;
        if copied_from.contains(&Some(identity(header(&theirs, "etag")))) {
            Ok(())
        } else if marked.is_some() {
            self.transfer_file(path, None, Some(own_etag), round).await
        } else {
            Err(Stop::LocalWrite.because(path))
        }
    }

    /// Copies a file to a free key, or in place of the object with the ETag `replaced`.
    async fn transfer_file(
        &self,
        path: &str,
        size: Option<u64>,
        replaced: Option<&str>,
        round: &Round,
    ) -> Result<(), ClientError> {
        let table = &self.target.table;
        let describe = async |head: &Head| {
            if head.headers.contains_key("x-amz-server-side-encryption") {
                self.mirror.check_encryption(&table.bucket).await?;
            }
            if head.is_in_parts() {
                let key = table.key(path);
                self.transfer.abort_uploads(&table.bucket, &key, |other, _| other == key).await?;
            }
            let put = self.target.request(Method::PUT, path);
            let complete = match replaced {
                Some(etag) => put.header("if-match", etag)?,
                None => put.header("if-none-match", "*")?,
            };
            let mark = format!("{} {}", self.mark, head.header("etag"));
            let create = complete.clone().header(MIRROR_MARK, mark.trim_end())?;
            Ok::<_, ClientError>(Destination { create, complete })
        };
        let get = self.source.request(Method::GET, path);
        let count = |bytes: u64| round.bytes.update(|sum| sum + bytes);
        Box::pin(self.transfer.copy(&get, size, describe, &count)).await?;
        round.files.update(|n| n + 1);
        Ok(())
    }

    /// The mirrored files that the source no longer has. There are none unless it lists `anchor`, the last mirrored commit.
    pub(super) async fn vanished(
        &self,
        anchor: &str,
        round: &Round,
    ) -> Result<Vec<String>, ClientError> {
        let ours = self.target.list("", "").await?;
        let theirs = self.source.list("", "").await?;
        round.saw_source_files(theirs.keys());
        let has_origin = |path: &str| {
            let path = path.strip_prefix(CHANGE_FOLDER).unwrap_or(path);
            path.rsplit_once(GENERATED).is_some_and(|(origin, _)| theirs.contains_key(origin))
        };
        let unlisted = ours.into_keys().filter(|path| {
            theirs.contains_key(anchor) && !theirs.contains_key(path) && !has_origin(path)
        });
        let checked = stream::iter(unlisted).map(|path| async move {
            let is_gone =
                self.is_mirrored(&path).await? && self.source.head(&path).await?.is_none();
            Ok::<_, ClientError>(is_gone.then_some(path))
        });
        checked
            .buffered(self.transfer.parallel())
            .try_filter_map(async |path| Ok(path))
            .try_collect()
            .await
    }

    pub(super) async fn delete(&self, paths: &[String], round: &Round) -> Result<(), ClientError> {
        self.delete_with(&self.target.s3, paths, round).await
    }

    /// A file that can't be deleted, such as a locked one, does not keep the others.
    pub(super) async fn delete_with(
        &self,
        s3: &S3,
        paths: &[String],
        round: &Round,
    ) -> Result<(), ClientError> {
        if let Some(listings) = self.listings.borrow_mut().as_mut() {
            for path in paths {
                listings.ours.remove(path);
            }
        }
        let table = &self.target.table;
        let mut result = Ok(());
        for some in paths.chunks(lakeport_table_read::DELETE_KEYS_MAX) {
            let keys: Vec<_> = some.iter().map(|path| table.key(path)).collect();
            let deleted = s3.delete_all(&table.bucket, &keys).await;
            result =
                result.and(deleted.map(|()| round.deleted_files.update(|n| n + keys.len() as u64)));
        }
        result
    }
}

/// Whether a write found its key taken, or the source's file was replaced while it was read.
fn is_conflict(error: &ClientError) -> bool {
    status_of(error) == Some(412) || error.code() == "ConditionalRequestConflict"
}

/// A file of the source's latest version is missing. The next round may find a newer version, which does not need it.
pub(super) fn lacks(path: &str) -> ClientError {
    let error = ClientError::refused(404, "NoSuchKey", &format!("the source lacks {path}"));
    error.with_remedy(
        "run the command again; if the file stays missing, repair the table in the source",
    )
}
