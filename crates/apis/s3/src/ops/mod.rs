//! The operations: one file each, or one for a few of a kind.
//!
//! [`s3s::S3`] is implemented here alone, for the operations in [`crate::supported`]; `access` refuses
//! all others. PostObject is refused here too, because the trait's default would put the object.

mod acl;
mod attributes;
mod bucket_policy;
mod buckets;
mod complete_upload;
mod copy_object;
mod cors;
mod create_bucket;
mod delete_object;
mod delete_objects;
mod disabled;
mod encryption;
mod generated;
mod get_object;
mod import;
mod lifecycle;
mod list_object_versions;
mod list_objects;
mod listing;
mod multipart;
mod notification;
mod object_lock;
mod overwriting;
mod ownership;
mod put_object;
mod tagging;
mod upload_part_copy;

pub(crate) use lifecycle::RuleCache;
pub use lifecycle::rules as lifecycle_rules;
pub(crate) use listing::wants_metadata;
pub(crate) use multipart::find_upload;
pub(crate) use object_lock::{requested_hold, requested_retention};

use crate::answers::{with_own_document, without_controls};
use crate::api::Operations;
use s3s::dto::*;
use s3s::{S3, S3Request, S3Response, S3Result};
use std::sync::{LazyLock, OnceLock};

/// One line for each operation: the trait's method, the function that does it, and the fields of its XML that hold users' text.
macro_rules! operations {
    ($($method:ident: $input:ty => $output:ty = $run:path $(, text: $($field:ident)+)?;)*) => {
        #[async_trait::async_trait]
        impl S3 for Operations {
            $(
                async fn $method(&self, req: S3Request<$input>) -> S3Result<S3Response<$output>> {
                    static METRICS: OperationMetrics = OperationMetrics::new(stringify!($method));
                    // Boxed here, because a future of kilobytes is copied each time that it is passed on.
                    let response = METRICS.measure(Box::pin($run(self, req))).await;
                    $(let response = response.and_then(|response| {
                        with_own_document(response, |output| { $(output.$field = Default::default();)+ })
                    });)?
                    response.map_err(without_controls)
                }
            )*
        }
    };
}

