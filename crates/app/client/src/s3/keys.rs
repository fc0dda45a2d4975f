//! Lists and deletes objects by their exact keys.
//!
//! Vacuum deletes what a listing names, so `object_store` cannot do this. It lists `a.parquet/` as `a.parquet`, which is
//! another object, and fails a whole page for one key with an empty segment or a control character.

use super::S3;
use super::buckets::request;
use super::failure::S3Error;
use super::transport::Request;
use super::versions::{decode_key, parse_time_ms};
use crate::ClientError;
use lakeport_checksum::s3::Md5;
use lakeport_table_read::{ListFrom, ListPage, ObjectFacts};
use lakeport_types::TimestampMs;
use reqwest::Method;
use reqwest::header::{HeaderMap, HeaderValue};
use serde::Deserialize;

/// The response to `ListObjectsV2`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listing {
    is_truncated: bool,
    next_continuation_token: Option<String>,
    #[serde(default)]
    contents: Vec<Listed>,
    #[serde(default)]
    common_prefixes: Vec<CommonPrefix>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CommonPrefix {
    /// Percent-encoded.
    prefix: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    /// Percent-encoded.
    key: String,
    size: u64,
    last_modified: String,
    e_tag: String,
}

/// The response to `DeleteObjects`, by its root element. Its status is 200 even if no key was deleted.
#[derive(Deserialize)]
enum Deletion {
    DeleteResult {
        #[serde(default, rename = "Error")]
        errors: Vec<S3Error>,
    },
    Error(S3Error),
}

/// One page of a listing.
pub struct Level {
    pub objects: Vec<ObjectFacts>,
    /// The prefixes that stand for the keys in subfolders. Each ends with a slash.
    pub folders: Vec<String>,
    /// `None` for the last page.
    pub next_token: Option<String>,
}

impl S3 {
    /// Requests a page, and returns it with its text.
    async fn listing(
        &self,
        from: &ListFrom<'_>,
        token: Option<&str>,
    ) -> Result<(Listing, Vec<u8>), ClientError> {
        let max_keys = from.max.to_string();
        let query = [
            ("list-type", Some("2")),
            ("encoding-type", Some("url")),
            ("max-keys", Some(max_keys.as_str())),
            ("prefix", Some(from.prefix)),
            ("delimiter", (!from.is_recursive).then_some("/")),
            ("start-after", Some(from.after).filter(|after| !after.is_empty() && token.is_none())),
            ("continuation-token", token),
        ];
        let body = self.fetch(&request(Method::GET, format!("/{}/", from.bucket), &query)).await?;
        let listing = quick_xml::de::from_reader(&body[..]);
        Ok((listing.map_err(|_| self.store().foreign(200, &body))?, body))
    }

    /// Lists one page as the store cuts it, which may be empty although more follow.
    pub async fn page(
        &self,
        from: &ListFrom<'_>,
        token: Option<&str>,
    ) -> Result<Level, ClientError> {
        let (listing, body) = self.listing(from, token).await?;
        listing.level().ok_or_else(|| self.store().foreign(200, &body))
    }

    /// Lists one page, always including the keys in subfolders.
    pub async fn list(&self, from: &ListFrom<'_>) -> Result<ListPage, ClientError> {
        let from = ListFrom { is_recursive: true, ..from.clone() };
        let mut token: Option<String> = None;
        loop {
            let (listing, body) = self.listing(&from, token.as_deref()).await?;
            token = listing.token_after_empty_page();
            if token.is_none() {
                return listing.page().ok_or_else(|| self.store().foreign(200, &body));
            }
        }
    }

    /// All objects below a prefix and after a key.
    pub async fn list_all(
        &self,
        bucket: &str,
        prefix: &str,
        after: &str,
    ) -> Result<Vec<ObjectFacts>, ClientError> {
        let mut all = Vec::new();
        let mut next = Some(after.to_owned());
        while let Some(after) = &next {
            let page = self
                .list(&ListFrom { bucket, prefix, is_recursive: true, after, max: 1_000 })
                .await?;
            all.extend(page.objects);
            next = page.next_after;
        }
        Ok(all)
    }

    /// Deletes up to a thousand objects, and fails if one of them is still there.
    pub async fn delete_all(&self, bucket: &str, keys: &[String]) -> Result<(), ClientError> {
        let store = self.transport.store();
        let body = delete_request(keys);
        let mut digest = Md5::new();
        digest.update(body.as_bytes());
        let mut headers = HeaderMap::new();
        if let Ok(digest) = HeaderValue::try_from(digest.finish().to_base64()) {
            headers.insert("content-md5", digest);
        }
        let request = Request {
            method: Method::POST,
            path: format!("/{bucket}/"),
            query: vec![("delete".to_owned(), String::new())],
            headers,
            body: body.into(),
        };
        let body = self.fetch(&request).await?;
        let deletion = quick_xml::de::from_reader::<_, Deletion>(&body[..]);
        deletion.map_err(|_| store.foreign(200, &body))?.check()
    }
}

impl Listing {
    /// A store that skips many delete markers may end a page before it has found an object.
    fn token_after_empty_page(&self) -> Option<String> {
        let token = self.next_continuation_token.clone();
        token.filter(|token| self.is_truncated && self.contents.is_empty() && !token.is_empty())
    }

