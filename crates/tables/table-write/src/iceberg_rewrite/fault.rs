use lakeport_table_read::{Error, StoreError};

pub(super) struct Fault {
    /// The file whose rows can't be had, by its index in the survey, if it is the fault of one.
    pub(super) at: Option<usize>,
    pub(super) error: Error,
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Self { at: None, error }
    }
}

impl Fault {
    /// Of reading a file.
    pub(super) fn of(at: usize, error: Error) -> Self {
        Self { at: is_about_files(&error).then_some(at), error }
    }
}

/// Whether an error of reading says something of the files, so that it comes again whenever they are read, and not
/// of this moment.
pub(super) fn is_about_files(error: &Error) -> bool {
    matches!(
        error,
        Error::Unsupported { .. }
            | Error::Inaccessible { .. }
            | Error::InvalidMetadata { .. }
            | Error::Store(StoreError::Damaged { .. })
    )
}
