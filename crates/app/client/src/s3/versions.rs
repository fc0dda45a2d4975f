//! Lists the versions of a bucket, key by key.

use super::{Element, Request, S3};
use crate::ClientError;
use percent_encoding::percent_decode_str;
use reqwest::Method;
use std::collections::{BTreeMap, VecDeque};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The versions of one key are in memory together. MinIO keeps them in one file, and is unusable far below this.
const KEY_VERSIONS_MAX: usize = 1_000_000;

/// A version or delete marker, as a listing shows it.
#[derive(Clone, Debug, Default)]
pub struct Version {
    pub id: String,
    pub is_marker: bool,
    pub modified_ms: u64,
    /// Without quotes.
    pub etag: String,
    pub size: u64,
    pub owner: String,
    /// Only with [`Versions::with_metadata`].
    pub kms_key: String,
    /// Likewise.
    pub has_customer_key: bool,
    /// Likewise: its headers but `Expires`, by their names in lower case.
    pub headers: BTreeMap<String, String>,
    /// Likewise.
    pub tags: BTreeMap<String, String>,
    /// Whether MinIO listed it with all these. Its older releases leave out some or all.
    pub is_described: bool,
    /// Whether its copy is made without the tags that S3 reserves.
    pub drops_reserved_tags: bool,
}

/// A listing in progress. It holds one page.
pub struct Versions<'a> {
    s3: &'a S3,
    first: Request,
    /// The markers of the next page; `None` after the last one.
    next: Option<(String, String)>,
    page: VecDeque<(String, Version)>,
}

impl<'a> Versions<'a> {
    pub fn new(s3: &'a S3, bucket: &str) -> Self {
        let first = Request::new(Method::GET, bucket).query("versions", "");
        Self {
            s3,
            first: first.query("encoding-type", "url"),
            next: Some(Default::default()),
            page: VecDeque::new(),
        }
    }

    /// Uses MinIO's extension that adds the headers of each version.
    pub fn with_metadata(mut self) -> Self {
        self.first = self.first.query("metadata", "true");
        self
    }

    /// The same of a Lakeport store, which then also lists locks and encryption.
    pub fn with_all_metadata(mut self) -> Self {
        self.first = self.first.query("metadata", "all");
        self
    }

    /// The next key, without consuming it.
    pub async fn peek(&mut self) -> Result<Option<&str>, ClientError> {
        while self.page.is_empty()
            && let Some(markers) = self.next.take()
        {
            let mut request = self.first.clone();
            for (name, value) in [("key-marker", &markers.0), ("version-id-marker", &markers.1)] {
                if !value.is_empty() {
                    request = request.query(name, value);
                }
            }
            let page = self.s3.fetch_xml(&request).await?;
            let read = self.read(&page).filter(|()| self.next != Some(markers));
            read.ok_or_else(|| self.invalid("a page is malformed"))?;
        }
        Ok(self.page.front().map(|(key, _)| key.as_str()))
    }

    /// The versions of `key`, oldest first, if it is the next one.
    pub async fn take(&mut self, key: &str) -> Result<Vec<Version>, ClientError> {
        let mut versions = Vec::new();
        while self.peek().await? == Some(key) {
            if versions.len() == KEY_VERSIONS_MAX {
                return Err(
                    self.invalid(&format!("'{key}' has more than {KEY_VERSIONS_MAX} versions"))
                );
            }
            versions.extend(self.page.pop_front().map(|(_, version)| version));
        }
        // A key that comes late would pass for deleted.
        if self.peek().await?.is_some_and(|next| next < key) {
            return Err(self.invalid(&format!("the key after '{key}' is out of order")));
        }
        versions.reverse();
        Ok(versions)
    }

    fn read(&mut self, page: &Element) -> Option<()> {
        for entry in &page.children {
            if matches!(entry.name.as_str(), "Version" | "DeleteMarker") {
                self.page.push_back((decode_key(entry.text_at("Key"))?, version(entry)?));
            }
        }
        if page.text_at("IsTruncated").parse().ok()? {
            let key = decode_key(page.text_at("NextKeyMarker"))?;
            self.next = Some((key, page.text_at("NextVersionIdMarker").to_owned()));
        }
        Some(())
    }

    fn invalid(&self, why: &str) -> ClientError {
        let url = &self.s3.store().alias().url;
        ClientError::job_failed(format!("listing {url}{}", self.first.path), why)
    }
}

/// A key in a listing with `encoding-type=url`. Some stores write a space as `+`, and that sign as `%2B`.
pub fn decode_key(key: &str) -> Option<String> {
    let key = key.replace('+', " ");
    Some(percent_decode_str(&key).decode_utf8().ok()?.into_owned())
}

fn version(entry: &Element) -> Option<Version> {
    let mut version = Version {
        id: entry.find("VersionId")?.text.clone(),
        is_marker: entry.name == "DeleteMarker",
        modified_ms: parse_time_ms(entry.text_at("LastModified"))?,
        owner: entry.text_at("Owner/ID").to_owned(),
        ..Version::default()
    };
    if !version.is_marker {
        let encryption =
            |name| entry.text_at(&format!("UserMetadata/x-amz-server-side-encryption-{name}"));
        version.etag = entry.text_at("ETag").trim_matches('"').to_owned();
        version.size = entry.text_at("Size").parse().ok()?;
        version.kms_key = encryption("aws-kms-key-id").to_owned();
        version.has_customer_key = !encryption("customer-algorithm").is_empty();
        let headers = entry.find("UserMetadata").into_iter().flat_map(|all| &all.children);
        version.headers = headers.map(|one| (one.name.to_lowercase(), one.text.clone())).collect();
        version.headers.remove("expires");
        version
            .headers
            .insert("x-amz-storage-class".to_owned(), entry.text_at("StorageClass").to_owned());
        version.tags = url::form_urlencoded::parse(entry.text_at("UserTags").as_bytes())
            .into_owned()
            .collect();
        version.is_described = entry.find("Internal").is_some();
    }
    Some(version)
}

/// A time in RFC 3339. One before 1970 is 0.
pub fn parse_time_ms(text: &str) -> Option<u64> {
    let nanos = OffsetDateTime::parse(text, &Rfc3339).ok()?.unix_timestamp_nanos();
    Some(u64::try_from(nanos / 1_000_000).unwrap_or(0))
}
