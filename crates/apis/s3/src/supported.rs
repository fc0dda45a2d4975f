//! The operations that are implemented, with the query parameters and headers that each accepts.
//!
//! `s3s` routes a request with a subresource it doesn't know to the plain operation, so that
//! `PUT key?annotation` would overwrite the object. Every request is therefore checked against the
//! allow-list of the operation it was routed to.

use http::{HeaderMap, Method};
use lakeport_iam::Action;
use s3s::{S3Error, S3Result, s3_error};

pub(crate) struct Operation {
    name: &'static str,
    /// `None` for DeleteObjects, which authorises each key.
    action: Option<Action>,
    /// The action when the request names a version.
    version_action: Option<Action>,
    /// Its query parameters, separated by spaces.
    parameters: &'static str,
}

const fn plain(name: &'static str, action: Action, parameters: &'static str) -> Operation {
    versioned(name, action, action, parameters)
}

const fn versioned(
    name: &'static str,
    action: Action,
    of_version: Action,
    parameters: &'static str,
) -> Operation {
    Operation { name, action: Some(action), version_action: Some(of_version), parameters }
}

#[rustfmt::skip]
const OPERATIONS: &[Operation] = {
    use Action as A;
    &[
        plain("ListBuckets", A::ListAllMyBuckets, "bucket-region continuation-token max-buckets prefix"),
        plain("CreateBucket", A::CreateBucket, ""),
        plain("DeleteBucket", A::DeleteBucket, ""),
        plain("HeadBucket", A::ListBucket, ""),
        plain("GetBucketLocation", A::GetBucketLocation, "location"),
        plain("GetBucketPolicy", A::GetBucketPolicy, "policy"),
        plain("PutBucketPolicy", A::PutBucketPolicy, "policy"),
        plain("DeleteBucketPolicy", A::DeleteBucketPolicy, "policy"),
        plain("GetBucketPolicyStatus", A::GetBucketPolicyStatus, "policyStatus"),
        plain("GetPublicAccessBlock", A::GetBucketPublicAccessBlock, "publicAccessBlock"),
        plain("PutPublicAccessBlock", A::PutBucketPublicAccessBlock, "publicAccessBlock"),
        plain("DeletePublicAccessBlock", A::PutBucketPublicAccessBlock, "publicAccessBlock"),
        plain("GetBucketNotificationConfiguration", A::GetBucketNotification, "notification"),
        plain("PutBucketNotificationConfiguration", A::PutBucketNotification, "notification"),
        plain("GetBucketCors", A::GetBucketCors, "cors"),
        plain("PutBucketCors", A::PutBucketCors, "cors"),
        plain("DeleteBucketCors", A::PutBucketCors, "cors"),
        plain("GetBucketEncryption", A::GetEncryptionConfiguration, "encryption"),
        plain("PutBucketEncryption", A::PutEncryptionConfiguration, "encryption"),
        plain("DeleteBucketEncryption", A::PutEncryptionConfiguration, "encryption"),
        plain("GetObjectLockConfiguration", A::GetBucketObjectLockConfiguration, "object-lock"),
        plain("PutObjectLockConfiguration", A::PutBucketObjectLockConfiguration, "object-lock"),
        plain("GetObjectRetention", A::GetObjectRetention, "retention versionId"),
        plain("PutObjectRetention", A::PutObjectRetention, "retention versionId"),
        plain("GetObjectLegalHold", A::GetObjectLegalHold, "legal-hold versionId"),
        plain("PutObjectLegalHold", A::PutObjectLegalHold, "legal-hold versionId"),
        plain("GetBucketVersioning", A::GetBucketVersioning, "versioning"),
        plain("PutBucketVersioning", A::PutBucketVersioning, "versioning"),
        plain("GetBucketOwnershipControls", A::GetBucketOwnershipControls, "ownershipControls"),
        plain("PutBucketOwnershipControls", A::PutBucketOwnershipControls, "ownershipControls"),
        plain("DeleteBucketOwnershipControls", A::PutBucketOwnershipControls, "ownershipControls"),
        plain("GetBucketAccelerateConfiguration", A::GetAccelerateConfiguration, "accelerate"),
        plain("PutBucketAccelerateConfiguration", A::PutAccelerateConfiguration, "accelerate"),
        plain("GetBucketRequestPayment", A::GetBucketRequestPayment, "requestPayment"),
        plain("PutBucketRequestPayment", A::PutBucketRequestPayment, "requestPayment"),
        plain("GetBucketLogging", A::GetBucketLogging, "logging"),
        plain("GetBucketWebsite", A::GetBucketWebsite, "website"),
        plain("GetBucketReplication", A::GetReplicationConfiguration, "replication"),
        plain("GetBucketAcl", A::GetBucketAcl, "acl"),
        plain("PutBucketAcl", A::PutBucketAcl, "acl"),
        plain("GetBucketTagging", A::GetBucketTagging, "tagging"),
        plain("PutBucketTagging", A::PutBucketTagging, "tagging"),
        plain("DeleteBucketTagging", A::PutBucketTagging, "tagging"),
        plain("GetBucketLifecycleConfiguration", A::GetLifecycleConfiguration, "lifecycle"),
        plain("PutBucketLifecycleConfiguration", A::PutLifecycleConfiguration, "lifecycle"),
        plain("DeleteBucketLifecycle", A::PutLifecycleConfiguration, "lifecycle"),
        plain("ListObjects", A::ListBucket, "delimiter encoding-type list-type marker max-keys metadata prefix"),
        plain("ListObjectsV2", A::ListBucket,
            "continuation-token delimiter encoding-type fetch-owner list-type max-keys metadata prefix start-after"),
        plain("ListObjectVersions", A::ListBucketVersions,
            "versions delimiter encoding-type key-marker max-keys metadata prefix version-id-marker"),
        plain("ListMultipartUploads", A::ListBucketMultipartUploads,
            "uploads delimiter encoding-type key-marker max-uploads prefix upload-id-marker"),
        versioned("GetObject", A::GetObject, A::GetObjectVersion, "partNumber versionId"),
        versioned("HeadObject", A::GetObject, A::GetObjectVersion, "partNumber versionId"),
        versioned("GetObjectAttributes", A::GetObjectAttributes, A::GetObjectVersionAttributes, "attributes versionId"),
        plain("PutObject", A::PutObject, ""),
        plain("CopyObject", A::PutObject, ""),
        versioned("DeleteObject", A::DeleteObject, A::DeleteObjectVersion, "versionId"),
        Operation { name: "DeleteObjects", action: None, version_action: None, parameters: "delete" },
        plain("GetObjectAcl", A::GetObjectAcl, "acl versionId"),
        plain("PutObjectAcl", A::PutObjectAcl, "acl versionId"),
        versioned("GetObjectTagging", A::GetObjectTagging, A::GetObjectVersionTagging, "tagging versionId"),
        versioned("PutObjectTagging", A::PutObjectTagging, A::PutObjectVersionTagging, "tagging versionId"),
        versioned("DeleteObjectTagging", A::DeleteObjectTagging, A::DeleteObjectVersionTagging, "tagging versionId"),
        plain("CreateMultipartUpload", A::PutObject, "uploads"),
        plain("UploadPart", A::PutObject, "partNumber uploadId"),
        plain("UploadPartCopy", A::PutObject, "partNumber uploadId"),
        plain("CompleteMultipartUpload", A::PutObject, "uploadId"),
        plain("AbortMultipartUpload", A::AbortMultipartUpload, "uploadId"),
        plain("ListParts", A::ListMultipartUploadParts, "max-parts part-number-marker uploadId"),
    ]
};

