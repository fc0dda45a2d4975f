use crate::Error;

/// Whether an error of a read is the copy's fault, so that another copy may do better.
pub(super) fn is_copys_fault(error: &Error) -> bool {
    matches!(error, Error::Corrupt { .. } | Error::ReadFailed { .. } | Error::Failed { .. })
}

/// Whether an error of a write says that nothing was changed and the store goes on.
pub(super) fn changed_nothing(error: &Error) -> bool {
    matches!(
        error,
        Error::OutOfSpace { .. } | Error::UnknownFamily { .. } | Error::BatchTooLarge { .. }
    )
}
