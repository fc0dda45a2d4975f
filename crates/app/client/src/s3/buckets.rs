//! Creates, lists and deletes buckets, and lists one level of a bucket.

use super::S3;
use super::transport::Request;
use crate::ClientError;
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use reqwest::Method;
use reqwest::header::HeaderMap;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// A bucket, a folder or an object.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all(deserialize = "PascalCase", serialize = "camelCase"))]
pub struct Entry {
    /// That of a bucket or folder ends with a slash.
    #[serde(alias = "Name", alias = "Prefix")]
    pub key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    #[serde(alias = "CreationDate", skip_serializing_if = "Option::is_none")]
    pub last_modified: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct BucketList {
    #[serde(default)]
    buckets: Buckets,
    continuation_token: Option<String>,
}

#[derive(Default, Deserialize)]
struct Buckets {
    #[serde(default, rename = "Bucket")]
    all: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entries {
    #[serde(default)]
    contents: Vec<Entry>,
    #[serde(default)]
    common_prefixes: Vec<Entry>,
    next_continuation_token: Option<String>,
}

/// Entries, and the token of the next page.
pub type Page = (Vec<Entry>, Option<String>);

/// A request without a body, with the parameters that have a value.
pub(super) fn request(method: Method, path: String, query: &[(&str, Option<&str>)]) -> Request {
    let query =
        query.iter().filter_map(|(name, value)| Some(((*name).to_owned(), (*value)?.to_owned())));
    Request { method, path, query: query.collect(), headers: HeaderMap::new(), body: Bytes::new() }
}

impl S3 {
    pub async fn create_bucket(&self, bucket: &str) -> Result<(), ClientError> {
        self.change_bucket(Method::PUT, bucket).await
    }

    pub async fn delete_bucket(&self, bucket: &str) -> Result<(), ClientError> {
        self.change_bucket(Method::DELETE, bucket).await
    }

    async fn change_bucket(&self, method: Method, bucket: &str) -> Result<(), ClientError> {
        let request = request(method, format!("/{bucket}"), &[]);
        self.transport.send(&request).await.map(drop)
    }

    async fn document<T: DeserializeOwned>(&self, request: &Request) -> Result<T, ClientError> {
        let body = self.fetch(request).await?;
        quick_xml::de::from_reader(&body[..]).map_err(|_| self.store().foreign(200, &body))
    }

    pub async fn buckets(&self, token: Option<&str>) -> Result<Page, ClientError> {
        let list: BucketList = self
            .document(&request(Method::GET, "/".to_owned(), &[("continuation-token", token)]))
            .await?;
        let mut entries = list.buckets.all;
        entries.iter_mut().for_each(|bucket| bucket.key.push('/'));
        Ok((entries, list.continuation_token.filter(|token| !token.is_empty())))
    }

    /// The objects whose keys begin with `prefix`. Unless `is_recursive`, subfolders stand for their objects.
    pub async fn entries(
        &self,
        bucket: &str,
        prefix: &str,
        is_recursive: bool,
        token: Option<&str>,
    ) -> Result<Page, ClientError> {
        let query = [
            ("list-type", Some("2")),
            ("encoding-type", Some("url")),
            ("prefix", Some(prefix)),
            ("delimiter", (!is_recursive).then_some("/")),
            ("continuation-token", token),
        ];
        let level: Entries =
            self.document(&request(Method::GET, format!("/{bucket}/"), &query)).await?;
        let mut entries: Vec<Entry> =
            level.contents.into_iter().chain(level.common_prefixes).collect();
        for entry in &mut entries {
            entry.key =
                percent_decode_str(&entry.key.replace('+', " ")).decode_utf8_lossy().into_owned();
        }
        entries.sort_by(|a, b| a.key.cmp(&b.key));
        Ok((entries, level.next_continuation_token.filter(|token| !token.is_empty())))
    }
}
