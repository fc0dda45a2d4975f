//! What a version has besides its bytes: headers, user metadata, encryption, tags and its lock.

use super::Object;
use lakeport_client::ClientError;
use lakeport_client::s3::{Element, Request, S3, Version, parse_time_ms};
use lakeport_client::store::encode;
use lakeport_s3_format::{encoded_words, headers::is_stored};
use reqwest::Method;
use reqwest::header::{HeaderMap, HeaderValue};
use std::collections::BTreeMap;

const ENCRYPTION: &str = "x-amz-server-side-encryption";
const KMS_KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";
const STORAGE_CLASS: &str = "x-amz-storage-class";
const MODE: &str = "x-amz-object-lock-mode";
const UNTIL: &str = "x-amz-object-lock-retain-until-date";
const LEGAL_HOLD: &str = "x-amz-object-lock-legal-hold";
pub(super) const BYPASS: &str = "x-amz-bypass-governance-retention";

#[derive(Default)]
pub(super) struct Attributes {
    headers: BTreeMap<String, String>,
    /// The algorithm, and the name of the KMS key.
    encryption: Option<(String, Option<String>)>,
    tags: BTreeMap<String, String>,
    /// The mode and the end of one that is in force. One that has ended can't be set.
    retention: Option<(String, String)>,
    has_legal_hold: bool,
}

impl Attributes {
    pub(super) async fn read(s3: &S3, object: Object<'_>) -> Result<Self, ClientError> {
        let response = s3.send(&object.read(Method::HEAD)?).await?;
        Self::of(s3, object, response.headers()).await
    }

    /// From the headers of a response to GET or HEAD.
    pub(super) async fn of(
        s3: &S3,
        object: Object<'_>,
        headers: &HeaderMap,
    ) -> Result<Self, ClientError> {
        let headers: BTreeMap<_, _> =
            headers.iter().map(|(name, value)| (name.to_string(), text(value))).collect();
        let mut attributes = Self::of_headers(s3, &headers);
        if headers.get("x-amz-tagging-count").is_some_and(|count| count != "0") {
            let tagging = s3.fetch_xml(&object.request(Method::GET).query("tagging", "")).await?;
            for tag in tagging.children.iter().flat_map(|set| &set.children) {
                attributes
                    .tags
                    .insert(tag.text_at("Key").to_owned(), tag.text_at("Value").to_owned());
            }
        }
        attributes.tags.retain(|key, _| !(object.version.drops_reserved_tags && is_reserved(key)));
        Ok(attributes)
    }

    /// From a listing with metadata.
    pub(super) fn listed(s3: &S3, version: &Version) -> Self {
        Self { tags: version.tags.clone(), ..Self::of_headers(s3, &version.headers) }
    }

    fn of_headers(s3: &S3, headers: &BTreeMap<String, String>) -> Self {
        let get = |name: &str| headers.get(name).filter(|value| !value.is_empty()).cloned();
        let mut kept = headers.clone();
        kept.retain(|name, value| match name.as_str() {
            // Other classes are MinIO's remote tiers.
            STORAGE_CLASS => value == "REDUCED_REDUNDANCY",
            _ => is_stored(name) && (!value.is_empty() || name.starts_with("x-amz-meta-")),
        });
        let key = get(KMS_KEY).map(|id| lakeport_kms::key_name(&id).unwrap_or(&id).to_owned());
        let until = get(UNTIL)
            .filter(|until| parse_time_ms(until).is_none_or(|ms| ms > s3.store().now().0));
        Self {
            headers: kept,
            encryption: get(ENCRYPTION).map(|algorithm| (algorithm, key)),
            tags: BTreeMap::new(),
            retention: get(MODE).map(|mode| mode.to_uppercase()).zip(until),
            has_legal_hold: get(LEGAL_HOLD).is_some_and(|hold| hold.eq_ignore_ascii_case("ON")),
        }
    }

