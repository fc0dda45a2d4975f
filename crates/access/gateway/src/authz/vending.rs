//! Credentials for the files of one table, handed out with the table's metadata: so that engines need
//! none of their own.

use crate::authn::principal::Principal;
use crate::authn::sessions::{SESSION_TTL, SessionError, TemporaryCredentials, Use};
use crate::authz::authorize::is_allowed;
use crate::authz::decision::{Location, Request, StagedTable};
use crate::authz::resource::{Context, Resource};
use crate::gateway::Gateway;
use crate::http::request::Ingress;
use futures::future::BoxFuture;
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_types::{ErrorClass, HasClass};
use serde_json::json;

/// What readers do to files.
const READING: &[Action] = &[Action::GetObject];
/// What writers do besides.
const WRITING: &[Action] = &[
    Action::PutObject,
    Action::DeleteObject,
    Action::AbortMultipartUpload,
    Action::ListMultipartUploadParts,
];

#[derive(Clone, Copy, Debug)]
pub struct TableFiles<'a> {
    pub bucket: &'a str,
    /// What their keys begin with: ends in a slash, or it would be the beginning of a neighbour's too.
    pub prefix: &'a str,
    /// Whether they are to be written and deleted as well.
    pub write: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum VendError {
    #[error("you are not allowed to read the table's files")]
    Denied,
    /// Others on the way could read the credentials.
    #[error("credentials are vended over TLS only: use an https:// address of the store")]
    Insecure,
    /// A location that a policy can't be held to.
    #[error("credentials can't be scoped to the table's location")]
    Unscopable,
    /// The caller's session has a policy, and a session has room for one.
    #[error("credentials are not vended to a session that has a session policy")]
    Narrowed,
    #[error(transparent)]
    Failed(#[from] SessionError),
    #[error("permissions can't be checked now, try again")]
    Unavailable,
}

impl VendError {
    /// The label of the metric.
    fn label(&self) -> &'static str {
        match self {
            Self::Denied => "denied",
            Self::Insecure => "insecure",
            Self::Unscopable => "unscopable",
            Self::Narrowed => "session_policy",
            Self::Failed(_) | Self::Unavailable => "error",
        }
    }
}

impl HasClass for VendError {
    fn class(&self) -> ErrorClass {
        match self {
            Self::Denied | Self::Insecure | Self::Narrowed => ErrorClass::Forbidden,
            Self::Unscopable => ErrorClass::InvalidInput,
            Self::Failed(error) => error.class(),
            Self::Unavailable => ErrorClass::Unavailable,
        }
    }
}

impl Gateway {
    /// Whether nobody on the way could read credentials.
    pub fn may_vend(&self, context: &Context) -> bool {
        context.secure
            || match context.ingress {
                Ingress::Public => context.source_ip.is_some_and(|client| client.is_loopback()),
                Ingress::Direct | Ingress::Forwarded => self.is_on_loopback(),
            }
    }

    /// Makes credentials that act for `principal` and are good for an hour and for these files alone:
    /// for what of reading, writing, deleting and listing the principal may do to them now. What they
    /// may do no longer later, the credentials may not either, and they end with what proved the principal
    /// ([`Principal::ends`]). If the files are those of a table, the credentials follow it: they are good in every
    /// location that it owns at the time of a request, and read in those that it has added.
    ///
    /// `context` is that of the request ([`crate::Caller::context`]). Some clients write the files of a
    /// table before they make it. So where no table is yet, rights are those to a table without an id,
    /// with the namespace and the name that `context` says, and hold for the location until there
    /// is one. That the caller may make it there, and that nothing of anybody else's lies there, is
    /// for the API to know. The same holds once the table has been dropped: Spark deletes the files
    /// of one that goes for good itself, and does so then.
    ///
    /// Each error is counted.
    pub fn vend<'a>(
        &'a self,
        principal: &'a Principal,
        context: &'a Context,
        files: TableFiles<'a>,
    ) -> BoxFuture<'a, Result<TemporaryCredentials, VendError>> {
        Box::pin(async move { counted(self.vend_uncounted(principal, context, files).await) })
    }

    async fn vend_uncounted(
        &self,
        principal: &Principal,
        context: &Context,
        files: TableFiles<'_>,
    ) -> Result<TemporaryCredentials, VendError> {
        if matches!(principal, Principal::Session(session) if session.policy.is_some()) {
            return Err(VendError::Narrowed);
        }
        if !self.may_vend(context) {
            return Err(VendError::Insecure);
        }
        let folder =
            Resource::Object { bucket: files.bucket.to_owned(), key: files.prefix.to_owned() };
        let location = self.location_of(&folder, context).await?;
        let is_there = matches!(location, Location::Table(_));
        // A Delta table can have its whole bucket.
        let is_bucket = files.prefix.is_empty() && is_there;
        if !is_bucket && (files.prefix.trim_matches('/').is_empty() || !files.prefix.ends_with('/'))
        {
            return Err(VendError::Unscopable);
        }
        let called = location.called(context);
        let may = async |action, resource: &Resource, context: &Context| {
            let request = Request {
                staged: called.as_ref(),
                ..Request::new(principal, action, resource, context)
            };
            is_allowed(self.decide(request).await).map_err(|_| VendError::Unavailable)
        };
        let further = if files.write { WRITING } else { &[] };
        let mut actions = Vec::new();
        for action in READING.iter().chain(further) {
            if may(*action, &folder, context).await? {
                actions.push(action.as_str());
            }
        }
        if !actions.contains(&Action::GetObject.as_str()) {
            return Err(VendError::Denied);
        }
        let bucket = Resource::Bucket(files.bucket.to_owned());
        let listing = Context { prefix: Some(files.prefix.to_owned()), ..context.clone() };
        let list = may(Action::ListBucket, &bucket, &listing).await?;
        let policy = policy(files, &actions, list);
        let unnamed = called
            .as_ref()
            .map(|called| StagedTable { arn: called.arn.clone(), ..StagedTable::default() });
        let new_session =
            |called| self.new_session(principal, Use::Signatures, SESSION_TTL, &policy, called);
        let made = match new_session(called).await {
            // With names as long as that, they end with the table.
            Err(SessionError::NameTooLong) if is_there => new_session(unnamed).await,
            made => made,
        };
        made.map_err(|error| match error {
            // The prefix is in it twice.
            SessionError::PolicyTooLarge { .. } | SessionError::NameTooLong => {
                VendError::Unscopable
            }
            error => VendError::Failed(error),
        })
    }

    /// What there is where the files lie.
    async fn location_of(
        &self,
        folder: &Resource,
        context: &Context,
    ) -> Result<Location, VendError> {
        let mut location = Location::Elsewhere;
        // The table may be a moment old.
        for freshness in [Freshness::Confirmed, Freshness::Linearizable] {
            let view = self.metadata.control(freshness).await;
            let view = view.map_err(|_| VendError::Unavailable)?;
            location =
                Location::find(&view, folder, context).map_err(|_| VendError::Unavailable)?;
            if matches!(location, Location::Table(_)) {
                break;
            }
        }
        Ok(location)
    }
}

