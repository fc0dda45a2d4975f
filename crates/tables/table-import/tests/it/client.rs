//! A client of the catalog in memory, whose next commit can go wrong.

use crate::catalog::MemoryCatalog;
use async_trait::async_trait;
use lakeport_table_import::{CatalogClient, RequestError};
use serde_json::Value;
use std::cell::RefCell;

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

pub(crate) struct Client<'a> {
    catalog: &'a MemoryCatalog,
    fault: RefCell<Option<CommitFault>>,
}

fn failure(status: Option<u16>, code: &str, cause: String) -> RequestError {
    RequestError { status, code: code.to_owned(), is_retryable: false, cause: cause.into() }
}

impl<'a> Client<'a> {
    pub(crate) fn new(catalog: &'a MemoryCatalog, fault: Option<CommitFault>) -> Self {
        Self { catalog, fault: RefCell::new(fault) }
    }

    fn apply(&self, request: &Value) -> Result<(), RequestError> {
        let conflict = |cause| failure(Some(409), "CommitFailedException", cause);
        self.catalog.apply(request).map_err(conflict)
    }
}

#[async_trait(?Send)]
impl CatalogClient for Client<'_> {
    async fn exists(&self) -> Result<bool, RequestError> {
        Ok(self.catalog.table.borrow().is_some())
    }

    async fn load(&self) -> Result<Value, RequestError> {
        Ok(serde_json::from_str(&self.catalog.table().to_json()).unwrap())
    }

    async fn create(&self, request: Value) -> Result<Value, RequestError> {
        self.catalog.create_table(request);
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
