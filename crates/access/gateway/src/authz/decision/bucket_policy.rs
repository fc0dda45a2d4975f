//! The part of an authorisation that depends on the bucket: its policy, its public access block, and the tags of an object.
//!
//! The statements of a bucket's policy join the policies of the requester. So an Allow in either allows, a Deny in either
//! wins, and the protection of table files and the limits of a session apply as they do otherwise.

use super::Policies;
use crate::authn::openid::WebIdentity;
use crate::authn::principal::{Principal, ServiceAccount, Session};
use crate::authz::authorize::Denied;
use crate::authz::resource::{Context, Resource};
use crate::gateway::Gateway;
use lakeport_iam::{Action, BucketPolicy};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, ReadError};
use lakeport_proto::index::{Lookup, answer, query};
use lakeport_settings::BLOCK_PUBLIC_ACCESS;
use quick_cache::sync::Cache;
use std::sync::Arc;

const CACHED_BUCKETS: usize = 4_096;

pub(super) struct BucketAccess {
    pub(super) policy: BucketPolicy,
    /// Whether the policy is public, and a public access block keeps it from allowing anonymous requests.
    pub(super) is_blocked: bool,
}

/// Revisions of the buckets and of the settings.
type Revisions = (u64, u64);

/// By bucket name; `None` for a bucket without a policy.
pub(crate) struct BucketPolicies(Cache<String, (Revisions, Option<Arc<BucketAccess>>)>);

impl Default for BucketPolicies {
    fn default() -> Self {
        Self(Cache::new(CACHED_BUCKETS))
    }
}

impl BucketPolicies {
    pub(super) fn get(
        &self,
        view: &ControlView,
        bucket: &str,
    ) -> Result<Option<Arc<BucketAccess>>, ReadError> {
        let revisions = (view.buckets_revision(), view.settings_revision());
        if let Some((_, known)) = self.0.get(bucket).filter(|(at, _)| *at == revisions) {
            return Ok(known);
        }
        let access = BucketAccess::read(view, bucket)?;
        self.0.insert(bucket.to_owned(), (revisions, access.clone()));
        Ok(access)
    }
}

impl BucketAccess {
    /// Returns `None` for a bucket without a policy.
    pub(super) fn read(view: &ControlView, bucket: &str) -> Result<Option<Arc<Self>>, ReadError> {
        let Some(row) = view.bucket_access(bucket)?.filter(|row| !row.policy.is_empty()) else {
            return Ok(None);
        };
        // A policy that can't be parsed is never skipped: it may have a Deny.
        let corrupt = |_| ReadError::Corrupt { what: "bucket policy", key: bucket.into() };
        let policy = BucketPolicy::parse(&row.policy, bucket).map_err(corrupt)?;
        let restricts = row.public_access_block.is_some_and(|block| block.restrict_public_buckets);
        let is_blocked = policy.is_public() && (restricts || BLOCK_PUBLIC_ACCESS.try_get(view)?);
        Ok(Some(Arc::new(Self { policy, is_blocked })))
    }

    fn admits_anonymous(&self) -> bool {
        self.policy.allows_everybody() && !self.is_blocked
    }

    /// The principal with the statements that are about them. Anonymous requests are evaluated like those of a user who
    /// has only these; the root has no policies.
    pub(super) fn applied_to(&self, principal: &Principal) -> Principal {
        let joined = |own: &Policies, user: Option<&str>| {
            own.0.iter().chain(self.policy.about(user)).cloned().collect()
        };
        match principal {
            Principal::User { user, access_key, policies, ldap } => Principal::User {
                policies: joined(policies, Some(user)),
                user: user.clone(),
                access_key: access_key.clone(),
                ldap: ldap.clone(),
            },
            Principal::Anonymous if self.admits_anonymous() => Principal::User {
                policies: self.policy.about(None).cloned().collect(),
                user: principal.name(),
                access_key: String::new(),
                ldap: None,
            },
            Principal::WebIdentity(identity) => {
                let mut identity: WebIdentity = identity.clone();
                identity.policies = joined(&identity.policies, None);
                Principal::WebIdentity(identity)
            }
            Principal::Session(session) => Principal::Session(Session {
                holder: Arc::new(self.applied_to(&session.holder)),
                ..session.clone()
            }),
            Principal::ServiceAccount(account) => Principal::ServiceAccount(ServiceAccount {
                owner: Arc::new(self.applied_to(&account.owner)),
                ..account.clone()
            }),
            other => other.clone(),
        }
    }
}

/// The root can always read, replace and delete a bucket's policy, so nobody is locked out for good.
pub(super) fn binds_root(action: Action, context: &Context) -> bool {
    context.over_s3
        && !matches!(
            action,
            Action::GetBucketPolicy | Action::PutBucketPolicy | Action::DeleteBucketPolicy
        )
}

fn unreadable(error: &dyn std::error::Error) -> Denied {
    tracing::debug!(%error, "can't read a bucket's policy or an object's tags");
    Denied::unavailable("the bucket's policy is temporarily unavailable")
}

impl Gateway {
    /// Whether a bucket's policy may allow an anonymous request. If not, the body of one need not be read.
    pub async fn admits_anonymous(&self, bucket: &str) -> bool {
        for freshness in [Freshness::Confirmed, Freshness::Linearizable] {
            let access = self.bucket_access(bucket, freshness).await;
            if access.is_ok_and(|access| access.is_some_and(|access| access.admits_anonymous())) {
                return true;
            }
        }
        false
    }

    pub(super) async fn bucket_access(
        &self,
        bucket: &str,
        freshness: Freshness,
    ) -> Result<Option<Arc<BucketAccess>>, Denied> {
        let view = self.metadata.control(freshness).await.map_err(|error| unreadable(&error))?;
        self.bucket_policies.get(&view, bucket).map_err(|error| unreadable(&error))
    }

    /// The context with the tags of the object, if the resource is one that exists.
    pub(super) async fn with_object_tags(
        &self,
        resource: &Resource,
        context: &Context,
    ) -> Result<Context, Denied> {
        let mut context = context.clone();
        let Resource::Object { bucket, key } = resource else {
            return Ok(context);
        };
        let view = self
            .metadata
            .control(Freshness::Linearizable)
            .await
            .map_err(|error| unreadable(&error))?;
        let Some(bucket) = view.bucket(bucket).map_err(|error| unreadable(&error))? else {
            return Ok(context);
        };
        let lookup = query::Kind::Lookup(Lookup {
            bucket_id: bucket.id.0,
            key: key.clone(),
            version_id: context.version_id.clone().unwrap_or_default(),
        });
        let found =
            Box::pin(lakeport_object::query_by_key(&*self.metadata, &bucket, key, &lookup)).await;
        if let answer::Kind::Object(object) = found.map_err(|error| unreadable(&error))? {
            context.object_tags = object.tags.into_iter().map(|tag| (tag.key, tag.value)).collect();
        }
        Ok(context)
    }
}
