//! The checks of a new bucket policy, for the S3 API and the admin API.

use lakeport_iam::{ACCOUNT, BucketPolicy};
use lakeport_metadata::control::{ControlView, ReadError};
use lakeport_settings::BLOCK_PUBLIC_ACCESS;

#[derive(Debug, thiserror::Error)]
pub enum PolicyRefusal {
    #[error("{0}")]
    Malformed(String),
    #[error("The policy is public, and {0}.")]
    Public(&'static str),
    #[error(transparent)]
    Unreadable(#[from] ReadError),
}

/// Refuses a policy that is malformed, public where that is blocked, or names a principal that no request can have.
/// The principals of the stored policy pass, so that it can still be edited after one of its users is deleted.
pub fn check_bucket_policy(
    view: &ControlView,
    bucket: &str,
    text: &str,
) -> Result<(), PolicyRefusal> {
    let malformed = |error: lakeport_iam::Error| PolicyRefusal::Malformed(error.to_string());
    let policy = BucketPolicy::parse(text, bucket).map_err(malformed)?;
    let access = view.bucket_access(bucket)?.unwrap_or_default();
    let stored = BucketPolicy::parse(&access.policy, bucket).ok();
    // Scripts put their policies at each start, so one that was accepted once is accepted again.
    if stored.as_ref() != Some(&policy) {
        BucketPolicy::parse_new(text, bucket).map_err(malformed)?;
    }
    for (principal, user) in policy.new_principals(stored.as_ref()) {
        let reason = match user {
            None => format!("belongs to another account; write arn:aws:iam::{ACCOUNT}:user/NAME"),
            Some(user) if view.user(&user)?.is_some() => continue,
            Some(name) if view.group(&name)?.is_some() => {
                "is a group; name its users, or attach a policy to the group".to_owned()
            }
            Some(_) => "is not a user; correct the name, or create the user first".to_owned(),
        };
        return Err(PolicyRefusal::Malformed(format!(
            "Invalid principal in policy: {principal:?} {reason}."
        )));
    }
    if policy.is_public() && BLOCK_PUBLIC_ACCESS.try_get(view)? {
        return Err(PolicyRefusal::Public("the setting s3.block_public_access is on"));
    }
    if policy.is_public()
        && access.public_access_block.is_some_and(|block| block.block_public_policy)
    {
        return Err(PolicyRefusal::Public(
            "the bucket's public access block has BlockPublicPolicy",
        ));
    }
    Ok(())
}
