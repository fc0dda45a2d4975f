//! The tables of a store, over S3: as any engine sees them, with the rights of the user.

use crate::import::{Content, Progress, Upload, element, plain, refusal};
use crate::store::Store;
use crate::{ClientError, Output};
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};
use lakeport_checksum::s3::Md5;
use lakeport_tables::{
    Body, ListFrom, ListPage, ObjectFacts, StoreError, TableStore, TableWriter, WrittenNew,
};
use lakeport_types::TimestampMs;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use reqwest::{Method, Response};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use time::OffsetDateTime;
use time::format_description::well_known::{Rfc2822, Rfc3339};

/// How often one answer may break off before its object is given up: nodes may go while a file is read.
const BREAKS_MAX: u32 = 5;

/// A store whose tables are read and changed by requests.
pub(crate) struct RemoteTables(Arc<Remote>);

struct Remote {
    store: Store,
    /// Tells nothing: bytes are counted by who knows what they are for.
    silent: Progress,
    /// The last refusal in the store's own words. Tables learn only that something failed.
    refused: Mutex<Option<ClientError>>,
}

impl RemoteTables {
    pub(crate) fn new(store: Store) -> Self {
        let silence = Output {
            quiet: true,
            ..Output::default()
        };
        Self(Arc::new(Remote {
            store,
            silent: Progress::new(0, silence),
            refused: Mutex::new(None),
        }))
    }

    /// Why the store refused what it was last asked for, if it did.
    pub(crate) fn take_refusal(&self) -> Option<ClientError> {
        self.0.refused.lock().take()
    }
}

impl Remote {
    fn bucket<'a>(&'a self, name: &'a str) -> Upload<'a> {
        Upload::new(&self.store, name, &self.silent)
    }

    /// What tables are told of a failure.
    fn explain(&self, error: ClientError, key: &str) -> StoreError {
        match status_of(&error) {
            Some(404) if error.code() != "NoSuchBucket" => StoreError::NotFound {
                key: key.to_owned(),
            },
            Some(416) => StoreError::Range { size: 0 },
            _ => {
                let what = error.to_string();
                *self.refused.lock() = Some(error);
                StoreError::Unavailable { what }
            }
        }
    }

    /// Lists a page with what lies in folders.
    async fn page(&self, request: &ListFrom<'_>) -> Result<ListPage, StoreError> {
        let explain = |error| self.explain(error, request.prefix);
        let max = request.max.to_string();
        let bucket = self.bucket(request.bucket);
        let mut token = String::new();
        loop {
            let from = match token.as_str() {
                "" => ("start-after", request.after),
                token => ("continuation-token", token),
            };
            let query = [
                ("list-type", "2"),
                ("encoding-type", "url"),
                ("max-keys", max.as_str()),
                ("prefix", request.prefix),
                from,
            ];
            // Without a value the last one is not sent.
            let n_given = query.len() - usize::from(from.1.is_empty());
            let answer = bucket.send(Method::GET, "", &query[..n_given], &[], Bytes::new());
            let answer = answer.await.map_err(explain)?;
            let body = self.store.body(answer).await.map_err(explain)?;
            let text = String::from_utf8_lossy(&body);
            match behind_nothing(&text) {
                Some(next) => token = next,
                None => {
                    let page = read_page(&text);
                    return page.ok_or_else(|| explain(self.store.foreign(200, &body)));
                }
            }
        }
    }
}

fn status_of(error: &ClientError) -> Option<u16> {
    match error {
        ClientError::Refused { status, .. } | ClientError::Foreign { status, .. } => Some(*status),
        _ => None,
    }
}

/// How a list goes on behind a page without objects: a store that finds nothing but deleted ones for long
/// says so far, and that there is more.
fn behind_nothing(text: &str) -> Option<String> {
    let has_more = element(text, "IsTruncated")? == "true";
    let is_empty = !text.contains("<Contents>");
    let token = element(text, "NextContinuationToken").filter(|_| has_more && is_empty);
    token.map(plain)
}

