use tonic::{Code, Status};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// There is no connection: the peer has not seen the call.
    #[error("{peer} can't be reached: {reason}")]
    Unreachable { peer: String, reason: String },
    /// The peer took the call and did nothing of it.
    #[error("{peer} refused: {reason}")]
    Refused { peer: String, reason: String },
    /// The call was sent. Whether the peer has acted on it, or will, is not known.
    #[error("{peer} did not respond: {reason}")]
    Lost { peer: String, reason: String },
}

impl Error {
    /// Whether the peer certainly did nothing of the call, and never will.
    pub fn is_undone(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::Refused { .. })
    }

    /// What a status means. Only the codes that [`Refusal`] makes say that nothing was done; all others
    /// can come from anywhere on the way.
    pub(crate) fn of_status(peer: String, status: &Status) -> Self {
        let reason = status.message().to_owned();
        match status.code() {
            Code::FailedPrecondition | Code::PermissionDenied | Code::Unimplemented => {
                Self::Refused { peer, reason }
            }
            code => {
                let reason = format!("{code:?}: {reason}");
                Self::Lost { peer, reason }
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("not allowed: {0}")]
    NotAllowed(&'static str),
    /// There is no such method here, or its message can't be read: a node of another version.
    #[error("unsupported or malformed request: {0}")]
    NotUnderstood(String),
    /// This node can't do it now. Nothing was done.
    #[error("temporarily unavailable: {0}")]
    NotNow(String),
}

impl Refusal {
    pub fn unknown_method(method: &str) -> Self {
        Self::NotUnderstood(format!("unknown method {method}"))
    }
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        let text = refusal.to_string();
        match refusal {
            Refusal::NotAllowed(_) => Self::permission_denied(text),
            Refusal::NotUnderstood(_) => Self::unimplemented(text),
            Refusal::NotNow(_) => Self::failed_precondition(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_says_that_nothing_was_done() {
        let peer = || "node 3".to_owned();
        for refusal in [
            Refusal::NotAllowed("x"),
            Refusal::NotUnderstood("x".into()),
            Refusal::NotNow("x".into()),
        ] {
            assert!(Error::of_status(peer(), &refusal.into()).is_undone());
        }
        for status in [
            Status::unavailable("x"),
            Status::cancelled("x"),
            Status::internal("x"),
            Status::deadline_exceeded("x"),
            Status::unknown("x"),
        ] {
            assert!(!Error::of_status(peer(), &status).is_undone(), "{status}");
        }
    }
}
