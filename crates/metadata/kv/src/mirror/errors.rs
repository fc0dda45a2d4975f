use crate::Error;

/// Whether a read error is specific to the copy, so that another copy may succeed.
pub(super) fn is_copys_fault(error: &Error) -> bool {
    matches!(error, Error::Corrupt { .. } | Error::ReadFailed { .. } | Error::Failed { .. })
}

/// Whether a write error guarantees that nothing was changed and the store is still usable.
pub(super) fn changed_nothing(error: &Error) -> bool {
    matches!(
        error,
        Error::OutOfSpace { .. } | Error::UnknownFamily { .. } | Error::BatchTooLarge { .. }
    )
}
