//! Puts files into a bucket, over S3.
//!
//! Every piece is signed with its hash, so what arrives is what was sent. A piece that is refused for lack
//! of time, or gets no answer, is sent again: nodes may go while a long import runs.

use super::progress::Progress;
use crate::ClientError;
use crate::store::{Ask, Store};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_env::{Randomness, SystemRandom};
use lakeport_gateway::sigv4::canonical::encode_path;
use reqwest::{Method, Response};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::Semaphore;
use uuid::Uuid;

/// Least bytes of a piece: one takes less than the five minutes that a store may stay silent, also over a
/// slow line.
const PIECE_BYTES: u64 = 16 << 20;
/// Most pieces of one object.
const PIECES_MAX: u64 = 10_000;
/// Pieces in memory, and on their way, at a time.
const AT_ONCE: usize = 4;
/// How often a request is sent.
const SENT_MAX: u32 = 10;
/// Between two tries: ten of them outlast the restart of a node.
const PAUSE: Duration = Duration::from_secs(3);

/// What an object is to hold: the beginning of a file, and something behind it.
#[derive(Debug)]
pub(crate) struct Content {
    pub(crate) path: PathBuf,
    /// Bytes of the file.
    pub(crate) kept: u64,
    pub(crate) end: Bytes,
}

/// A bucket on its way to having more objects.
pub(crate) struct Upload<'a> {
    store: &'a Store,
    bucket: &'a str,
    progress: &'a Progress,
    room: Semaphore,
}

impl Content {
    pub(super) fn len(&self) -> u64 {
        self.kept + self.end.len() as u64
    }

    /// Some bytes of it. A file that has become shorter meanwhile is an error.
    fn read(&self, start: u64, len: u64) -> std::io::Result<Bytes> {
        let stop = start + len;
        let of_file = self.kept.clamp(start, stop) - start;
        let mut bytes = vec![0; usize::try_from(of_file).map_err(std::io::Error::other)?];
        if of_file > 0 {
            File::open(&self.path)?.read_exact_at(&mut bytes, start)?;
        }
        let place = |at: u64| usize::try_from(at.saturating_sub(self.kept)).unwrap_or(usize::MAX);
        let rest = self.end.get(place(start)..place(stop));
        bytes.extend_from_slice(rest.unwrap_or_default());
        Ok(bytes.into())
    }
}

impl<'a> Upload<'a> {
    pub(crate) fn new(store: &'a Store, bucket: &'a str, progress: &'a Progress) -> Self {
        Self {
            store,
            bucket,
            progress,
            room: Semaphore::new(AT_ONCE),
        }
    }

    /// Puts all contents under their keys.
    pub(crate) async fn put_all(&self, files: &[(Content, String)]) -> Result<(), ClientError> {
        let uploads = files
            .iter()
            .map(|(content, key)| self.put_file(content, key));
        let uploads = stream::iter(uploads).buffer_unordered(AT_ONCE);
        uploads.try_collect::<Vec<()>>().await.map(drop)
    }

    async fn put_file(&self, content: &Content, key: &str) -> Result<(), ClientError> {
        let piece = PIECE_BYTES.max(content.len().div_ceil(PIECES_MAX));
        if content.len() <= piece {
            let _room = self.room.acquire().await;
            let bytes = self.read(content, 0, content.len())?;
            self.put(key, bytes, false).await?;
            self.progress.add(content.len());
            return Ok(());
        }
        let begun = self.send(Method::POST, key, &[("uploads", "")], &[], Bytes::new());
        let begun = self.text(begun.await?).await?;
        let upload = element(&begun, "UploadId").map(plain);
        let upload =
            upload.ok_or_else(|| self.store.foreign(200, b"the response has no UploadId"))?;
        let numbers = 1..=content.len().div_ceil(piece);
        let parts = numbers.map(|n| self.put_piece(content, key, &upload, n, piece));
        let tags = stream::iter(parts).buffered(AT_ONCE).try_collect();
        let tags: Vec<String> = tags.await?;
        self.complete(key, &upload, &tags).await
    }

    /// Puts one piece, counted from 1, and returns its tag.
    async fn put_piece(
        &self,
        content: &Content,
        key: &str,
        upload: &str,
        number: u64,
        piece: u64,
    ) -> Result<String, ClientError> {
        let _room = self.room.acquire().await;
        let start = (number - 1) * piece;
        let bytes = self.read(content, start, piece.min(content.len() - start))?;
        let len = bytes.len() as u64;
        let number = number.to_string();
        let query = [("partNumber", number.as_str()), ("uploadId", upload)];
        let answer = self.send(Method::PUT, key, &query, &[], bytes).await?;
        self.progress.add(len);
        let tag = answer.headers().get("etag").and_then(|t| t.to_str().ok());
        let tag = tag.ok_or_else(|| self.store.foreign(200, b"the response has no ETag"))?;
        Ok(tag.to_owned())
    }