    pub(super) fn is_locked(&self) -> bool {
        self.retention.is_some() || self.has_legal_hold
    }

    /// Adds them to a request that creates an object.
    pub(super) fn add_to(&self, mut request: Request) -> Result<Request, ClientError> {
        for (name, value) in &self.headers {
            request = request.header(name, value)?;
        }
        if let Some((algorithm, key)) = &self.encryption {
            request = request.header(ENCRYPTION, algorithm)?;
            if let Some(key) = key {
                request = request.header(KMS_KEY, key)?;
            }
        }
        if !self.tags.is_empty() {
            let pairs =
                self.tags.iter().map(|(key, value)| format!("{}={}", encode(key), encode(value)));
            request = request.header("x-amz-tagging", &Vec::from_iter(pairs).join("&"))?;
        }
        if let Some((mode, until)) = &self.retention {
            request = request.header(MODE, mode)?.header(UNTIL, until)?;
        }
        if self.has_legal_hold { request.header(LEGAL_HOLD, "ON") } else { Ok(request) }
    }

    /// What differs in a copy, of that which only a new upload can change. A default of the target may encrypt the copy
    /// of a plain object.
    pub(super) fn fixed_difference(&self, copy: &Self) -> Option<String> {
        if self.encryption.is_some() && self.encryption != copy.encryption {
            return Some("encryption".to_owned());
        }
        let decoded =
            |value: &String| encoded_words::decode(value).unwrap_or_else(|| value.clone());
        let mut names = self.headers.keys().chain(copy.headers.keys());
        let differs =
            |name: &&String| match [self, copy].map(|side| side.headers.get(*name).map(decoded)) {
                [None, _] if *name == "content-type" => false,
                [wanted, found] => wanted != found,
            };
        names.find(differs).cloned()
    }

    /// The subresources that differ in a copy, with the documents that make them equal.
    pub(super) fn updates(&self, copy: &Self) -> Vec<(&'static str, Element)> {
        let mut updates = Vec::new();
        if self.tags != copy.tags {
            let tag = |(key, value)| {
                Element::parent("Tag", [Element::leaf("Key", key), Element::leaf("Value", value)])
            };
            updates.push((
                "tagging",
                Element::parent("Tagging", [Element::parent("TagSet", self.tags.iter().map(tag))]),
            ));
        }
        let exact = |(mode, until): &(String, String)| (mode.clone(), parse_time_ms(until));
        if self.retention.as_ref().map(exact) != copy.retention.as_ref().map(exact) {
            let fields = self.retention.iter();
            let fields = fields.flat_map(|(mode, until)| {
                [Element::leaf("Mode", mode), Element::leaf("RetainUntilDate", until)]
            });
            updates.push(("retention", Element::parent("Retention", fields)));
        }
        if self.has_legal_hold != copy.has_legal_hold {
            updates.push(legal_hold(self.has_legal_hold));
        }
        updates
    }
}

/// Whether S3 refuses a tag with this key, which MinIO accepts.
pub(super) fn is_reserved(tag: &str) -> bool {
    tag.starts_with("aws:")
}

pub(super) fn legal_hold(is_on: bool) -> (&'static str, Element) {
    let status = Element::leaf("Status", if is_on { "ON" } else { "OFF" });
    ("legal-hold", Element::parent("LegalHold", [status]))
}

pub(super) async fn update(
    s3: &S3,
    object: Object<'_>,
    name: &str,
    document: Element,
) -> Result<(), ClientError> {
    let request = object.request(Method::PUT).query(name, "").header(BYPASS, "true")?;
    s3.send(&request.document(document.to_xml())?).await.map(drop)
}

/// UTF-8, or else Latin-1, as the server reads it.
fn text(value: &HeaderValue) -> String {
    let bytes = value.as_bytes();
    String::from_utf8(bytes.to_vec())
        .unwrap_or_else(|_| bytes.iter().copied().map(char::from).collect())
}
