//! The files of a table, read as Iceberg clients do: over S3, with the vended credentials.

use crate::api::Session;
use crate::http::{BODY_MAX, Failure, body, send};
use crate::{Check, Run, files};
use lakeport_diagnostics::Advice;
use lakeport_iceberg_format::{FileError, ManifestFile, ManifestReader, read_manifest_list};
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequestBody;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::RANGE;
use serde_json::Value;
use url::Url;

/// What Signature Version 4 escapes in a path.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// Bounds the memory for one manifest list.
const MANIFESTS_MAX: usize = 1_000_000;

struct Reader<'a> {
    session: &'a Session<'a>,
    endpoint: Url,
    credential: AwsCredential,
    /// The kinds of file that were requested. After a failure, the last one is its cause.
    kinds: Vec<&'static str>,
}

/// Reads one file of each kind that a loaded table has. Returns whether no read failed.
pub(crate) async fn check(
    session: &Session<'_>,
    check: Check<'_>,
    loaded: &Value,
    hosts: &mut files::Hosts,
    run: &mut Run<'_>,
) -> bool {
    let metadata = &loaded["metadata"];
    let mut snapshots = metadata["snapshots"].as_array().into_iter().flatten();
    let current =
        snapshots.find(|snapshot| snapshot["snapshot-id"] == metadata["current-snapshot-id"]);
    let list = current.and_then(|snapshot| snapshot["manifest-list"].as_str());
    let (Some(list), Some(mut reader)) = (list, Reader::new(session, &loaded["config"])) else {
        return run.add(
            check.skipped("the table has no snapshot, or its metadata is too large to be examined"),
        );
    };
    if !files::check_origin(session, check, &reader.endpoint, hosts, run).await {
        return false;
    }
    let read = reader.read_all(list).await;
    run.add(match &read {
        Ok(true) => check.ok(format!("vended credentials read {}", reader.kinds.join(", "))),
        Ok(false) => check.skipped("its manifests can be downloaded, but are too large to be examined"),
        Err(failure) => {
            let remedy = match failure.status() {
                Some(403) => "the proxy must forward signed S3 reads unchanged, and name a path prefix in X-Forwarded-Prefix, as \
                    `lakeport admin lb-config haproxy|nginx ALIAS --public` does. It must be in the servers' --trusted-proxies",
                Some(404) if failure.is_from_server() => "the table lists a file that was deleted: restore it",
                _ => failure.remedy(),
            };
            let kind = reader.kinds.last().unwrap_or(&"a file");
            let message = format!("Iceberg clients can't read {kind}: {failure}");
            failure.classify(match (failure.status(), failure.is_from_server()) {
                (Some(503), true) => check.warning(Advice::PartialResult, message, "the server may still be rewriting its files: check again later"),
                _ => check.failed(message, remedy),
            })
        }
    });
    read.is_ok()
}

impl<'a> Reader<'a> {
    fn new(session: &'a Session<'a>, config: &Value) -> Option<Self> {
        // The signer panics on a value that can't be sent in a header.
        let text = |name: &str| {
            config[name]
                .as_str()
                .filter(|text| text.bytes().all(|byte| byte.is_ascii_graphic()))
                .map(str::to_owned)
        };
        let credential = AwsCredential {
            key_id: text("s3.access-key-id")?,
            secret_key: text("s3.secret-access-key")?,
            token: text("s3.session-token"),
        };
        Some(Self {
            session,
            endpoint: text("s3.endpoint")?.parse().ok()?,
            credential,
            kinds: Vec::new(),
        })
    }

    /// Returns false if a manifest or their list exceeds [`BODY_MAX`].
    async fn read_all(&mut self, list: &str) -> Result<bool, Failure> {
        let list = self.read("the manifest list", list, BODY_MAX).await?;
        if list.len() == BODY_MAX {
            return Ok(false);
        }
        let manifests = read_manifest_list(&list[..], MANIFESTS_MAX).map_err(invalid)?;
        for (has_deletes, kinds) in
            [(false, ["a manifest", "a data file"]), (true, ["a delete manifest", "a delete file"])]
        {
            let is_wanted = |one: &&ManifestFile| one.has_deletes == has_deletes && !one.is_empty();
            let Some(manifest) = manifests.iter().find(is_wanted) else {
                continue;
            };
            let content = self.read(kinds[0], &manifest.path, BODY_MAX).await?;
            if content.len() == BODY_MAX {
                return Ok(false);
            }
            if let Some(file) = first_file(&content, manifest).map_err(invalid)? {
                self.read(kinds[1], &file, 4).await?;
            }
        }
        Ok(true)
    }

    /// The first `bytes` of a file.
    async fn read(
        &mut self,
        kind: &'static str,
        location: &str,
        bytes: usize,
    ) -> Result<Vec<u8>, Failure> {
        self.kinds.push(kind);
        let path = location.split_once("://").map_or(location, |(_, path)| path);
        let url = format!(
            "{}/{}",
            self.endpoint.as_str().trim_end_matches('/'),
            utf8_percent_encode(path, ESCAPED)
        );
        let mut signed =
            ::http::Request::get(&url).body(HttpRequestBody::empty()).map_err(invalid)?;
        AwsAuthorizer::new(&self.credential, "s3", "us-east-1")
            .try_authorize(&mut signed, None)
            .map_err(invalid)?;
        let mut headers = signed.into_parts().0.headers;
        headers.remove(reqwest::header::HOST);
        let request = self.session.client.get(url).headers(headers);
        body(send(request.header(RANGE, format!("bytes=0-{}", bytes - 1))).await?).await
    }
}

fn first_file(content: &[u8], manifest: &ManifestFile) -> Result<Option<String>, FileError> {
    let mut entries = ManifestReader::open(content, manifest)?;
    while let Some(entry) = entries.next_entry()? {
        if entry.is_live() {
            return Ok(Some(entry.file.path.to_owned()));
        }
    }
    Ok(None)
}

fn invalid(error: impl std::fmt::Display) -> Failure {
    Failure::Transport(error.to_string())
}
