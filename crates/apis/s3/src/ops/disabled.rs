//! Features that are always off. They read as off, because infrastructure tools read every setting of a bucket. Turning
//! one on is refused.

use super::buckets::{handle, put_document, settings};
use crate::api::Operations;
use crate::xml::Document;
use s3s::dto::*;
use s3s::{S3Request, S3Response, S3Result, s3_error};

/// A bucket has this document once acceleration was set to `Suspended`. Until then S3 reports no status.
const ACCELERATION_SUSPENDED: &str = "acceleration-suspended";

pub(crate) async fn get_acceleration(
    api: &Operations,
    req: S3Request<GetBucketAccelerateConfigurationInput>,
) -> S3Result<S3Response<GetBucketAccelerateConfigurationOutput>> {
    let documents = settings(api, &req.input.bucket).await?.documents;
    let suspended = BucketAccelerateStatus::from_static(BucketAccelerateStatus::SUSPENDED);
    Ok(S3Response::new(GetBucketAccelerateConfigurationOutput {
        status: documents.contains_key(ACCELERATION_SUSPENDED).then_some(suspended),
        ..Default::default()
    }))
}

pub(crate) async fn put_acceleration(
    api: &Operations,
    req: S3Request<PutBucketAccelerateConfigurationInput>,
) -> S3Result<S3Response<PutBucketAccelerateConfigurationOutput>> {
    let status = req.input.accelerate_configuration.status;
    if status.is_none_or(|status| status.as_str() != BucketAccelerateStatus::SUSPENDED) {
        return Err(s3_error!(
            NotImplemented,
            "Transfer acceleration is not supported. The only status is Suspended."
        ));
    }
    put_document(api, &req.input.bucket, ACCELERATION_SUSPENDED, Some(Document::EMPTY)).await?;
    Ok(S3Response::new(PutBucketAccelerateConfigurationOutput {}))
}

pub(crate) async fn get_payer(
    api: &Operations,
    req: S3Request<GetBucketRequestPaymentInput>,
) -> S3Result<S3Response<GetBucketRequestPaymentOutput>> {
    handle(api, &req.input.bucket).await?;
    Ok(S3Response::new(GetBucketRequestPaymentOutput {
        payer: Some(Payer::from_static(Payer::BUCKET_OWNER)),
    }))
}

pub(crate) async fn put_payer(
    api: &Operations,
    req: S3Request<PutBucketRequestPaymentInput>,
) -> S3Result<S3Response<PutBucketRequestPaymentOutput>> {
    handle(api, &req.input.bucket).await?;
    match req.input.request_payment_configuration.payer.as_str() {
        Payer::BUCKET_OWNER => Ok(S3Response::new(PutBucketRequestPaymentOutput {})),
        _ => Err(s3_error!(
            NotImplemented,
            "Requester Pays is not supported. The only payer is BucketOwner."
        )),
    }
}

pub(crate) async fn get_logging(
    api: &Operations,
    req: S3Request<GetBucketLoggingInput>,
) -> S3Result<S3Response<GetBucketLoggingOutput>> {
    handle(api, &req.input.bucket).await?;
    Ok(S3Response::new(GetBucketLoggingOutput::default()))
}

pub(crate) async fn get_website(
    api: &Operations,
    req: S3Request<GetBucketWebsiteInput>,
) -> S3Result<S3Response<GetBucketWebsiteOutput>> {
    handle(api, &req.input.bucket).await?;
    Err(s3_error!(
        NoSuchWebsiteConfiguration,
        "The bucket has no website configuration: website hosting is not supported."
    ))
}

pub(crate) async fn get_replication(
    api: &Operations,
    req: S3Request<GetBucketReplicationInput>,
) -> S3Result<S3Response<GetBucketReplicationOutput>> {
    handle(api, &req.input.bucket).await?;
    Err(s3_error!(
        ReplicationConfigurationNotFoundError,
        "The bucket has no replication configuration: replication is not supported."
    ))
}
