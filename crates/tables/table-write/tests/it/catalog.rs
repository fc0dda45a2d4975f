//! A catalog of one table in memory, which validates commits as the server does.

use async_trait::async_trait;
use lakeport_env::{Clock, SystemClock};
use lakeport_iceberg_format::{
    CommitContext, Committed, CreateTable, NewTable, TableCommit, TableMetadata, commit,
};
use lakeport_table_write::import::{CatalogClient, RequestError};
use lakeport_types::{ErrorClass, HasClass};
use serde_json::Value;
use std::cell::RefCell;
use uuid::Uuid;

pub(crate) const LOCATION: &str = "s3://lake/some/table";

/// What happens to the next commit.
#[derive(Clone, Debug)]
pub(crate) enum CommitFault {
    LostResponse,
    LostRequest,
    /// A proxy sends it twice, and returns the second response.
    SentTwice,
    /// This commit of another writer comes first.
    After(Value),
}

#[derive(Default)]
pub(crate) struct MemoryCatalog {
    table: RefCell<Option<TableMetadata>>,
    pub(crate) fault: RefCell<Option<CommitFault>>,
}

fn failure(status: Option<u16>, code: &str, cause: String) -> RequestError {
    RequestError { status, code: code.to_owned(), is_retryable: false, cause: cause.into() }
}

impl MemoryCatalog {
    /// Creates the table from the body of a REST request, which needs no name.
    pub(crate) fn create_table(&self, mut request: Value) {
        request["name"] = "table".into();
        let new = NewTable {
            uuid: Uuid::from_u128(7),
            location: LOCATION,
            now: SystemClock::new().wall(),
        };
        let request = CreateTable::parse(request.to_string().as_bytes()).unwrap();
        self.table.replace(Some(request.metadata(&new).unwrap()));
    }

    pub(crate) fn table(&self) -> TableMetadata {
        self.table.borrow().clone().unwrap()
    }

    pub(crate) fn apply(&self, request: &Value) -> Result<(), RequestError> {
        let request = TableCommit::parse(request.to_string().as_bytes()).unwrap();
        let context = CommitContext {
            now: SystemClock::new().wall(),
            metadata_location: None,
            new_uuid: Uuid::nil(),
            new_location: None,
        };
        let table = self.table();
        match commit(Some(&table), &request.requirements, &request.updates, &context) {
            Ok(Committed::Changed(change)) => drop(self.table.replace(Some(change.metadata))),
            Ok(Committed::Unchanged) => {}
            Err(error) => {
                assert_ne!(error.class(), ErrorClass::InvalidInput, "{error}");
                return Err(failure(Some(409), "CommitFailedException", error.to_string()));
            }
        }
        Ok(())
    }
}

#[async_trait(?Send)]
impl CatalogClient for MemoryCatalog {
    async fn exists(&self) -> Result<bool, RequestError> {
        Ok(self.table.borrow().is_some())
    }

    async fn load(&self) -> Result<Value, RequestError> {
        Ok(serde_json::from_str(&self.table().to_json()).unwrap())
    }

    async fn create(&self, request: Value) -> Result<Value, RequestError> {
        self.create_table(request);
        self.load().await
    }

    async fn commit(&self, request: &Value) -> Result<(), RequestError> {
        let lost = || Err(failure(None, "OutcomeUnknown", "no response".to_owned()));
        match self.fault.take() {
            None => self.apply(request),
            Some(CommitFault::LostRequest) => lost(),
            Some(CommitFault::LostResponse) => self.apply(request).and_then(|()| lost()),
            Some(CommitFault::SentTwice) => self.apply(request).and_then(|()| self.apply(request)),
            Some(CommitFault::After(other)) => {
                self.apply(&other).unwrap();
                self.apply(request)
            }
        }
    }
}