/// Reads an answer to ListObjectsV2 whose keys are encoded. A list that breaks off is none: what is not in
/// it would pass for deleted.
fn read_page(text: &str) -> Option<ListPage> {
    let objects = text.split("<Contents>").skip(1).map(|entry| {
        // Some stores write spaces so, and the sign itself as %2B.
        let key = element(entry, "Key")?.replace('+', " ");
        let key = percent_decode_str(&key).decode_utf8();
        let modified = OffsetDateTime::parse(element(entry, "LastModified")?, &Rfc3339);
        Some(ObjectFacts {
            key: key.ok()?.into_owned(),
            size: element(entry, "Size")?.parse().ok()?,
            modified: timestamp(modified.ok()?),
            identity: identity(&plain(element(entry, "ETag")?)),
        })
    });
    let objects: Vec<ObjectFacts> = objects.collect::<Option<_>>()?;
    let next_after = match element(text, "IsTruncated")? {
        "true" => Some(objects.last()?.key.clone()),
        _ => None,
    };
    Some(ListPage {
        next_after,
        objects,
    })
}

fn timestamp(moment: OffsetDateTime) -> TimestampMs {
    let ms = moment.unix_timestamp_nanos() / 1_000_000;
    TimestampMs(u64::try_from(ms).unwrap_or_default())
}

/// Stands for what an object holds.
fn identity(tag: &str) -> u64 {
    let hash = blake3::hash(tag.as_bytes());
    let first = hash.as_bytes().first_chunk::<8>();
    first.map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

/// An object that is being read.
struct Object {
    remote: Arc<Remote>,
    bucket: String,
    key: String,
}

impl Object {
    /// Asks for some bytes of it, or all; with a tag only if it still is the same.
    async fn get(&self, range: Option<Range<u64>>, tag: &str) -> Result<Response, StoreError> {
        let mut headers = Vec::new();
        if let Some(range) = range.filter(|range| range.end > range.start) {
            let last = range.end - 1;
            headers.push(("range", format!("bytes={}-{last}", range.start)));
        }
        if !tag.is_empty() {
            headers.push(("if-match", tag.to_owned()));
        }
        let bucket = self.remote.bucket(&self.bucket);
        let sent = bucket.send(Method::GET, &self.key, &[], &headers, Bytes::new());
        sent.await
            .map_err(|error| self.remote.explain(error, &self.key))
    }
}

/// The bytes of an object as they come. Where an answer breaks off the rest is asked for.
struct Reading {
    object: Object,
    tag: String,
    rest: Range<u64>,
    answer: Option<Response>,
    n_breaks: u32,
}

impl Reading {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>, StoreError> {
        while !self.rest.is_empty() {
            let mut answer = match self.answer.take() {
                Some(answer) => answer,
                None => self.object.get(Some(self.rest.clone()), &self.tag).await?,
            };
            let piece = answer.chunk().await;
            if let Ok(Some(piece)) = piece {
                self.rest.start += piece.len() as u64;
                self.answer = Some(answer);
                return Ok(Some((piece, self)));
            }
            self.n_breaks += 1;
            if self.n_breaks > BREAKS_MAX {
                let what = format!("the answers for '{}' break off", self.object.key);
                return Err(StoreError::Unavailable { what });
            }
        }
        Ok(None)
    }
}

fn header<'a>(answer: &'a Response, name: &str) -> &'a str {
    let value = answer.headers().get(name);
    value.and_then(|v| v.to_str().ok()).unwrap_or_default()
}

/// What an answer says of its object, and which bytes of it are in it.
fn facts(answer: &Response, key: &str) -> (ObjectFacts, Range<u64>) {
    let len = header(answer, "content-length").parse().unwrap_or(0);
    let part = read_range(header(answer, "content-range"));
    let (range, size) = part.unwrap_or((0..len, len));
    let modified = OffsetDateTime::parse(header(answer, "last-modified"), &Rfc2822);
    let facts = ObjectFacts {
        key: key.to_owned(),
        size,
        modified: modified.map_or(TimestampMs(0), timestamp),
        identity: identity(header(answer, "etag")),
    };
    (facts, range)
}