/// Parameters of S3 and MinIO that select another operation, whatever their value.
const SUBRESOURCES: &str = "abac accelerate acl analytics annotation annotationName attributes cors delete \
    encryption events intelligent-tiering inventory lambdaArn legal-hold lifecycle location logging \
    max-directory-buckets metadataAnnotationTable metadataConfiguration metadataInventoryTable \
    metadataJournalTable metadataTable metrics notification object-lock ownershipControls policy \
    policyStatus publicAccessBlock renameObject replication replication-metrics requestPayment restore \
    retention select session tagging torrent uploadId uploads versioning versions website";

/// Parameters that say where a listing starts. Ignoring one would repeat entries.
const MARKERS: &str = "continuation-token key-marker marker part-number-marker start-after \
    upload-id-marker version-id-marker";

/// Headers that ask for a feature that is missing, by prefix. Ignoring them would leave a client
/// believing in an encryption, a lock or a grant that isn't there.
const UNSUPPORTED_IN_WRITES: [(&str, &str); 8] = [
    ("x-amz-server-side-encryption", ONLY_IN_UPLOADS),
    ("x-amz-copy-source-server-side-encryption", ONLY_IN_UPLOADS),
    ("x-amz-object-lock-", ONLY_IN_UPLOADS),
    ("x-amz-grant-", "the only supported ACL is 'private'; grant access with policies"),
    ("x-amz-write-offset-bytes", "appending is not supported; upload the whole object"),
    (
        "content-range",
        "partial writes are not supported; upload the whole object, or use a multipart upload",
    ),
    ("x-amz-rename-source", "renaming is not supported; copy the object and delete the source"),
    (
        "x-minio-source-",
        "MinIO replication is not supported; copy the objects with lakeport migrate minio or mc mirror",
    ),
];
const ONLY_IN_UPLOADS: &str = "encryption and Object Lock headers apply to uploads and copies";

