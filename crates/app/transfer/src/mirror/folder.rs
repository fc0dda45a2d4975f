//! The files of one table in both stores. Paths are relative to its folders.

use super::Mirror;
use super::rounds::{Round, Stop};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_client::ClientError;
use lakeport_client::error::optional;
use lakeport_client::s3::{Multipart, PART_BYTES, Request, S3};
use lakeport_s3_format::import::MIRROR_MARK;
use lakeport_table_read::{ObjectFacts, TableRef};
use reqwest::Method;
use reqwest::header::HeaderMap;
use std::collections::BTreeMap;

pub(super) type Listing = BTreeMap<String, ObjectFacts>;

/// The table's folder in one store.
pub(super) struct Side<'a> {
    s3: &'a S3,
    pub(super) table: TableRef,
}

pub(super) struct Folder<'a> {
    pub(super) mirror: &'a Mirror<'a>,
    pub(super) source: Side<'a>,
    pub(super) target: Side<'a>,
    mark: String,
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

impl Side<'_> {
    fn path_of(&self, path: &str) -> String {
        format!("{}/{}", self.table.bucket, self.table.key(path))
    }

    fn request(&self, method: Method, path: &str) -> Request {
        Request::new(method, &self.path_of(path))
    }

    pub(super) async fn head(&self, path: &str) -> Result<Option<HeaderMap>, ClientError> {
        let response = match self.s3.send(&self.request(Method::HEAD, path)).await {
            // A response to HEAD has no error document.
            Err(ClientError::Foreign { url, status: status @ (400 | 403), .. }) => {
                let error = ClientError::refused(
                    status,
                    "AccessDenied",
                    &format!("{url} refuses to read {}", self.path_of(path)),
                );
                return Err(error.with_remedy(
                    "give the alias's key s3:GetObject and s3:ListBucket; SSE-C is not supported",
                ));
            }
            response => optional(response)?,
        };
        Ok(response.map(|found| found.headers().clone()))
    }

    pub(super) async fn read(&self, path: &str) -> Result<Option<Bytes>, ClientError> {
        Ok(optional(self.s3.fetch(&self.request(Method::GET, path)).await)?.map(Bytes::from))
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
        let mark = blake3::hash(to.prefix.as_bytes()).to_hex()[..16].to_owned();
        let source = &mirror.transfer.source;
        let target = &mirror.transfer.target;
        Self {
            mirror,
            source: Side { s3: source, table: from },
            target: Side { s3: target, table: to },
            mark,
        }
    }

    /// Whether the target has this file from the mirror of this table.
    pub(super) async fn is_mirrored(&self, path: &str) -> Result<bool, ClientError> {
        Ok(self
            .target
            .head(path)
            .await?
            .is_some_and(|ours| header(&ours, MIRROR_MARK).starts_with(&self.mark)))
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
        self.target.s3.send(&put).await.map(drop)
    }

    /// Copies the files that the target lacks. Returns one that neither store has, if any.
    pub(super) async fn copy(
        &self,
        paths: impl IntoIterator<Item = String>,
        round: &Round,
    ) -> Result<Option<String>, ClientError> {
        let paths = std::collections::BTreeSet::from_iter(paths);
        round.pending_files.set(paths.len());
        let copies = stream::iter(paths).map(|path| async move {
            let exists = Box::pin(self.copy_one(&path, round)).await?;
            round.pending_files.update(|n| n - 1);
            Ok::<_, ClientError>((!exists).then_some(path))
        });
        copies
            .buffer_unordered(self.mirror.args.parallel.into())
            .try_fold(None, async |first, one| Ok(first.or(one)))
            .await
    }

    async fn copy_one(&self, path: &str, round: &Round) -> Result<bool, ClientError> {
        let _turn = self.mirror.files.acquire().await;
        let transfer = &self.mirror.transfer;
        let (theirs, ours) = futures::try_join!(self.source.head(path), self.target.head(path))?;
        let Some(theirs) = theirs else {
            return self.is_mirrored(path).await;
        };
        let etag = header(&theirs, "etag");
        let mark = format!("{} {etag}", self.mark);
        match &ours {
            Some(ours) if header(ours, MIRROR_MARK) == mark || header(ours, "etag") == etag => {
                return Ok(true);
            }
            Some(ours) if !header(ours, MIRROR_MARK).starts_with(&self.mark) => {
                return Err(Stop::LocalWrite.because(path));
            }
            _ => {}
        }
        if theirs.contains_key("x-amz-server-side-encryption") {
            self.mirror.check_encryption(&self.target.table.bucket).await?;
        }
        let size = header(&theirs, "content-length").parse();
        let size =
            size.map_err(|_| self.source.s3.store().foreign(200, b"an object has no length"))?;
        let get = self.source.request(Method::GET, path).header("if-match", etag)?;
        let count = |bytes| round.bytes.update(|sum| sum + bytes);
        if size <= PART_BYTES {
            let (_, body, _memory) = transfer.download(&get, size).await?;
            transfer
                .target
                .send(
                    &self.target.request(Method::PUT, path).header(MIRROR_MARK, &mark)?.body(body),
                )
                .await?;
            count(size);
        } else {
            let key = self.target.table.key(path);
            let complete = self.target.request(Method::POST, path);
            transfer
                .abort_uploads(&self.target.table.bucket, &key, |other, _| other == key)
                .await?;
            let create = complete.clone().header(MIRROR_MARK, &mark)?;
            let path = &self.target.path_of(path);
            transfer.in_parts(Multipart { get, size, path, create, complete }, &count).await?;
        }
        round.files.update(|n| n + 1);
        Ok(true)
    }

    /// The mirrored files that the source no longer has. There are none unless it lists `anchor`, the last mirrored commit.
    pub(super) async fn vanished(&self, anchor: &str) -> Result<Vec<String>, ClientError> {
        let ours = self.target.list("", "").await?;
        let theirs = self.source.list("", "").await?;
        let unlisted = ours
            .into_keys()
            .filter(|path| theirs.contains_key(anchor) && !theirs.contains_key(path));
        let checked = stream::iter(unlisted).map(|path| async move {
            let _turn = self.mirror.files.acquire().await;
            let is_gone =
                self.is_mirrored(&path).await? && self.source.head(&path).await?.is_none();
            Ok::<_, ClientError>(is_gone.then_some(path))
        });
        checked
            .buffered(self.mirror.args.parallel.into())
            .try_filter_map(async |path| Ok(path))
            .try_collect()
            .await
    }

    pub(super) async fn delete(&self, paths: &[String], round: &Round) -> Result<(), ClientError> {
        self.delete_with(self.target.s3, paths, round).await
    }

    /// A file that can't be deleted, such as a locked one, does not keep the others.
    pub(super) async fn delete_with(
        &self,
        s3: &S3,
        paths: &[String],
        round: &Round,
    ) -> Result<(), ClientError> {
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

/// A file of the source's latest version is missing. The next round may find a newer version, which does not need it.
pub(super) fn lacks(path: &str) -> ClientError {
    let error = ClientError::refused(404, "NoSuchKey", &format!("the source lacks {path}"));
    error.with_remedy(
        "run the command again; if the file stays missing, repair the table in the source",
    )
}