/// Reads `bytes 5-9/100`: the range, and the size of the whole.
fn read_range(text: &str) -> Option<(Range<u64>, u64)> {
    let (range, size) = text.strip_prefix("bytes ")?.split_once('/')?;
    let (first, last) = range.split_once('-')?;
    let end = last.parse::<u64>().ok()?.checked_add(1)?;
    Some((first.parse().ok()?..end, size.parse().ok()?))
}

#[async_trait]
impl TableStore for RemoteTables {
    async fn head(&self, bucket: &str, key: &str) -> Result<ObjectFacts, StoreError> {
        let bucket = self.0.bucket(bucket);
        let sent = bucket.send(Method::HEAD, key, &[], &[], Bytes::new());
        let answer = sent.await.map_err(|error| self.0.explain(error, key))?;
        Ok(facts(&answer, key).0)
    }

    async fn read(
        &self,
        bucket: &str,
        key: &str,
        range: Option<Range<u64>>,
    ) -> Result<(ObjectFacts, Range<u64>, Body), StoreError> {
        let object = Object {
            remote: Arc::clone(&self.0),
            bucket: bucket.to_owned(),
            key: key.to_owned(),
        };
        let answer = object.get(range, "").await?;
        let (facts, range) = facts(&answer, key);
        let reading = Reading {
            object,
            tag: header(&answer, "etag").to_owned(),
            rest: range.clone(),
            answer: Some(answer),
            n_breaks: 0,
        };
        let body = stream::try_unfold(reading, Reading::next).boxed();
        Ok((facts, range, body))
    }

    async fn list(&self, request: &ListFrom<'_>) -> Result<ListPage, StoreError> {
        let mut after = request.after.to_owned();
        loop {
            let from = ListFrom {
                after: &after,
                ..request.clone()
            };
            let mut page = self.0.page(&from).await?;
            let is_here = |key: &str| {
                let name = key.strip_prefix(request.prefix);
                name.is_some_and(|name| !name.contains('/'))
            };
            page.objects.retain(|object| is_here(&object.key));
            match page.next_after {
                Some(next) if page.objects.is_empty() => after = next,
                _ => return Ok(page),
            }
        }
    }
}

#[async_trait(?Send)]
impl TableWriter for RemoteTables {
    async fn write_file(&self, bucket: &str, key: &str, file: &Path) -> Result<(), StoreError> {
        let failed = |error| self.0.explain(error, key);
        let facts = std::fs::metadata(file);
        let shown = file.display().to_string();
        let facts = facts.map_err(|error| failed(ClientError::local(shown, error)))?;
        let content = Content {
            path: file.to_owned(),
            kept: facts.len(),
            end: Bytes::new(),
        };
        let bucket = self.0.bucket(bucket);
        let written = bucket.put_all(&[(content, key.to_owned())]).await;
        written.map_err(failed)
    }

    async fn write(&self, bucket: &str, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        let written = self.0.bucket(bucket).put(key, bytes, false).await;
        written.map_err(|error| self.0.explain(error, key))
    }

    async fn write_new(
        &self,
        bucket: &str,
        key: &str,
        bytes: Bytes,
    ) -> Result<WrittenNew, StoreError> {
        let written = self.0.bucket(bucket).put(key, bytes, true).await;
        let Err(error) = written else {
            return Ok(WrittenNew::Made);
        };
        match status_of(&error) {
            // 409: two came at once, and this one did nothing.
            Some(409 | 412) => Ok(WrittenNew::Exists),
            Some(400..500) => Err(self.0.explain(error, key)),
            _ => Ok(WrittenNew::Unknown {
                what: error.to_string(),
            }),
        }
    }

    async fn list_below(&self, request: &ListFrom<'_>) -> Result<ListPage, StoreError> {
        self.0.page(request).await
    }