operations! {
    list_buckets: ListBucketsInput => ListBucketsOutput = buckets::list;
    create_bucket: CreateBucketInput => CreateBucketOutput = create_bucket::run;
    delete_bucket: DeleteBucketInput => DeleteBucketOutput = buckets::delete;
    head_bucket: HeadBucketInput => HeadBucketOutput = buckets::head;
    get_bucket_location: GetBucketLocationInput => GetBucketLocationOutput = buckets::location;
    get_bucket_policy: GetBucketPolicyInput => GetBucketPolicyOutput = bucket_policy::get;
    put_bucket_policy: PutBucketPolicyInput => PutBucketPolicyOutput = bucket_policy::put;
    delete_bucket_policy: DeleteBucketPolicyInput => DeleteBucketPolicyOutput = bucket_policy::delete;
    get_bucket_policy_status: GetBucketPolicyStatusInput => GetBucketPolicyStatusOutput = bucket_policy::status;
    get_public_access_block: GetPublicAccessBlockInput => GetPublicAccessBlockOutput = bucket_policy::get_block;
    put_public_access_block: PutPublicAccessBlockInput => PutPublicAccessBlockOutput = bucket_policy::put_block;
    delete_public_access_block: DeletePublicAccessBlockInput => DeletePublicAccessBlockOutput = bucket_policy::delete_block;
    get_bucket_notification_configuration: GetBucketNotificationConfigurationInput => GetBucketNotificationConfigurationOutput = notification::get;
    put_bucket_notification_configuration: PutBucketNotificationConfigurationInput => PutBucketNotificationConfigurationOutput = notification::put;
    get_bucket_cors: GetBucketCorsInput => GetBucketCorsOutput = cors::get, text: cors_rules;
    put_bucket_cors: PutBucketCorsInput => PutBucketCorsOutput = cors::put;
    delete_bucket_cors: DeleteBucketCorsInput => DeleteBucketCorsOutput = cors::delete;
    get_bucket_encryption: GetBucketEncryptionInput => GetBucketEncryptionOutput = encryption::get;
    put_bucket_encryption: PutBucketEncryptionInput => PutBucketEncryptionOutput = encryption::put;
    delete_bucket_encryption: DeleteBucketEncryptionInput => DeleteBucketEncryptionOutput = encryption::delete;
    get_object_lock_configuration: GetObjectLockConfigurationInput => GetObjectLockConfigurationOutput = object_lock::get_configuration;
    put_object_lock_configuration: PutObjectLockConfigurationInput => PutObjectLockConfigurationOutput = object_lock::put_configuration;
    get_object_retention: GetObjectRetentionInput => GetObjectRetentionOutput = object_lock::get_retention;
    put_object_retention: PutObjectRetentionInput => PutObjectRetentionOutput = object_lock::put_retention;
    get_object_legal_hold: GetObjectLegalHoldInput => GetObjectLegalHoldOutput = object_lock::get_hold;
    put_object_legal_hold: PutObjectLegalHoldInput => PutObjectLegalHoldOutput = object_lock::put_hold;
    get_bucket_versioning: GetBucketVersioningInput => GetBucketVersioningOutput = buckets::get_versioning;
    put_bucket_versioning: PutBucketVersioningInput => PutBucketVersioningOutput = buckets::put_versioning;
    get_bucket_tagging: GetBucketTaggingInput => GetBucketTaggingOutput = tagging::get_bucket, text: tag_set;
    put_bucket_tagging: PutBucketTaggingInput => PutBucketTaggingOutput = tagging::put_bucket;
    delete_bucket_tagging: DeleteBucketTaggingInput => DeleteBucketTaggingOutput = tagging::delete_bucket;
    get_bucket_lifecycle_configuration: GetBucketLifecycleConfigurationInput => GetBucketLifecycleConfigurationOutput = lifecycle::get, text: rules;
    put_bucket_lifecycle_configuration: PutBucketLifecycleConfigurationInput => PutBucketLifecycleConfigurationOutput = lifecycle::put;
    delete_bucket_lifecycle: DeleteBucketLifecycleInput => DeleteBucketLifecycleOutput = lifecycle::delete;
    get_bucket_ownership_controls: GetBucketOwnershipControlsInput => GetBucketOwnershipControlsOutput = ownership::get;
    put_bucket_ownership_controls: PutBucketOwnershipControlsInput => PutBucketOwnershipControlsOutput = ownership::put;
    delete_bucket_ownership_controls: DeleteBucketOwnershipControlsInput => DeleteBucketOwnershipControlsOutput = ownership::delete;
    get_bucket_accelerate_configuration: GetBucketAccelerateConfigurationInput => GetBucketAccelerateConfigurationOutput = disabled::get_acceleration;
    put_bucket_accelerate_configuration: PutBucketAccelerateConfigurationInput => PutBucketAccelerateConfigurationOutput = disabled::put_acceleration;
    get_bucket_request_payment: GetBucketRequestPaymentInput => GetBucketRequestPaymentOutput = disabled::get_payer;
    put_bucket_request_payment: PutBucketRequestPaymentInput => PutBucketRequestPaymentOutput = disabled::put_payer;
    get_bucket_logging: GetBucketLoggingInput => GetBucketLoggingOutput = disabled::get_logging;
    get_bucket_website: GetBucketWebsiteInput => GetBucketWebsiteOutput = disabled::get_website;
    get_bucket_replication: GetBucketReplicationInput => GetBucketReplicationOutput = disabled::get_replication;
    get_bucket_acl: GetBucketAclInput => GetBucketAclOutput = acl::get_bucket;
    put_bucket_acl: PutBucketAclInput => PutBucketAclOutput = acl::put_bucket;
    get_object_acl: GetObjectAclInput => GetObjectAclOutput = acl::get_object;
    put_object_acl: PutObjectAclInput => PutObjectAclOutput = acl::put_object;
    put_object: PutObjectInput => PutObjectOutput = put_object::run;
    post_object: PostObjectInput => PostObjectOutput = put_object::by_form;
    get_object: GetObjectInput => GetObjectOutput = get_object::get;
    head_object: HeadObjectInput => HeadObjectOutput = get_object::head;
    get_object_attributes: GetObjectAttributesInput => GetObjectAttributesOutput = attributes::run;
    copy_object: CopyObjectInput => CopyObjectOutput = copy_object::run;
    delete_object: DeleteObjectInput => DeleteObjectOutput = delete_object::run;
    delete_objects: DeleteObjectsInput => DeleteObjectsOutput = delete_objects::run, text: deleted errors;
    get_object_tagging: GetObjectTaggingInput => GetObjectTaggingOutput = tagging::get_object, text: tag_set;
    put_object_tagging: PutObjectTaggingInput => PutObjectTaggingOutput = tagging::put_object;
    delete_object_tagging: DeleteObjectTaggingInput => DeleteObjectTaggingOutput = tagging::delete_object;
    list_objects: ListObjectsInput => ListObjectsOutput = list_objects::v1;
    list_objects_v2: ListObjectsV2Input => ListObjectsV2Output = list_objects::v2;
    list_object_versions: ListObjectVersionsInput => ListObjectVersionsOutput = list_object_versions::run;
    create_multipart_upload: CreateMultipartUploadInput => CreateMultipartUploadOutput = multipart::create, text: key;
    upload_part: UploadPartInput => UploadPartOutput = multipart::upload_part;
    upload_part_copy: UploadPartCopyInput => UploadPartCopyOutput = upload_part_copy::run;
    complete_multipart_upload: CompleteMultipartUploadInput => CompleteMultipartUploadOutput = complete_upload::run, text: key location;
    abort_multipart_upload: AbortMultipartUploadInput => AbortMultipartUploadOutput = multipart::abort;
    list_parts: ListPartsInput => ListPartsOutput = multipart::list_parts, text: key;
    list_multipart_uploads: ListMultipartUploadsInput => ListMultipartUploadsOutput = multipart::list_uploads, text: common_prefixes delimiter key_marker next_key_marker prefix upload_id_marker uploads;
}