/// Subresources that Signature Version 2 does not sign, so that the holder of a URL could add them.
const UNSIGNED_IN_V2: &str =
    "encryption legal-hold ownershipControls policyStatus publicAccessBlock retention";

fn contains(list: &str, name: &str) -> bool {
    list.split_ascii_whitespace().any(|listed| listed == name)
}

impl Operation {
    pub(crate) fn named(name: &str) -> Option<&'static Self> {
        OPERATIONS.iter().find(|operation| operation.name == name)
    }

    /// The action to authorise on the resource of the path.
    pub(crate) fn action(&self, names_version: bool) -> Option<Action> {
        if names_version { self.version_action } else { self.action }
    }

    /// Refuses query parameters that ask for something this operation does not do.
    pub(crate) fn check_query(&self, method: &Method, query: &[(String, String)]) -> S3Result<()> {
        for (name, value) in query {
            if !self.accepts(method, name, value) {
                let name: String = name.chars().take(64).collect();
                return Err(s3_error!(
                    NotImplemented,
                    "The query parameter {name:?} is not supported with {}, and the request was not executed. \
                     Remove it if you mean a plain {}.",
                    self.name,
                    self.name
                ));
            }
            if name == "x-id" && value.contains("Copy") && !self.name.contains("Copy") {
                return Err(s3_error!(InvalidRequest, "A copy requires x-amz-copy-source."));
            }
        }
        Ok(())
    }

    fn accepts(&self, method: &Method, name: &str, value: &str) -> bool {
        if self.name == "ListObjects" && name == "list-type" {
            return matches!(value, "" | "1");
        }
        // S3 reserves `x-` for the caller's own use, as the SDKs' `x-id`. `response-` only affects GET.
        let is_custom = name.starts_with("x-") && !name.starts_with("x-minio-");
        if contains(self.parameters, name) || is_custom || name.starts_with("response-") {
            return true;
        }
        if !method.is_safe() || contains(SUBRESOURCES, name) || name.starts_with("x-minio-") {
            return false;
        }
        // A read ignores other parameters, such as cache busters, unless they look like a subresource
        // (a word without a value), a misspelt parameter or the marker of another listing.
        if value.is_empty() {
            let is_word = name.len() > 2 && name.starts_with(|c: char| c.is_ascii_alphabetic());
            return !is_word || OPERATIONS.iter().any(|other| contains(other.parameters, name));
        }
        let mut own = self.parameters.split_ascii_whitespace();
        let is_misspelt = own.any(|own| own.eq_ignore_ascii_case(name));
        !(is_misspelt || (self.name.starts_with("List") && contains(MARKERS, name)))
    }

    /// Refuses headers that ask for something this operation does not do.
    pub(crate) fn check_headers(&self, method: &Method, headers: &HeaderMap) -> S3Result<()> {
        for (name, value) in headers {
            if let Some(why) = self.refusal(method, name.as_str(), value.as_bytes()) {
                return Err(s3_error!(
                    NotImplemented,
                    "The header {name} is not supported with {}: {why}.",
                    self.name
                ));
            }
        }
        Ok(())
    }

    fn refusal(&self, method: &Method, name: &str, value: &[u8]) -> Option<&'static str> {
        const UPLOADS: &str = "PutObject CopyObject CreateMultipartUpload UploadPart UploadPartCopy CompleteMultipartUpload";
        const REVISED: &str = "PutBucketVersioning PutBucketEncryption DeleteBucketEncryption PutBucketLifecycleConfiguration DeleteBucketLifecycle";
        let is_write = !method.is_safe();
        let is_true = value.eq_ignore_ascii_case(b"true");
        match name {
            "x-minio-extract" if is_true => {
                Some("archives are not extracted on the server; download the archive")
            }
            "x-minio-force-delete" if is_true && self.name == "DeleteObject" => Some(
                "list the versions and delete them, as mc rm --recursive --versions --force does",
            ),
            "x-amz-bucket-namespace" if value != b"global" => {
                Some("the only namespace is 'global'")
            }
            _ if name.starts_with("x-amz-object-lock-event-hold") => {
                Some("event holds are not supported; use a legal hold or a retention period")
            }
            "x-amz-copy-source-range" if self.name != "UploadPartCopy" => {
                Some("copy a range with UploadPartCopy")
            }
            _ if name.starts_with(lakeport_s3_format::import::PREFIX) => {
                let imports =
                    "PutObject CreateMultipartUpload CompleteMultipartUpload DeleteObject";
                (!contains(imports, self.name))
                    .then_some("it applies to uploads and delete markers")
            }
            "if-match" if self.name == "DeleteObject" => None,
            "if-match" | "if-none-match" if contains(UPLOADS, self.name) => None,
            "if-match" | "if-none-match" if contains(REVISED, self.name) => None,
            "if-match" | "if-none-match" | "if-unmodified-since"
                if is_write && !value.is_empty() =>
            {
                Some(
                    "uploads and copies support If-Match and If-None-Match, and DeleteObject supports If-Match",
                )
            }
            _ if matches!(*method, Method::PUT | Method::POST) => {
                let mut unsupported = UNSUPPORTED_IN_WRITES.iter();
                unsupported
                    .find(|(prefix, _)| name.starts_with(prefix))
                    .map(|(_, why)| *why)
                    .filter(|why| *why != ONLY_IN_UPLOADS || !contains(UPLOADS, self.name))
            }
            _ => None,
        }
    }

    /// Signature Version 2 does not sign `metadata`, `attributes` and newer subresources. Refuses the
    /// presigned URLs that would do more than their signer meant after the holder added or removed one.
    pub(crate) fn check_v2_url(
        &self,
        query: &[(String, String)],
        headers: &HeaderMap,
    ) -> S3Result<()> {
        let adds_metadata =
            contains(self.parameters, "metadata") && crate::ops::wants_metadata(query);
        let drops_attributes =
            headers.contains_key("x-amz-object-attributes") && self.name != "GetObjectAttributes";
        let adds_subresource = query.iter().any(|(name, _)| contains(UNSIGNED_IN_V2, name));
        if adds_metadata || drops_attributes || adds_subresource {
            Err(s3_error!(
                AccessDenied,
                "Signature Version 2 does not cover this request. Presign it with Signature Version 4."
            ))
        } else {
            Ok(())
        }
    }
}

pub(crate) fn not_implemented(operation: &str) -> S3Error {
    s3_error!(NotImplemented, "{operation} is not implemented, and the request was not executed.")
}
