//! Range commands and queries as calls, and their errors.

use crate::control::ReadError;
use crate::{MetadataClient, MetadataError, Plane};
use lakeport_proto::control;
use lakeport_proto::index::{
    RangeCommand, RangeQuery, RangeState, Refused, answer, command, outcome, query, range_command,
    range_query,
};
use lakeport_types::{ErrorClass, HasClass, IndexGroupId};

/// Why an operation over several groups did not finish. Each of them may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RangeError {
    /// A group gave no outcome or answer.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    #[error("{detail}")]
    Refused { reason: control::Reason, detail: String },
    #[error("{0}")]
    Step(String),
}

impl From<ReadError> for RangeError {
    fn from(e: ReadError) -> Self {
        Self::Metadata(e.into())
    }
}

impl HasClass for RangeError {
    fn class(&self) -> ErrorClass {
        use control::Reason;
        match self {
            Self::Metadata(e) => e.class(),
            Self::Refused { reason, .. } => match reason {
                Reason::NoSuchBucket | Reason::NoSuchIndexGroup => ErrorClass::NotFound,
                Reason::AlreadyExists => ErrorClass::AlreadyExists,
                Reason::InvalidCommand | Reason::LimitReached => ErrorClass::InvalidInput,
                _ => ErrorClass::PreconditionFailed,
            },
            Self::Step(_) => ErrorClass::Unavailable,
        }
    }
}

pub(super) fn wrap(kind: range_command::Kind) -> command::Kind {
    command::Kind::Range(RangeCommand { kind: Some(kind) })
}

/// Proposes a range command; the inner error is its refusal.
pub(super) async fn propose(
    client: &dyn MetadataClient,
    group: IndexGroupId,
    kind: range_command::Kind,
) -> Result<Result<outcome::Kind, Refused>, MetadataError> {
    Ok(match client.propose_index(group, wrap(kind)).await? {
        outcome::Kind::Refused(refusal) => Err(refusal),
        outcome => Ok(outcome),
    })
}

/// Proposes a range command that has no reason to be refused.
pub(super) async fn run(
    client: &dyn MetadataClient,
    group: IndexGroupId,
    kind: range_command::Kind,
) -> Result<(), RangeError> {
    match propose(client, group, kind).await? {
        Ok(_) => Ok(()),
        Err(refusal) => Err(refused(group, &refusal)),
    }
}

pub(super) fn refused(group: IndexGroupId, refusal: &Refused) -> RangeError {
    let reason = refusal.reason().as_str_name();
    RangeError::Step(format!("index group {group} refused a step ({reason}): {}", refusal.detail))
}

pub(super) async fn ask(
    client: &dyn MetadataClient,
    group: IndexGroupId,
    kind: range_query::Kind,
) -> Result<answer::Kind, MetadataError> {
    let query = query::Kind::Range(RangeQuery { kind: Some(kind) });
    client.query_index(group, query).await
}

pub(super) async fn state(
    client: &dyn MetadataClient,
    group: IndexGroupId,
    bucket_id: u64,
) -> Result<RangeState, MetadataError> {
    match ask(client, group, range_query::Kind::State(bucket_id)).await? {
        answer::Kind::RangeState(state) => Ok(state),
        _ => Err(unexpected(group)),
    }
}

pub(super) fn unexpected(group: IndexGroupId) -> MetadataError {
    MetadataError::Corrupt {
        plane: Plane::Index(group),
        what: "the response does not match the request".to_owned(),
    }
}
