//! Bucket policies, as policies that are added to those of a requester.

use super::raw::RawStatement;
use super::statement::Statement;
use super::{Effect, Policy, check_new, in_statement, read};
use crate::condition::Condition;
use crate::error::Error;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The account in the ARNs of this store's identities.
pub const ACCOUNT: &str = "000000000000";

/// What a bucket lets others do to it and in it.
#[derive(Clone, Debug, PartialEq)]
pub struct BucketPolicy {
    everybody: Arc<Policy>,
    /// The statements that name a user.
    users: BTreeMap<String, Arc<Policy>>,
    /// As the document spells them, without `*`.
    principals: BTreeSet<String>,
}

impl BucketPolicy {
    /// Reads the policy of `bucket`. Every statement names its principals and is about the bucket
    /// or what is in it. One without a `Sid` gets its position as that.
    pub fn parse(document: &str, bucket: &str) -> Result<Self, Error> {
        let mut everybody = Vec::new();
        let mut users = BTreeMap::<_, Vec<_>>::new();
        let mut principals = BTreeSet::new();
        for (at, mut raw) in read(document)?.statements.into_iter().enumerate() {
            let named = raw.principal.iter().flat_map(|named| &named.0);
            principals.extend(named.filter(|name| *name != "*").cloned());
            raw.sid =
                raw.sid.filter(|sid| !sid.is_empty()).or_else(|| Some(format!("#{}", at + 1)));
            let (named, statement) =
                statement(raw, bucket).map_err(|reason| in_statement(at, reason))?;
            match named {
                None => everybody.push(statement),
                Some(names) => {
                    for name in names {
                        users.entry(name).or_default().push(statement.clone());
                    }
                }
            }
        }
        if users.values().map(Vec::len).sum::<usize>() > NAMED_USERS_MAX {
            let reason = format!(
                "its statements name more than {NAMED_USERS_MAX} users together; use a group's policy"
            );
            return Err(Error::Malformed { reason });
        }
        let policy = |statements| Arc::new(Policy { statements });
        Ok(Self {
            everybody: policy(everybody),
            users: users.into_iter().map(|(name, statements)| (name, policy(statements))).collect(),
            principals,
        })
    }

    /// As [`Self::parse`], and refuses what can match nothing, like [`Policy::parse_new`].
    pub fn parse_new(document: &str, bucket: &str) -> Result<Self, Error> {
        let policy = Self::parse(document, bucket)?;
        check_new(document)?;
        Ok(policy)
    }

    /// The principals that `previous` does not have, each with the user that it names: `None` if it is no user ARN of
    /// this store's account.
    pub fn new_principals<'a>(
        &'a self,
        previous: Option<&'a Self>,
    ) -> impl Iterator<Item = (&'a str, Option<String>)> {
        let is_new = move |name: &&String| previous.is_none_or(|p| !p.principals.contains(*name));
        self.principals.iter().filter(is_new).map(|principal| {
            let account = principal.split(':').nth(4);
            let is_local = account.is_none_or(|account| ["", ACCOUNT].contains(&account));
            let user = user_name(principal).ok().filter(|_| is_local);
            (principal.as_str(), user)
        })
    }

    /// Its statements about everybody, and those that name this user.
    pub fn about(&self, user: Option<&str>) -> impl Iterator<Item = &Arc<Policy>> {
        std::iter::once(&self.everybody).chain(user.and_then(|user| self.users.get(user)))
    }

    /// Whether it allows everybody something, unless that is limited to particular networks.
    pub fn is_public(&self) -> bool {
        let mut statements = self.everybody.statements.iter();
        statements.any(|s| {
            s.effect == Effect::Allow && !s.conditions.iter().any(Condition::limits_source)
        })
    }

    /// Whether it allows everybody something, under any condition.
    pub fn allows_everybody(&self) -> bool {
        self.everybody.statements.iter().any(|s| s.effect == Effect::Allow)
    }
}

/// A statement is kept once for each user that it names.
const NAMED_USERS_MAX: usize = 256;

/// A statement with the users that it names; `None` is everybody.
fn statement(
    mut raw: RawStatement,
    bucket: &str,
) -> Result<(Option<Vec<String>>, Statement), String> {
    let named = raw.principal.take().ok_or("a bucket policy must have a Principal")?.0;
    if named.is_empty() {
        return Err("the list of principals is empty".to_owned());
    }
    if named.len() > NAMED_USERS_MAX {
        return Err(format!("it names more than {NAMED_USERS_MAX} users; use a group's policy"));
    }
    let users = if named.iter().any(|name| name == "*") {
        None
    } else {
        Some(named.iter().map(|name| user_name(name)).collect::<Result<_, _>>()?)
    };
    let resources =
        raw.resource.as_ref().or(raw.not_resource.as_ref()).ok_or("Resource is missing")?;
    if let Some(other) = resources.0.iter().find(|resource| !is_in_bucket(resource, bucket)) {
        return Err(format!("{other:?} is not in bucket {bucket}"));
    }
    let is_s3 = |action: &str| {
        action == "*" || action.get(..3).is_some_and(|start| start.eq_ignore_ascii_case("s3:"))
    };
    if let Some(other) = raw.action.iter().flat_map(|texts| &texts.0).find(|action| !is_s3(action))
    {
        return Err(format!("{other:?} is not an S3 action"));
    }
    Ok((users, Statement::from_raw(raw)?))
}

/// A bucket's policy is only asked about that bucket, so `*` as the name means it alone.
fn is_in_bucket(resource: &str, bucket: &str) -> bool {
    let rest = resource.strip_prefix("arn:aws:s3:::");
    let rest = rest.and_then(|r| r.strip_prefix(bucket).or_else(|| r.strip_prefix('*')));
    rest.is_some_and(|r| r.is_empty() || r == "*" || r.starts_with('/'))
}

/// `arn:aws:iam::ACCOUNT:user/NAME` with any account, or the name itself.
fn user_name(principal: &str) -> Result<String, String> {
    let name = match principal.strip_prefix("arn:aws:iam:") {
        None => Some(principal),
        Some(rest) => rest.rsplit_once(":user/").map(|(_, name)| name),
    };
    let shaped = |n: &&str| {
        !n.is_empty() && n.chars().all(|c| c.is_ascii_alphanumeric() || "._@+-=".contains(c))
    };
    let name = name.filter(shaped);
    name.map(str::to_owned).ok_or_else(|| format!("{principal:?} is not a user name or user ARN"))
}
