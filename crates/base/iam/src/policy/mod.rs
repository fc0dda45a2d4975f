//! Policy documents, read.

mod arn;
mod bucket;
mod extent;
mod raw;
mod server;
mod statement;

pub(crate) use arn::can_match;
pub use bucket::{ACCOUNT, BucketPolicy};
pub use extent::{Applying, Resources};
pub use statement::Effect;
pub(crate) use statement::Statement;

use crate::action::check_known;
use crate::condition::Condition;
use crate::error::Error;
use raw::RawPolicy;
use statement::action_pattern;

/// Longest document. AWS allows 6 KiB for users and 20 KiB for buckets; stores that are asked
/// about many prefixes have grown beyond that.
pub const POLICY_BYTES_MAX: usize = 64 * 1024;

/// Most statements of one document: each is evaluated for each request.
pub const STATEMENTS_MAX: usize = 256;

const VERSION: &str = "2012-10-17";

/// What a user or group may do.
#[derive(Clone, Debug, PartialEq)]
pub struct Policy {
    pub(crate) statements: Vec<Statement>,
}

impl Policy {
    /// Reads a policy for users and groups.
    pub fn parse(document: &str) -> Result<Self, Error> {
        Self::from_raw(read(document)?)
    }

    /// Reads a policy that the server has generated. The limits on the size of a document don't apply.
    pub fn parse_generated(document: &str) -> Result<Self, Error> {
        Self::from_raw(read_json(document)?)
    }

    fn from_raw(raw: RawPolicy) -> Result<Self, Error> {
        let mut statements = Vec::with_capacity(raw.statements.len());
        for (at, raw) in raw.statements.into_iter().enumerate() {
            let read = match raw.principal {
                None => Statement::from_raw(raw),
                Some(_) => {
                    Err("a policy for users and groups must not have a Principal".to_owned())
                }
            };
            statements.push(read.map_err(|reason| in_statement(at, reason))?);
        }
        Ok(Self { statements })
    }

    /// Reads a policy that somebody has just written. Unlike [`Self::parse`], it refuses actions, ARNs and statements
    /// that can match nothing. Stored policies are not held to that, since earlier releases accepted more.
    pub fn parse_new(document: &str) -> Result<Self, Error> {
        let policy = Self::parse(document)?;
        check_new(document)?;
        Ok(policy)
    }

    /// Whether it has a condition on the tags of a stored object.
    pub fn needs_object_tags(&self) -> bool {
        let mut conditions = self.statements.iter().flat_map(|statement| &statement.conditions);
        conditions.any(Condition::is_on_existing_tag)
    }
}

fn check_new(document: &str) -> Result<(), Error> {
    for (at, statement) in read(document)?.statements.into_iter().enumerate() {
        let named = statement.action.iter().chain(&statement.not_action);
        for text in named.flat_map(|texts| &texts.0) {
            let known = action_pattern(text).and_then(|pattern| check_known(text, &pattern));
            known.map_err(|reason| in_statement(at, reason))?;
        }
        let statement =
            Statement::from_raw(statement).map_err(|reason| in_statement(at, reason))?;
        arn::check(&statement).map_err(|reason| Error::NoMatch { statement: at + 1, reason })?;
    }
    Ok(())
}

fn read(document: &str) -> Result<RawPolicy, Error> {
    if document.len() > POLICY_BYTES_MAX {
        return Err(Error::TooLarge { bytes: document.len(), max: POLICY_BYTES_MAX });
    }
    let raw = read_json(document)?;
    if let Some(found) = raw.version.clone().filter(|v| v != VERSION) {
        return Err(Error::Version { found });
    }
    let found = raw.statements.len();
    if !(1..=STATEMENTS_MAX).contains(&found) {
        return Err(Error::Statements { found, max: STATEMENTS_MAX });
    }
    Ok(raw)
}

fn read_json(document: &str) -> Result<RawPolicy, Error> {
    serde_json::from_str(document).map_err(|e| Error::Malformed { reason: e.to_string() })
}

fn in_statement(at: usize, reason: String) -> Error {
    Error::Statement { statement: at + 1, reason }
}