    async fn delete_all(&self, bucket: &str, keys: &[String]) -> Result<(), StoreError> {
        let failed = |error| self.0.explain(error, bucket);
        let body = deletion(keys);
        let mut digest = Md5::new();
        digest.update(body.as_bytes());
        let headers = [("content-md5", digest.finish().to_base64())];
        let bucket = self.0.bucket(bucket);
        let sent = bucket.send(Method::POST, "", &[("delete", "")], &headers, body.into());
        let answer = self.0.store.body(sent.await.map_err(failed)?).await;
        let answer = answer.map_err(failed)?;
        // Each key is judged by itself, and the answer is 200 all the same.
        let text = String::from_utf8_lossy(&answer);
        let status = match text.contains("<Code>AccessDenied</Code>") {
            true => 403,
            false => 500,
        };
        refusal(status, &text).map_or(Ok(()), |error| Err(failed(error)))
    }
}

/// The document that names objects to delete. Whoever reads it may take a plain carriage return for a line
/// feed, and delete another object.
fn deletion(keys: &[String]) -> String {
    let escapes = [
        ("&", "&amp;"),
        ("<", "&lt;"),
        (">", "&gt;"),
        ("\r", "&#13;"),
    ];
    let escaped = |key: &String| {
        let escapes = escapes.iter();
        escapes.fold(key.clone(), |key, (from, to)| key.replace(from, to))
    };
    let objects = keys.iter().map(escaped);
    let objects = objects.map(|key| format!("<Object><Key>{key}</Key></Object>"));
    let objects: String = objects.collect();
    format!("<Delete><Quiet>true</Quiet>{objects}</Delete>")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_of_a_listing() {
        let object = |key: &str| {
            format!(
                "<Contents><Key>{key}</Key><LastModified>2026-02-13T10:22:05.250Z</LastModified>\
                 <ETag>&quot;abc&quot;</ETag><Size>7</Size></Contents>"
            )
        };
        let page = |has_more: bool, objects: &str| {
            format!(
                "<?xml version=\"1.0\"?><ListBucketResult><IsTruncated>{has_more}</IsTruncated>\
                 {objects}</ListBucketResult>"
            )
        };
        let both = object("t/p%3Da+b/1") + &object("t/%C3%A4%26%2B");
        let read = read_page(&page(true, &both)).unwrap();
        let keys: Vec<&str> = read.objects.iter().map(|o| o.key.as_str()).collect();
        assert_eq!(keys, ["t/p=a b/1", "t/ä&+"]);
        assert_eq!(read.next_after.as_deref(), Some("t/ä&+"));
        assert_eq!(read.objects[0].size, 7);
        assert_eq!(read.objects[0].modified, TimestampMs(1_770_978_125_250));
        // The same tag is the same object, also in the header of another answer.
        assert_eq!(read.objects[0].identity, identity("\"abc\""));
        assert_eq!(read_page(&page(false, &both)).unwrap().next_after, None);
        assert!(read_page(&page(false, "")).unwrap().objects.is_empty());
        assert!(read_page("<html>").is_none());
        assert!(read_page(&page(true, "")).is_none());
        assert!(read_page(&page(false, "<Contents><Key>a</Key></Contents>")).is_none());
    }

    /// In a bucket with versions a million deleted files may lie before the next one.
    #[test]
    fn a_page_without_objects_is_not_the_end() {
        let page = |has_more: bool, rest: &str| {
            let token = "<NextContinuationToken>1.dA</NextContinuationToken>";
            format!("<IsTruncated>{has_more}</IsTruncated>{token}{rest}")
        };
        assert_eq!(behind_nothing(&page(true, "")).as_deref(), Some("1.dA"));
        assert_eq!(behind_nothing(&page(true, "<Contents>")), None);
        assert_eq!(behind_nothing(&page(false, "")), None);
    }

    #[test]
    fn parts_of_objects() {
        assert_eq!(read_range("bytes 5-9/100"), Some((5..10, 100)));
        for bad in ["", "bytes", "bytes */100", "bytes 5-9/*", "items 5-9/100"] {
            assert_eq!(read_range(bad), None, "{bad}");
        }
    }

    #[test]
    fn names_of_what_is_deleted() {
        let keys = ["a&amp;".to_owned(), "<b>\r".to_owned()];
        assert_eq!(
            deletion(&keys),
            "<Delete><Quiet>true</Quiet><Object><Key>a&amp;amp;</Key></Object>\
             <Object><Key>&lt;b&gt;&#13;</Key></Object></Delete>"
        );
    }
}
