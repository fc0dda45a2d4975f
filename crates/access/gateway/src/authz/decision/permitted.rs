//! Lists what a principal may do, so that a page can leave out the rest. Every request is still authorised by itself.

use crate::authn::principal::Principal;
use crate::authz::authorize::Denied;
use crate::authz::resource::{Context, Resource, S3_ARN};
use crate::gateway::Gateway;
use lakeport_iam::Action;
use lakeport_metadata::Freshness;

/// Buckets whose policies count for what is allowed somewhere. Every page of the console asks, so this bounds its cost.
const BUCKETS_MAX: usize = 1_000;

/// Together, these stand for whatever an action can be performed on.
fn anywhere(action: Action) -> Vec<Resource> {
    match action.as_str().split_once(':') {
        _ if action == Action::ListAllMyBuckets => vec![Resource::Server],
        Some(("s3", _)) => vec![Resource::SomeBelow(S3_ARN.to_owned())],
        Some(("s3tables", _)) => vec![Resource::SomeBelow("arn:aws:s3tables:::bucket/".to_owned())],
        Some((_, name)) if name.starts_with("DeltaSharing") => {
            if name.contains("Recipient") {
                vec![Resource::SomeRecipient]
            } else if name.contains("Token") {
                vec![Resource::SomeShare, Resource::SomeRecipient]
            } else {
                vec![Resource::SomeShare]
            }
        }
        _ => vec![Resource::Server],
    }
}

impl Gateway {
    /// The actions that are allowed on at least one of `resources`, or without any, on something.
    pub async fn permitted_actions(
        &self,
        principal: &Principal,
        resources: &[Resource],
        context: &Context,
    ) -> Result<Vec<Action>, Denied> {
        let with_buckets = if resources.is_empty() && !principal.acts_for_root() {
            Some(self.with_bucket_policies(principal).await?)
        } else {
            None
        };
        let mut permitted = Vec::new();
        for &action in Action::ALL {
            let over_s3 = action.as_str().starts_with("s3:");
            let context = Context { over_s3, ..context.clone() };
            let principal = with_buckets.as_ref().filter(|_| over_s3).unwrap_or(principal);
            let places = if resources.is_empty() { anywhere(action) } else { resources.to_vec() };
            for resource in &places {
                if self.allows(principal, action, resource, &context).await? {
                    permitted.push(action);
                    break;
                }
            }
        }
        Ok(permitted)
    }

    async fn with_bucket_policies(&self, principal: &Principal) -> Result<Principal, Denied> {
        let unavailable = || Denied::unavailable("bucket policies are temporarily unavailable");
        let view = self.metadata.control(Freshness::Confirmed).await.map_err(|_| unavailable())?;
        let mut principal = principal.clone();
        for bucket in view.buckets("", None, BUCKETS_MAX).map_err(|_| unavailable())? {
            // A policy that can't be read allows nothing.
            if let Ok(Some(access)) = self.bucket_policies.get(&view, &bucket.name) {
                principal = access.applied_to(&principal);
            }
        }
        Ok(principal)
    }
}