    async fn complete(&self, key: &str, upload: &str, tags: &[String]) -> Result<(), ClientError> {
        let parts = tags.iter().enumerate().map(|(at, tag)| {
            let number = at + 1;
            format!("<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>")
        });
        let parts: String = parts.collect();
        let body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let query = [("uploadId", upload)];
        let sent = self.send(Method::POST, key, &query, &[], body.into());
        match sent.await {
            // The protocol lets a store find out that it failed after it has said 200.
            Ok(answer) => match refusal(200, &self.text(answer).await?) {
                Some(error) => Err(error),
                None => Ok(()),
            },
            // An earlier try may have been heard, and the upload is over since. Nobody else knows the key.
            Err(error) if error.code() == "NoSuchUpload" => {
                let there = self.send(Method::HEAD, key, &[], &[], Bytes::new()).await;
                there.map(drop).map_err(|_| error)
            }
            Err(error) => Err(error),
        }
    }

    /// Puts an object. `is_new`: only if there is none under the key.
    pub(crate) async fn put(
        &self,
        key: &str,
        bytes: Bytes,
        is_new: bool,
    ) -> Result<(), ClientError> {
        let mut headers = vec![("content-type", "application/octet-stream".to_owned())];
        if is_new {
            headers.push(("if-none-match", "*".to_owned()));
        }
        let sent = self.send(Method::PUT, key, &[], &headers, bytes);
        sent.await.map(drop)
    }

    /// Whether any key begins with `prefix`.
    pub(super) async fn has_any(&self, prefix: &str) -> Result<bool, ClientError> {
        let query = [("list-type", "2"), ("max-keys", "1"), ("prefix", prefix)];
        let answer = self.send(Method::GET, "", &query, &[], Bytes::new());
        let text = self.text(answer.await?).await?;
        Ok(text.contains("<Contents>"))
    }

    fn read(&self, content: &Content, start: u64, len: u64) -> Result<Bytes, ClientError> {
        let shown = content.path.display().to_string();
        content
            .read(start, len)
            .map_err(|error| ClientError::local(shown, error))
    }

    async fn text(&self, answer: Response) -> Result<String, ClientError> {
        let body = self.store.body(answer).await?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    /// Sends a request until it is answered. The store knows by its id one that it has heard before, so that
    /// an object that must be new is not taken for another one the second time.
    pub(crate) async fn send(
        &self,
        method: Method,
        key: &str,
        query: &[(&str, &str)],
        headers: &[(&'static str, String)],
        body: Bytes,
    ) -> Result<Response, ClientError> {
        let path = format!("/{}/{key}", self.bucket);
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let query: Vec<(String, String)> = query.iter().map(owned).collect();
        let id = Uuid::from_bytes(SystemRandom.uuid_bytes()).to_string();
        let mut headers = headers.to_vec();
        headers.push(("amz-sdk-invocation-id", id));
        let mut n_sent = 0;
        loop {
            let ask = Ask {
                method: &method,
                path: &encode_path(&path),
                signed_path: &path,
                query: &query,
                headers: &headers,
                is_repeatable: true,
                body: body.clone(),
            };
            n_sent += 1;
            let error = match self.store.send(ask).await {
                Ok(answer) if answer.status().is_success() => return Ok(answer),
                Ok(answer) => {
                    let status = answer.status().as_u16();
                    let text = self.text(answer).await?;
                    refusal(status, &text)
                        .unwrap_or_else(|| self.store.foreign(status, text.as_bytes()))
                }
                Err(error) => error,
            };
            if error.exit_code() != 3 || n_sent == SENT_MAX {
                return Err(error);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// An error as S3 writes it; `None` if it is none.
pub(crate) fn refusal(status: u16, text: &str) -> Option<ClientError> {
    let error = element(text, "Error")?;
    Some(ClientError::Refused {
        status: if status == 200 { 500 } else { status },
        code: plain(element(error, "Code")?),
        message: element(error, "Message").map(plain).unwrap_or_default(),
        remedy: String::new(),
    })
}

/// What stands in an element of a small document.
pub(crate) fn element<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    let (inner, _) = rest.split_once(&format!("</{name}>"))?;
    Some(inner)
}

/// Text without the escapes of XML.
pub(crate) fn plain(text: &str) -> String {
    let escapes = [
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&quot;", "\""),
        ("&amp;", "&"),
    ];
    escapes
        .iter()
        .fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_go_over_the_new_end() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a");
        std::fs::write(&path, "0123456789").unwrap();
        let content = Content {
            path,
            kept: 6,
            end: Bytes::from_static(b"abcd"),
        };
        assert_eq!(content.len(), 10);
        for (start, len, expected) in [
            (0, 10, "012345abcd"),
            (0, 3, "012"),
            (4, 4, "45ab"),
            (6, 2, "ab"),
            (8, 2, "cd"),
        ] {
            let read = content.read(start, len).unwrap();
            assert_eq!(read, expected, "{start} {len}");
        }
        std::fs::write(&content.path, "012").unwrap();
        assert!(content.read(0, 10).is_err());
    }

    #[test]
    fn errors_of_s3() {
        let text = "<?xml version=\"1.0\"?><Error><Code>NoSuchBucket</Code>\
                    <Message>a &lt;b&gt; &amp;amp;</Message></Error>";
        let error = refusal(404, text).unwrap();
        assert_eq!(
            (error.exit_code(), error.to_string()),
            (5, "a <b> &amp;".to_owned())
        );
        assert!(refusal(200, "<CompleteMultipartUploadResult/>").is_none());
    }
}
