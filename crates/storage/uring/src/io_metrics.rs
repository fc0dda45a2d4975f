use metrics::{Counter, Histogram, counter, gauge, histogram};
use std::io;
use std::time::Duration;

const DURATION: &str = "lakeport_drive_io_duration_seconds";
const ERRORS: &str = "lakeport_drive_errors_total";
const BACKEND: &str = "lakeport_drive_io_backend";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    Read,
    Write,
    Sync,
    Create,
    Open,
    Close,
    List,
    Remove,
    Punch,
    Space,
}

impl Op {
    const ALL: [Self; 10] = [
        Self::Read,
        Self::Write,
        Self::Sync,
        Self::Create,
        Self::Open,
        Self::Close,
        Self::List,
        Self::Remove,
        Self::Punch,
        Self::Space,
    ];

    fn label(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Sync => "sync",
            Self::Create => "create",
            Self::Open => "open",
            Self::Close => "close",
            Self::List => "list",
            Self::Remove => "remove",
            Self::Punch => "punch",
            Self::Space => "space",
        }
    }
}

/// Durations and errors of one drive. Handles are bound to the recorder that is installed when the
/// drive is opened.
pub(crate) struct IoMetrics {
    durations: [Histogram; Op::ALL.len()],
    errors: Counter,
}

impl IoMetrics {
    pub(crate) fn new(drive: &str) -> Self {
        Self {
            durations: Op::ALL
                .map(|op| histogram!(DURATION, "drive" => drive.to_owned(), "op" => op.label())),
            errors: counter!(ERRORS, "drive" => drive.to_owned(), "kind" => "io"),
        }
    }

    /// Counts one operation, from its start on the drive to its end.
    pub(crate) fn observe<T>(&self, op: Op, took: Duration, result: &io::Result<T>) {
        self.durations[op as usize].record(took);
        if result.as_ref().is_err_and(is_fault) {
            self.errors.increment(1);
        }
    }
}

/// Whether an error tells something about the drive, not about the request.
fn is_fault(error: &io::Error) -> bool {
    use io::ErrorKind::{
        AlreadyExists, InvalidInput, NotFound, StorageFull, UnexpectedEof, Unsupported,
    };
    !matches!(
        error.kind(),
        AlreadyExists | InvalidInput | NotFound | StorageFull | UnexpectedEof | Unsupported
    )
}

/// Says which way a drive is read and written.
pub(crate) fn set_backend(drive: &str, backend: &'static str) {
    gauge!(BACKEND, "drive" => drive.to_owned(), "backend" => backend).set(1.0);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_operation_has_its_own_histogram() {
        for (i, op) in Op::ALL.into_iter().enumerate() {
            assert_eq!(op as usize, i, "{op:?}");
        }
    }

    #[test]
    fn a_refused_request_is_no_fault_of_the_drive() {
        assert!(is_fault(&io::Error::from_raw_os_error(5)));
        assert!(!is_fault(&io::ErrorKind::StorageFull.into()));
        assert!(!is_fault(&io::ErrorKind::NotFound.into()));
    }
}