static IN_FLIGHT: LazyLock<metrics::Gauge> =
    LazyLock::new(|| metrics::gauge!("lakeport_s3_in_flight"));

/// Counts an operation as in flight until it ends or its client disconnects.
struct InFlight;

impl InFlight {
    fn start() -> Self {
        IN_FLIGHT.increment(1.0);
        Self
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        IN_FLIGHT.decrement(1.0);
    }
}

/// Keeps the series of a successful request, so that it needs no look-up in the registry.
struct OperationMetrics {
    operation: &'static str,
    succeeded: OnceLock<metrics::Counter>,
    duration: OnceLock<metrics::Histogram>,
}

impl OperationMetrics {
    const fn new(operation: &'static str) -> Self {
        Self { operation, succeeded: OnceLock::new(), duration: OnceLock::new() }
    }

    /// Counts an operation and times it to the moment its answer begins.
    async fn measure<T>(&self, run: impl Future<Output = S3Result<T>>) -> S3Result<T> {
        let started = std::time::Instant::now();
        let _in_flight = InFlight::start();
        let result = run.await;
        self.record(result.as_ref().err(), started.elapsed());
        result
    }

    fn record(&self, error: Option<&s3s::S3Error>, elapsed: std::time::Duration) {
        let operation = self.operation;
        let requests = |code: String| metrics::counter!("lakeport_s3_requests_total", "operation" => operation, "code" => code);
        match error {
            None => self.succeeded.get_or_init(|| requests("200".to_owned())).increment(1),
            Some(error) => {
                let status = error.status_code().or_else(|| error.code().status_code());
                requests(status.map_or(500, |status| status.as_u16()).to_string()).increment(1);
            }
        }
        let duration = || metrics::histogram!("lakeport_s3_request_duration_seconds", "operation" => operation);
        self.duration.get_or_init(duration).record(elapsed);
    }
}
