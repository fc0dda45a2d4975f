//! A catalog of one table in memory, which validates commits as the server does.

use lakeport_env::{Clock, SystemClock};
use lakeport_iceberg_format::{
    CommitContext, Committed, CreateTable, NewTable, TableCommit, TableMetadata, commit,
};
use lakeport_types::{ErrorClass, HasClass};
use serde_json::Value;
use std::cell::RefCell;
use uuid::Uuid;

pub(crate) const LOCATION: &str = "s3://lake/some/table";

#[derive(Default)]
pub(crate) struct MemoryCatalog {
    pub(crate) table: RefCell<Option<TableMetadata>>,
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

    /// Fails with the message of a conflict.
    pub(crate) fn apply(&self, request: &Value) -> Result<(), String> {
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
                return Err(error.to_string());
            }
        }
        Ok(())
    }
}
