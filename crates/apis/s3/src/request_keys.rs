//! What policy conditions see of a request. It is read as the operation will read it, and what is malformed is left out,
//! because the operation refuses it.

use crate::convert::{lock, meta, sse};
use crate::headers::{COPY_SOURCE, joined};
use crate::ops::{requested_hold, requested_retention};
use crate::xml::Document;
use http::{HeaderMap, HeaderName};
use lakeport_gateway::RequestKeys;
use lakeport_gateway::sigv4::canonical::{encode, encode_path};
use lakeport_kms::{DEFAULT_KEY, key_name};
use lakeport_object::{EncryptionTarget, ObjectLock, Sse, UploadEntry};
use s3s::dto::{CopySource, Tagging};

const DAY_MS: u64 = 86_400_000;

const ALGORITHM: &str = "s3:x-amz-server-side-encryption";
const KMS_KEY: &str = "s3:x-amz-server-side-encryption-aws-kms-key-id";
const CUSTOMER: &str = "s3:x-amz-server-side-encryption-customer-algorithm";

/// Keys with the header that gives each its value.
static OF_HEADERS: [(&str, HeaderName); 5] = [
    ("aws:Referer", HeaderName::from_static("referer")),
    ("aws:UserAgent", HeaderName::from_static("user-agent")),
    ("s3:x-amz-acl", HeaderName::from_static("x-amz-acl")),
    ("s3:x-amz-metadata-directive", HeaderName::from_static("x-amz-metadata-directive")),
    ("s3:x-amz-storage-class", HeaderName::from_static("x-amz-storage-class")),
];
static OF_NEW_OBJECTS: [(&str, HeaderName); 3] = [
    (ALGORITHM, HeaderName::from_static(sse::ALGORITHM)),
    (KMS_KEY, HeaderName::from_static(sse::KMS_KEY)),
    (CUSTOMER, HeaderName::from_static(sse::CUSTOMER[0])),
];

/// The parts of an upload have the encryption and the tags that it was created with.
pub(crate) fn of(
    operation: &str,
    headers: &HeaderMap,
    document: Option<&Document>,
    upload: Option<&UploadEntry>,
    now_ms: u64,
) -> RequestKeys {
    let mut keys = RequestKeys::default();
    let read = |(key, header): &(&'static str, HeaderName)| Some((*key, joined(headers, header)?));
    keys.values.extend(OF_HEADERS.iter().filter_map(read));
    let source = joined(headers, &COPY_SOURCE);
    let spellings = source.iter().flat_map(|source| copy_source(source));
    keys.values.extend(spellings.map(|source| ("s3:x-amz-copy-source", source)));
    let mut wanted = None;
    match (operation, upload) {
        ("PutObject" | "CopyObject" | "CreateMultipartUpload", _) => {
            keys.values.extend(OF_NEW_OBJECTS.iter().filter_map(read));
            let sets_tags = operation != "CopyObject"
                || headers.get("x-amz-tagging-directive").is_some_and(|d| d == "REPLACE");
            let tagging = joined(headers, "x-amz-tagging").filter(|_| sets_tags);
            keys.tags =
                tagging.and_then(|text| meta::parse_tagging(&text).ok()).unwrap_or_default();
            wanted = lock::of_write(headers).ok().flatten();
        }
        ("PutObjectTagging", _) => {
            let tagging = document.and_then(|document| document.parse::<Tagging>().ok());
            keys.tags = tagging
                .and_then(|tagging| meta::tags_of(tagging.tag_set, meta::TAGS_MAX).ok())
                .unwrap_or_default();
        }
        ("PutObjectRetention", _) => wanted = requested_retention(document).ok(),
        ("PutObjectLegalHold", _) => wanted = requested_hold(document).ok(),
        (_, Some(upload)) => {
            keys.tags.clone_from(&upload.tags);
            wanted = upload.lock;
            match upload.encryption.as_ref().map(sse::names) {
                None => {}
                Some(None) => keys.values.push((CUSTOMER, "AES256".to_owned())),
                Some(Some((algorithm, key_id))) => {
                    keys.values.push((ALGORITHM, algorithm.to_owned()));
                    keys.values.extend(key_id.map(|id| (KMS_KEY, id.to_owned())));
                }
            }
        }
        _ => {}
    }
    keys.values.extend(wanted.into_iter().flat_map(|lock| of_lock(&lock, now_ms)));
    let key_id = keys.values.iter().find(|(key, _)| *key == KMS_KEY);
    if let Some(name) = key_id.and_then(|(_, id)| key_name(id).ok()) {
        let spellings = [name.to_owned(), format!("arn:aws:kms:{name}")];
        keys.values.extend(spellings.map(|id| (KMS_KEY, id)));
    }
    keys
}

/// The ways in which a policy may write the source of a copy, however the client wrote it.
fn copy_source(header: &str) -> Vec<String> {
    let Ok(CopySource::Bucket { bucket, key, version_id }) = CopySource::parse(header) else {
        return vec![header.to_owned()];
    };
    let version = version_id.map(|id| format!("?versionId={id}"));
    let mut spellings = Vec::new();
    for key in [key.to_string(), encode_path(&key), encode(&key)] {
        for version in std::iter::once("").chain(version.as_deref()) {
            spellings.extend(["", "/"].map(|slash| format!("{slash}{bucket}/{key}{version}")));
        }
    }
    spellings
}

/// An upload records its encryption, but not whether a header or a default chose it. These are the keys of the other
/// requests that would have created the same upload.
pub(crate) fn with_default_encryption(
    keys: &RequestKeys,
    upload: &Sse,
    defaults: &EncryptionTarget,
) -> Vec<RequestKeys> {
    let master_key = |sse: &Sse| match sse {
        Sse::Kms(id) => Some(key_name(id).unwrap_or(DEFAULT_KEY).to_owned()),
        Sse::S3 | Sse::Customer(_) => None,
    };
    let without = |omitted: &[&str]| {
        let mut keys = keys.clone();
        keys.values.retain(|(key, _)| !omitted.contains(key));
        keys
    };
    let required = defaults.required_key.clone().map(Sse::Kms);
    let default = required.as_ref().or(defaults.default.as_ref());
    let is_default = default.is_some_and(|default| master_key(default) == master_key(upload));
    let has_default_key = master_key(upload).is_some_and(|key| is_default || key == DEFAULT_KEY);
    let without_key = has_default_key.then(|| without(&[KMS_KEY]));
    let without_any = is_default.then(|| without(&[ALGORITHM, KMS_KEY]));
    without_key.into_iter().chain(without_any).collect()
}

fn of_lock(
    wanted: &ObjectLock,
    now_ms: u64,
) -> impl Iterator<Item = (&'static str, String)> + use<> {
    let mode = lock::mode_name(wanted.mode());
    let days =
        mode.map(|_| wanted.retain_until_ms.saturating_sub(now_ms).div_ceil(DAY_MS).to_string());
    let values = [
        ("s3:object-lock-mode", mode.map(str::to_owned)),
        // Date conditions compare seconds since the epoch.
        (
            "s3:object-lock-retain-until-date",
            mode.map(|_| (wanted.retain_until_ms / 1_000).to_string()),
        ),
        ("s3:object-lock-remaining-retention-days", days),
        ("s3:object-lock-legal-hold", lock::hold_name(wanted.legal_hold()).map(str::to_owned)),
    ];
    values.into_iter().filter_map(|(key, value)| Some((key, value?)))
}
