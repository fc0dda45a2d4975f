//! The catalog as an import uses it, and its errors as the command reports them.

use crate::ClientError;
use crate::catalog::{Catalog, EntryRoute};
use crate::s3::RemoteTables;
use async_trait::async_trait;
use lakeport_diagnostics::{Code, Diagnostic};
use lakeport_table_import::{Answer, CatalogClient, ImportError, RequestError};
use lakeport_table_read::StoreError;
use reqwest::Method;
use serde_json::Value;

pub(super) struct CatalogTable<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) route: EntryRoute<'a>,
    pub(super) name: &'a str,
}

/// The error that an import into the store at `endpoint` ends with: the store's own, if a request to it failed.
pub(crate) fn explain(error: ImportError, store: &RemoteTables, endpoint: &str) -> ClientError {
    let own = store.take_refusal();
    let is_own = matches!(error, ImportError::Store(StoreError::Unavailable { .. }));
    let mut error = own.filter(|_| is_own).unwrap_or_else(|| error.into());
    if let ClientError::Foreign { url, .. } = &mut error {
        endpoint.clone_into(url);
    }
    error
}

#[async_trait(?Send)]
impl CatalogClient for CatalogTable<'_> {
    async fn exists(&self) -> Result<bool, RequestError> {
        let [namespace @ .., _] = self.route.list();
        self.catalog.get(&namespace, &[]).await?;
        match self.catalog.get(&self.route.path(), &[("snapshots", "refs")]).await {
            Ok(_) => Ok(true),
            Err(error) if error.code() == "NoSuchTableException" => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    async fn load(&self) -> Result<Value, RequestError> {
        let loaded = self.catalog.get(&self.route.path(), &[]).await;
        let mut table = loaded.map_err(|error| match error.code() {
            "NoSuchTableException" => error.with_remedy(CREATE_INSTEAD),
            _ => error,
        })?;
        Ok(table["metadata"].take())
    }

    async fn create(&self, mut request: Value) -> Result<Value, RequestError> {
        let path = self.route.list();
        request["name"] = self.name.into();
        let mut table = self.catalog.change(Method::POST, &path, &[], &request).await?;
        Ok(table["metadata"].take())
    }

    async fn commit(&self, request: &Value) -> Result<(), RequestError> {
        let path = self.route.path();
        self.catalog.change(Method::POST, &path, &[], request).await?;
        Ok(())
    }
}

const CREATE_INSTEAD: &str = "leave out --append to create the table";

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