    /// `None` if any of them is invalid: an object that is left out would pass for deleted.
    fn objects(&self) -> Option<Vec<ObjectFacts>> {
        let objects = self.contents.iter().map(|object| {
            Some(ObjectFacts {
                key: decode_key(&object.key)?,
                size: object.size,
                modified: TimestampMs(parse_time_ms(&object.last_modified)?),
                identity: identity(&object.e_tag),
            })
        });
        objects.collect()
    }

    fn page(self) -> Option<ListPage> {
        let objects = self.objects()?;
        let next_after = if self.is_truncated { Some(objects.last()?.key.clone()) } else { None };
        Some(ListPage { objects, next_after, ..ListPage::default() })
    }

    fn level(self) -> Option<Level> {
        let objects = self.objects()?;
        let folders = self.common_prefixes.iter().map(|folder| decode_key(&folder.prefix));
        let folders = folders.collect::<Option<_>>()?;
        let token = self.next_continuation_token.filter(|token| !token.is_empty());
        let next_token = if self.is_truncated { Some(token?) } else { None };
        Some(Level { objects, folders, next_token })
    }
}

impl Deletion {
    fn check(self) -> Result<(), ClientError> {
        let errors = match self {
            Self::DeleteResult { errors } => errors,
            Self::Error(error) => vec![error],
        };
        let status =
            if errors.iter().any(|error| error.code == "AccessDenied") { 403 } else { 500 };
        errors.into_iter().next().map_or(Ok(()), |error| Err(error.with_status(status)))
    }
}

/// Stands for the content of the object with this `ETag`.
pub fn identity(tag: &str) -> u64 {
    let hash = blake3::hash(tag.as_bytes());
    let first = hash.as_bytes().first_chunk::<8>();
    first.map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

/// The body of `DeleteObjects`. An XML parser reads a plain carriage return as a line feed, which would name another object.
fn delete_request(keys: &[String]) -> String {
    let objects = keys.iter().map(|key| {
        let key = quick_xml::escape::escape(key.as_str());
        format!("<Object><Key>{key}</Key></Object>")
    });
    let objects: String = objects.collect();
    format!("<Delete><Quiet>true</Quiet>{objects}</Delete>")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listing(has_more: bool, rest: &str) -> Option<Listing> {
        let text = format!(
            "<?xml version=\"1.0\"?><ListBucketResult><IsTruncated>{has_more}</IsTruncated>{rest}</ListBucketResult>"
        );
        quick_xml::de::from_str(&text).ok()
    }

    fn object(key: &str) -> String {
        format!(
            "<Contents><Key>{key}</Key><LastModified>2026-02-13T10:22:05.250Z</LastModified>\
             <ETag>&quot;abc&quot;</ETag><Size>7</Size></Contents>"
        )
    }

    #[test]
    fn pages_of_a_listing() {
        let page = |has_more, rest: &str| listing(has_more, rest)?.page();
        let all = ["t/p%3Da+b//1/", "t/%C3%A4%26%2B%0D"].map(object).concat();
        let read = page(true, &all).unwrap();
        let keys: Vec<&str> = read.objects.iter().map(|o| o.key.as_str()).collect();
        assert_eq!(keys, ["t/p=a b//1/", "t/ä&+\r"]);
        assert_eq!(read.next_after.as_deref(), Some("t/ä&+\r"));
        assert_eq!(read.objects[0].size, 7);
        assert_eq!(read.objects[0].modified, TimestampMs(1_770_978_125_250));
        // The same tag is the same object, also in the header of another response.
        assert_eq!(read.objects[0].identity, identity("\"abc\""));
        assert_eq!(page(false, &all).unwrap().next_after, None);
        assert!(page(false, "").unwrap().objects.is_empty());
        assert!(quick_xml::de::from_str::<Listing>("<html/>").is_err());
        assert!(page(true, "").is_none());
        assert!(page(false, "<Contents><Key>a</Key></Contents>").is_none());
    }

    /// In a versioned bucket a million delete markers may come before the next object.
    #[test]
    fn a_page_without_objects_is_not_the_end() {
        let next = |has_more, rest: &str| {
            let rest = format!("<NextContinuationToken>1.dA</NextContinuationToken>{rest}");
            listing(has_more, &rest).unwrap().token_after_empty_page()
        };
        assert_eq!(next(true, "").as_deref(), Some("1.dA"));
        assert_eq!(next(true, &object("a")), None);
        assert_eq!(next(false, ""), None);
    }

    #[test]
    fn names_of_what_is_deleted() {
        let keys = ["a&amp;".to_owned(), "<b>\r".to_owned()];
        assert_eq!(
            delete_request(&keys),
            "<Delete><Quiet>true</Quiet><Object><Key>a&amp;amp;</Key></Object>\
             <Object><Key>&lt;b&gt;&#13;</Key></Object></Delete>"
        );
    }

    #[test]
    fn a_key_that_was_not_deleted_is_an_error() {
        let exit_code = |text: &str| {
            let deletion: Deletion = quick_xml::de::from_str(text).ok()?;
            Some(deletion.check().map_or_else(|e| e.exit_code(), |()| 0))
        };
        let denied = "<Error><Key>a</Key><Code>AccessDenied</Code></Error>";
        assert_eq!(exit_code("<DeleteResult xmlns=\"x\"></DeleteResult>"), Some(0));
        assert_eq!(exit_code(&format!("<DeleteResult>{denied}</DeleteResult>")), Some(4));
        assert_eq!(exit_code("<Error><Code>InternalError</Code></Error>"), Some(1));
        assert_eq!(exit_code("<html></html>"), None);
    }
}
