//! One error for operators, other nodes and other sites.

use lakeport_metadata::MetadataError;
use lakeport_metadata::control::ReadError;
use lakeport_types::{ErrorClass, HasClass};
use serde::{Deserialize, Serialize};
use std::fmt::Display;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// The code for a replica that has what its primary lacks.
pub(crate) const DIVERGED: &str = "ReplicaDiverged";
pub(crate) const IN_DRILL: &str = "ReplicaInDrill";

/// Why something was not done. No field contains a secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}{}{remedy}", if remedy.is_empty() { "" } else { "; " })]
#[serde(default)]
pub struct Error {
    /// Stable, for programs.
    pub code: String,
    pub message: String,
    /// What to do about it; may be empty.
    pub remedy: String,
    /// Set if the other site belongs to a primary of this later epoch.
    pub later_epoch: Option<u64>,
}

impl Error {
    /// Refuses the other site, a "standby" or "primary", for its feature level.
    pub(crate) fn partner_too_old(role: &str) -> Self {
        let oldest = lakeport_metadata::control::OLDEST_FEATURE_LEVEL;
        Self::conflict(
            format!(
                "the {role} is below feature level {oldest}, the oldest that this release replicates with"
            ),
            format!("upgrade all nodes of the {role}, and reset its setting feature_level.hold"),
        )
    }

    pub(crate) fn new(code: &str, message: impl Display, remedy: impl Display) -> Self {
        Self {
            code: code.to_owned(),
            message: message.to_string(),
            remedy: remedy.to_string(),
            later_epoch: None,
        }
    }

    pub(crate) fn invalid(message: impl Display) -> Self {
        Self::new("InvalidArgument", message, "")
    }

    pub(crate) fn conflict(message: impl Display, remedy: impl Display) -> Self {
        Self::new("Conflict", message, remedy)
    }

    /// It may work later.
    pub(crate) fn failed(message: impl Display) -> Self {
        Self::new("Unavailable", message, "")
    }

    pub(crate) fn malformed(what: &str) -> Self {
        Self::new(
            "InvalidArgument",
            format!("{what} is damaged, or from a later version"),
            "run the same version at both sites",
        )
    }

    pub(crate) fn superseded(epoch: u64) -> Self {
        let error = Self::conflict(
            format!("the target belongs to a later primary, of epoch {epoch}"),
            "choose an empty target; `lakeport admin replication status` at each site shows which primary is the later one",
        );
        Self { later_epoch: Some(epoch), ..error }
    }

    pub(crate) fn diverged(name: &str, is_copy: bool) -> Self {
        let keep =
            if is_copy { "rebuild a new store from the copy" } else { "promote the standby" };
        Self::new(
            DIVERGED,
            "replication is stopped, because the replica has changes that the primary has lost",
            format!(
                "list them with `lakeport admin replication resync PRIMARY {name} --dry-run`. To keep them all, {keep}. \
                 Or fetch what you need with `lakeport admin restore run PRIMARY BUCKET --from {name} --at latest`, \
                 and then run `lakeport admin replication resync PRIMARY {name} --discard-changes`"
            ),
        )
    }

    pub(crate) fn in_drill(name: &str) -> Self {
        Self::new(
            IN_DRILL,
            "the standby is promoted for a drill",
            format!(
                "end the drill with `lakeport admin replication resync PRIMARY {name} --discard-changes`"
            ),
        )
    }

    pub(crate) fn timeline_changed() -> Self {
        Self::failed("the replica's timeline has just changed")
    }

    pub(crate) fn about(self, subject: impl Display) -> Self {
        Self { message: format!("{subject}: {}", self.message), ..self }
    }

    fn of_class(error: &(impl HasClass + Display)) -> Self {
        match error.class() {
            ErrorClass::OutcomeUnknown => Self::new("OutcomeUnknown", error, ""),
            ErrorClass::OutOfSpace => Self::new("OutOfSpace", error, ""),
            ErrorClass::Forbidden => Self::conflict(error, ""),
            _ => Self::failed(error),
        }
    }
}

impl HasClass for Error {
    fn class(&self) -> ErrorClass {
        match self.code.as_str() {
            "Unavailable" | "OutOfSpace" | "Unreadable" => ErrorClass::Unavailable,
            "OutcomeUnknown" => ErrorClass::OutcomeUnknown,
            "Conflict" | DIVERGED | IN_DRILL => ErrorClass::AlreadyExists,
            "NoSuchReplica" | "NoSuchWebhook" | "NoSuchBucket" | "NoSuchRestore" => {
                ErrorClass::NotFound
            }
            _ => ErrorClass::InvalidInput,
        }
    }
}

macro_rules! from_class {
    ($($error:ty),*) => {
        $(impl From<$error> for Error {
            fn from(error: $error) -> Self {
                Self::of_class(&error)
            }
        })*
    };
}

from_class!(
    MetadataError,
    ReadError,
    lakeport_object::Error,
    lakeport_object::KmsError,
    lakeport_object::BodyError
);

impl From<lakeport_sharing_policy::access::intersect::Error> for Error {
    fn from(error: lakeport_sharing_policy::access::intersect::Error) -> Self {
        error.downcast().map_or_else(Self::failed, |own| *own)
    }
}