/// Counts what came of asking for credentials.
pub(crate) fn counted(
    vended: Result<TemporaryCredentials, VendError>,
) -> Result<TemporaryCredentials, VendError> {
    let result = vended.as_ref().map_or_else(VendError::label, |_| "issued");
    metrics::counter!("lakeport_vended_credentials_total", "result" => result).increment(1);
    vended
}

/// Allows these actions below the prefix, and perhaps listing it.
fn policy(files: TableFiles<'_>, actions: &[&str], list: bool) -> String {
    let below = format!("{}*", literal(files.prefix));
    let bucket = format!("arn:aws:s3:::{}", files.bucket);
    let mut statements = vec![json!({
        "Effect": "Allow", "Action": actions, "Resource": format!("{bucket}/{below}"),
    })];
    if list {
        statements.push(json!({
            "Effect": "Allow", "Action": Action::ListBucket.as_str(), "Resource": bucket,
            "Condition": {"StringLike": {"s3:prefix": below}},
        }));
    }
    json!({"Version": "2012-10-17", "Statement": statements}).to_string()
}

/// A text as a pattern that only this text fits.
pub(super) fn literal(text: &str) -> String {
    let mut pattern = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '*' | '?' | '$' => pattern.extend(["${", c.encode_utf8(&mut [0; 4]), "}"]),
            c => pattern.push(c),
        }
    }
    pattern
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_iam::{EvalContext, Policy, evaluate};
    use proptest::prelude::*;

    fn allows(policy: &Policy, action: Action, resource: &str, prefix: Option<&str>) -> bool {
        let mut context = EvalContext::new();
        if let Some(prefix) = prefix {
            context.set("s3:prefix", prefix);
        }
        evaluate([policy], action.as_str(), resource, &context).is_allowed()
    }

    proptest! {
        /// Whatever a location is called, its credentials are good for what lies in it and no more.
        #[test]
        fn the_prefix_and_nothing_else(
            folder in "[a*?$\\{\\}é/]{1,6}", key in "[a*?$\\{\\}é/]{0,8}", below in "[a*/]{0,4}",
        ) {
            let prefix = format!("{folder}/");
            let files = TableFiles { bucket: "lake", prefix: &prefix, write: false };
            let policy = Policy::parse(&policy(files, &["s3:GetObject"], true)).unwrap();
            for key in [key, format!("{prefix}{below}")] {
                let inside = key.starts_with(&prefix);
                let object = format!("arn:aws:s3:::lake/{key}");
                let bucket = "arn:aws:s3:::lake";
                prop_assert_eq!(allows(&policy, Action::GetObject, &object, None), inside);
                prop_assert_eq!(allows(&policy, Action::ListBucket, bucket, Some(&key)), inside);
                prop_assert!(!allows(&policy, Action::PutObject, &object, None));
            }
            prop_assert!(!allows(&policy, Action::ListBucket, "arn:aws:s3:::lake", None));
        }
    }
}
