//! Requests that show a permission and change nothing.
//!
//! Both stores authorise a request before they look at its version, upload or body. So a write names an invalid one, and
//! is refused either way: with 403 if it is not allowed. Writes to objects also go only to keys with a random part.

use crate::migrate::Migration;
use crate::migrate::minio::ADMIN_PATH;
use crate::migrate::plan::Bucket;
use lakeport_client::ClientError;
use lakeport_client::s3::Request;
use lakeport_env::{Randomness, SystemRandom};
use reqwest::Method;
use std::collections::BTreeSet;

pub(super) const GET_TAGS: &str = "GetObjectTagging";
pub(super) const LIST_BUCKETS: &str = "ListBuckets";
pub(super) const LIST_VERSIONS: &str = "ListObjectVersions";

/// Neither a version ID nor an upload ID.
const INVALID: &str = "lakeport-probe";
/// Neither XML nor JSON.
const MALFORMED: &str = "<";
/// A well-formed ID that no version has.
const NO_VERSION: &str = "00000000-0000-4000-8000-000000000001";

const BUCKET_READS: [(&str, &str); 7] = [
    ("GetBucketLocation", "location"),
    ("ListMultipartUploads", "uploads"),
    ("GetBucketPolicy", "policy"),
    ("GetBucketVersioning", "versioning"),
    ("GetBucketLifecycleConfiguration", "lifecycle"),
    ("GetBucketTagging", "tagging"),
    ("GetBucketEncryption", "encryption"),
];
const BUCKET_WRITES: [(&str, &str); 3] = [
    ("PutBucketPolicy", "policy"),
    ("PutBucketVersioning", "versioning"),
    ("PutBucketLifecycleConfiguration", "lifecycle"),
];

pub(super) struct Probe {
    pub(super) operation: &'static str,
    pub(super) location: String,
    pub(super) request: Request,
}

pub(super) struct Probes {
    /// Takes the place of `*` in a pattern.
    random: String,
    /// Whether MinIO can authorise a delete without executing it.
    checks_deletes: bool,
}

fn probe(operation: &'static str, location: &str, request: Request) -> Probe {
    Probe { operation, location: location.to_owned(), request }
}

/// Each store refuses a write with one of these headers after it has authorised it: MinIO a delete with the first, and
/// Lakeport any with the second.
fn write(method: Method, path: &str) -> Result<Request, ClientError> {
    Request::new(method, path)
        .header("x-minio-source-replication-check", "true")?
        .header("if-unmodified-since", "Thu, 01 Jan 2004 00:00:00 GMT")
}

pub(super) fn of_server() -> Vec<Probe> {
    let admin = |route: &str| Request::new(Method::GET, &format!("{ADMIN_PATH}/{route}"));
    vec![
        probe(LIST_BUCKETS, "", Request::new(Method::GET, "")),
        probe("admin:ListGroups", "", admin("groups")),
        probe("admin:GetUser", "", admin("user-info").query("accessKey", INVALID)),
    ]
}

impl Probes {
    pub(super) async fn new(run: &Migration, any: Option<&Bucket>) -> Result<Self, ClientError> {
        let random = format!("probe-{:016x}", SystemRandom.next_u64());
        let mut checks_deletes = false;
        if let Some(bucket) = any {
            let delete = write(Method::DELETE, &format!("{}/{random}", bucket.listing.bucket))?;
            let result = run.source.s3.send(&delete.query("versionId", INVALID)).await;
            checks_deletes =
                result.is_err_and(|error| error.code() == "ReplicationPermissionCheck");
            if !checks_deletes {
                run.report.note(
                    "rights",
                    "with this MinIO, deletes are compared only for requests that name a version",
                );
            }
        }
        Ok(Self { random, checks_deletes })
    }

    /// Requests on a bucket, and on a key for each of the patterns.
    pub(super) fn of_bucket(
        &self,
        bucket: &Bucket,
        mut patterns: BTreeSet<String>,
    ) -> Result<Vec<Probe>, ClientError> {
        let name = bucket.listing.bucket.as_str();
        let get = || Request::new(Method::GET, name);
        let mut probes = vec![probe("HeadBucket", name, Request::new(Method::HEAD, name))];
        probes.extend(
            BUCKET_READS.map(|(operation, part)| probe(operation, name, get().query(part, ""))),
        );
        for (operation, part) in BUCKET_WRITES {
            let put = write(Method::PUT, name)?.query(part, "").document(MALFORMED.to_owned())?;
            probes.push(probe(operation, name, put));
        }
        if let Some((key, version)) = &bucket.inventory.sample {
            let path = format!("{name}/{key}");
            probes.extend(reads(&path, version));
            probes.push(probe(
                GET_TAGS,
                &path,
                Request::new(Method::GET, &path).query("tagging", ""),
            ));
        }
        patterns.insert("*".to_owned());
        for pattern in patterns {
            let key = pattern.replace('?', "x").replace('*', &self.random);
            // MinIO refuses such names before it authorises.
            let mut segments = key.strip_suffix('/').unwrap_or(&key).split('/');
            if segments.any(|segment| matches!(segment.trim(), "" | "." | ".."))
                || key.len() > lakeport_types::MAX_KEY_BYTES
            {
                continue;
            }
            let prefix = pattern.split(['*', '?']).next().unwrap_or_default();
            let list =
                || get().query("prefix", prefix).query("delimiter", "/").query("max-keys", "1");
            let folder = format!("{name}/{prefix}");
            let path = format!("{name}/{key}");
            probes.push(probe("ListObjects", &folder, list().query("list-type", "2")));
            probes.push(probe(LIST_VERSIONS, &folder, list().query("versions", "")));
            probes.extend(reads(&path, NO_VERSION));
            if pattern.contains('*') {
                probes.extend(self.writes(&path)?);
            }
        }
        Ok(probes)
    }

    fn writes(&self, path: &str) -> Result<Vec<Probe>, ClientError> {
        let put = write(Method::PUT, path)?;
        let delete = write(Method::DELETE, path)?;
        let part = put.clone().query("partNumber", "1").query("uploadId", INVALID);
        let of_version = |part| put.clone().query(part, "").query("versionId", INVALID);
        let mut requests = vec![
            ("PutObject", part.document(INVALID.to_owned())?),
            ("AbortMultipartUpload", delete.clone().query("uploadId", INVALID)),
            (
                "PutObjectTagging",
                of_version("tagging")
                    .document("<Tagging><TagSet></TagSet></Tagging>".to_owned())?,
            ),
            ("PutObjectLegalHold", of_version("legal-hold").document(MALFORMED.to_owned())?),
            ("DeleteObjectVersion", delete.clone().query("versionId", INVALID)),
        ];
        requests.extend(self.checks_deletes.then_some(("DeleteObject", delete)));
        Ok(requests
            .into_iter()
            .map(|(operation, request)| probe(operation, path, request))
            .collect())
    }
}

fn reads(path: &str, version: &str) -> [Probe; 2] {
    let head = Request::new(Method::HEAD, path);
    [
        probe("GetObject", path, head.clone()),
        probe("GetObjectVersion", path, head.query("versionId", version)),
    ]
}
