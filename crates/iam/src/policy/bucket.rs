use super::statement::Statement;
use super::{in_statement, read};
use crate::error::Error;

/// Who asks, as bucket policies name them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requester<'a> {
    /// Nobody known.
    Anonymous,
    /// A user, by name.
    User(&'a str),
}

/// What a bucket lets others do to it and in it.
#[derive(Clone, Debug, PartialEq)]
pub struct BucketPolicy {
    pub(crate) statements: Vec<(Principals, Statement)>,
}

/// Whom a statement is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Principals {
    Everybody,
    /// Users by name.
    Users(Vec<String>),
}

impl Principals {
    pub(crate) fn contain(&self, requester: Requester<'_>) -> bool {
        match (self, requester) {
            (Self::Everybody, _) => true,
            (Self::Users(names), Requester::User(user)) => names.iter().any(|n| n == user),
            (Self::Users(_), Requester::Anonymous) => false,
        }
    }
}

impl BucketPolicy {
    /// Reads the policy of `bucket`. Every statement names its principals and is about the bucket
    /// or what is in it.
    ///
    /// # Errors
    /// As [`super::Policy::parse`].
    pub fn parse(document: &str, bucket: &str) -> Result<Self, Error> {
        let raw = read(document)?;
        let mut statements = Vec::with_capacity(raw.statements.len());
        for (at, mut raw) in raw.statements.into_iter().enumerate() {
            let principals = match raw.principal.take() {
                None => Err("a bucket policy must have a Principal".to_owned()),
                Some(named) => principals(&named.0),
            };
            let resources = raw.resource.as_ref().or(raw.not_resource.as_ref());
            let resources = resources.map(|r| r.0.as_slice()).unwrap_or_default();
            let about = match resources.iter().find(|r| !is_in_bucket(r, bucket)) {
                Some(other) => Err(format!("{other:?} is not in bucket {bucket}")),
                None if resources.is_empty() => Err("Resource is missing".to_owned()),
                None => Ok(()),
            };
            let read = principals.and_then(|p| about.map(|()| p));
            let read = read.and_then(|p| Ok((p, Statement::from_raw(raw)?)));
            statements.push(read.map_err(|reason| in_statement(at, reason))?);
        }
        Ok(Self { statements })
    }

    /// Whether it lets everybody do something, be it under conditions: what a block of public
    /// access is about.
    pub fn is_public(&self) -> bool {
        self.statements.iter().any(|(principals, statement)| {
            *principals == Principals::Everybody && statement.effect == super::Effect::Allow
        })
    }
}

fn is_in_bucket(resource: &str, bucket: &str) -> bool {
    let rest = resource.strip_prefix("arn:aws:s3:::");
    let rest = rest.and_then(|r| r.strip_prefix(bucket));
    rest.is_some_and(|r| r.is_empty() || r == "*" || r.starts_with('/'))
}

fn principals(named: &[String]) -> Result<Principals, String> {
    if named.is_empty() {
        return Err("the list of principals is empty".to_owned());
    }
    if named.iter().any(|n| n == "*") {
        return Ok(Principals::Everybody);
    }
    let users = named.iter().map(|n| user_name(n));
    Ok(Principals::Users(users.collect::<Result<_, _>>()?))
}

/// `arn:aws:iam::ACCOUNT:user/NAME` with any account, or the name itself.
fn user_name(principal: &str) -> Result<String, String> {
    let name = match principal.strip_prefix("arn:aws:iam:") {
        None => Some(principal),
        Some(rest) => rest.rsplit_once(":user/").map(|(_, name)| name),
    };
    let shaped = |n: &&str| {
        !n.is_empty()
            && n.chars()
                .all(|c| c.is_ascii_alphanumeric() || "._@+-=".contains(c))
    };
    let name = name.filter(shaped);
    name.map(str::to_owned)
        .ok_or_else(|| format!("{principal:?} is not a user name or user ARN"))
}
