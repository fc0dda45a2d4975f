//! Reading and evaluating the policies of a principal, which only the decision may do.

use crate::authn::openid::WebIdentity;
use crate::authn::principal::Principal;
use crate::authz::resource::{RECIPIENT_ARN, Resource, SHARE_ARN};
use lakeport_iam::{
    Action, Decision, EXISTING_OBJECT_TAG, EvalContext, Policy, evaluate, evaluate_possible,
    evaluate_prefix, evaluate_some,
};
use std::sync::Arc;

/// The policies attached to an identity. They are opaque outside the decision, so no other code can evaluate them
/// and miss the rules of a bucket or a table.
#[derive(Clone, Debug)]
pub struct Policies(pub(super) Arc<[Arc<Policy>]>);

impl Policies {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<Arc<Policy>> for Policies {
    fn from_iter<I: IntoIterator<Item = Arc<Policy>>>(policies: I) -> Self {
        Self(policies.into_iter().collect())
    }
}

impl Principal {
    /// Every policy that limits them: their own, and those of their access key and session.
    pub(super) fn policies(&self) -> Vec<&Policy> {
        match self {
            Self::User { policies, .. } | Self::WebIdentity(WebIdentity { policies, .. }) => {
                policies.0.iter().map(AsRef::as_ref).collect()
            }
            Self::ServiceAccount(account) => {
                let mut policies = account.owner.policies();
                policies.extend(account.policy.as_deref());
                policies
            }
            Self::Session(session) => {
                let mut policies = session.holder.policies();
                policies.extend(session.policy.as_deref());
                policies
            }
            Self::Root | Self::Recipient(_) | Self::TableReader(_) | Self::Anonymous => Vec::new(),
        }
    }
}

impl Resource {
    /// What policies say to an action on it.
    pub(super) fn evaluate<'p>(
        &self,
        policies: impl IntoIterator<Item = &'p Policy>,
        action: Action,
        context: &EvalContext,
    ) -> Decision {
        match self {
            Self::Folder { bucket, prefix } => {
                let prefix = format!("arn:aws:s3:::{bucket}/{prefix}");
                // Its objects may have any tags.
                let mut context = context.clone();
                context.set_unknown(EXISTING_OBJECT_TAG);
                evaluate_prefix(policies, action.as_str(), &prefix, &context)
            }
            Self::SomeShare => evaluate_some(policies, action.as_str(), SHARE_ARN, context),
            Self::SomeRecipient => evaluate_some(policies, action.as_str(), RECIPIENT_ARN, context),
            Self::SomeBelow(arn) => evaluate_possible(policies, action.as_str(), arn, context),
            Self::Tables(_) | Self::Views(_) => {
                let mut context = context.clone();
                let is_view = matches!(self, Self::Views(_));
                context.set_unknown(if is_view {
                    "s3tables:viewName"
                } else {
                    "s3tables:tableName"
                });
                let arn = self.arn();
                evaluate_prefix(policies, action.as_str(), arn.trim_end_matches('*'), &context)
            }
            _ => evaluate(policies, action.as_str(), &self.arn(), context),
        }
    }
}
