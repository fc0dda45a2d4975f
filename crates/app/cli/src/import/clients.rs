//! The catalog as an import uses it, and its errors as the command reports them.

use crate::ClientError;
use crate::catalog::{Catalog, EntryRoute};
use crate::s3::RemoteTables;
use async_trait::async_trait;
use lakeport_client::conversions::CREATE_INSTEAD;
use lakeport_table_import::{CatalogClient, ImportError, RequestError};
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
