//! Converts the errors of imports and backups to those that commands report.

use crate::ClientError;
use lakeport_diagnostics::{Code, Diagnostic};
use lakeport_table_import::{Answer, ImportError, RequestError};
use lakeport_table_read::StoreError;
use lakeport_types::{ErrorClass, HasClass};

pub const CREATE_INSTEAD: &str = "leave out --append to create the table";

impl From<ClientError> for RequestError {
    fn from(error: ClientError) -> Self {
        // A proxy sends these also when the server has acted.
        let is_gateway_error = matches!(
            error,
            ClientError::Refused { status: 502 | 504, .. }
                | ClientError::Foreign { status: 502 | 504, .. }
        );
        Self {
            status: match error {
                ClientError::Refused { status, .. } => Some(status),
                _ => None,
            },
            code: error.code().to_owned(),
            is_retryable: error.exit_code() == 3 && !is_gateway_error,
            cause: Box::new(error),
        }
    }
}

/// The answer as programs get it. A switch has the value `on`.
fn diagnostic(answer: &Answer) -> Diagnostic {
    let value = answer.value.as_deref().unwrap_or("on");
    Code::ImportAnswer { option: answer.option, value, effect: &answer.effect }.into()
}

impl From<ImportError> for ClientError {
    fn from(error: ImportError) -> Self {
        let message = error.to_string();
        let (status, code, remedy): (u16, &str, String) = match error {
            ImportError::Usage { message, remedy } => return Self::Usage { message, remedy },
            ImportError::Local { what, source } => return Self::Local { what, source },
            ImportError::InvalidMetadata { .. } => {
                return Self::Foreign { url: String::new(), status: 200, cause: message };
            }
            ImportError::Request(request) => match request.cause.downcast::<Self>() {
                Ok(own) => return *own,
                Err(_) => (500, "Internal", String::new()),
            },
            ImportError::Store(StoreError::NotFound { .. }) => (404, "NoSuchKey", String::new()),
            ImportError::Store(StoreError::Refused { .. }) => (400, "EncryptionConflict", String::new()),
            ImportError::Store(_) => (500, "Internal", String::new()),
            ImportError::InvalidFile { remedy, answers, .. } => {
                let error = Self::refused(422, "MalformedFile", &message).with_remedy(&remedy);
                return error.with_diagnostics(answers.iter().map(diagnostic).collect());
            }
            ImportError::TableExists { .. } => (
                409,
                "AlreadyExistsException",
                "pass --append to add the rows to it or --overwrite to replace its rows, or choose another name".into(),
            ),
            ImportError::NoSuchTable(_) => (404, "NoSuchTable", CREATE_INSTEAD.into()),
            ImportError::DamagedTable(_) => (500, "DamagedTable", String::new()),
            ImportError::Unsupported { .. } => (
                501,
                "UnsupportedTable",
                "import the files into a new table, then copy the rows with an engine (INSERT INTO ... SELECT)".into(),
            ),
            ImportError::AppendOnly { .. } => (
                501,
                "UnsupportedTable",
                "use --append, or set delta.appendOnly to false with an engine".into(),
            ),
            ImportError::Conflict { .. } => (409, "Changed", "run the command again".into()),
            ImportError::Stale { .. } => (409, "Changed", "look at the table as it is now, and decide whether to try again".into()),
            ImportError::CannotCorrect { remedy, .. } => (422, "CannotCorrect", remedy),
            ImportError::OutcomeUnknown { remedy, .. } => (500, "OutcomeUnknown", remedy),
        };
        Self::refused(status, code, &message).with_remedy(&remedy)
    }
}

/// The same exit codes as for a refusal by the server.
impl From<lakeport_backup::Error> for ClientError {
    fn from(error: lakeport_backup::Error) -> Self {
        let status = match error.class() {
            ErrorClass::InvalidInput => 400,
            ErrorClass::NotFound => 404,
            ErrorClass::PreconditionFailed => 412,
            _ => 500,
        };
        Self::refused(status, error.code(), &error.to_string()).with_remedy(error.remedy())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_and_exit_codes_of_import_errors() {
        let check = |error: ImportError, expected: (&str, u8)| {
            let error = ClientError::from(error);
            assert_eq!((error.code(), error.exit_code()), expected);
        };
        let text = String::new;
        check(ImportError::Usage { message: text(), remedy: text() }, ("Usage", 2));
        let invalid =
            ImportError::InvalidFile { message: text(), remedy: text(), answers: Vec::new() };
        check(invalid, ("MalformedFile", 1));
        check(
            ImportError::OutcomeUnknown { message: text(), remedy: text() },
            ("OutcomeUnknown", 1),
        );
        check(ImportError::TableExists { table: text() }, ("AlreadyExistsException", 6));
        check(ImportError::Unsupported { table: text(), reason: text() }, ("UnsupportedTable", 7));
        let network = ClientError::Network { url: text(), cause: text() };
        check(RequestError::from(network).into(), ("Unreachable", 3));
    }

    #[test]
    fn a_commit_may_have_succeeded_behind_a_gateway_error() {
        let is_retryable = |status| {
            let url = String::new();
            let cause = String::new();
            RequestError::from(ClientError::Foreign { url, status, cause }).is_retryable
        };
        assert_eq!([502, 503, 504].map(is_retryable), [false, true, false]);
    }
}
