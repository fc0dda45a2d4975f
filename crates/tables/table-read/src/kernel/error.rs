use crate::error::Error;
use crate::store::StoreError;
use delta_kernel::KernelError;
use lakeport_types::error_chain;

/// How the kernel's message for a column type that it does not know begins; the type follows in quotes.
const UNSUPPORTED_TYPE: &str = "Unsupported Delta table type";

/// What a failure of the kernel means. What comes from the bytes of the log is the table's fault;
/// what comes from the store keeps its own reason.
pub(crate) fn explain(error: KernelError) -> Error {
    match error {
        KernelError::Backtraced { source, .. } => explain(*source),
        KernelError::Cancelled => Error::Cancelled,
        KernelError::Unsupported(what) => Error::Unsupported { what },
        KernelError::MaxCatalogVersion(_) => Error::Unsupported {
            what: "it is a catalog-managed Delta table, whose latest commits are known only to the catalog that manages it; \
                   share a copy that is written without the table feature catalogManaged"
                .to_owned(),
        },
        KernelError::Schema(what) if what.starts_with(UNSUPPORTED_TYPE) => {
            let name = what.split('\'').nth(1).unwrap_or_default();
            let what = shorten(format!(
                "it has a column of the unsupported type '{name}'; share a copy of the table without that column"
            ));
            Error::Unsupported { what }
        }
        KernelError::JoinFailure(what) => Error::Internal { what },
        KernelError::ObjectStore(error) => of_found(&error),
        other => of_found(&other),
    }
}

/// Wraps an error so that [`explain`] returns it unchanged.
pub(super) fn for_kernel(error: Error) -> KernelError {
    KernelError::GenericError { source: Box::new(error) }
}

/// What the failure of a task that read a log file means.
pub(super) fn of_worker(error: Error) -> Error {
    match error {
        Error::InvalidMetadata { what } => Error::InvalidLog { what: shorten(what) },
        Error::Store(error) => of_store(error),
        other => other,
    }
}

fn of_found(error: &(dyn std::error::Error + 'static)) -> Error {
    if let Some(own) = error_chain(error).find_map(|cause| cause.downcast_ref::<Error>()) {
        return own.clone();
    }
    match find_store_error(error) {
        Some(error) => of_store(error),
        None => Error::InvalidLog { what: shorten(error.to_string()) },
    }
}

/// A file that the log needs and that is not there, cut off or far too large is the log's fault.
fn of_store(error: StoreError) -> Error {
    match error {
        StoreError::NotFound { key } => {
            let what = format!("a log file is missing: '{key}'");
            Error::InvalidLog { what }
        }
        StoreError::Range { .. } => {
            let what = "a log file is truncated".to_owned();
            Error::InvalidLog { what }
        }
        StoreError::TooLarge { .. } => Error::InvalidLog { what: error.to_string() },
        other => Error::Store(other),
    }
}

/// The store's own error, however deep others wrapped it.
fn find_store_error(error: &(dyn std::error::Error + 'static)) -> Option<StoreError> {
    error_chain(error).find_map(|cause| cause.downcast_ref::<StoreError>()).cloned()
}

/// Errors of parsers quote what they parsed.
fn shorten(mut text: String) -> String {
    const MAX: usize = 400;
    if text.len() > MAX {
        let end = (0..=MAX).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0);
        text.truncate(end);
        text.push('…');
    }
    text
}
