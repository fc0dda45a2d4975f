//! The warehouse that tables are registered in.

use super::pointer::{Pointer, canonical};
use super::source::{Item, Kind, keys_in};
use lakeport_client::ClientError;
use lakeport_client::catalog::Catalog;
use reqwest::Method;
use serde_json::{Value, json};

pub(super) const COPY_FILES: &str = "copy the files into this store under the same bucket and keys, with `lakeport migrate minio` or `mc mirror`";

pub(crate) struct Target {
    pub(super) catalog: Catalog,
    pub(crate) warehouse: String,
    pub(super) separator: String,
}

impl Target {
    pub(crate) async fn open(catalog: Catalog, warehouse: String) -> Result<Self, ClientError> {
        let separator = catalog.separator(&warehouse).await;
        let separator = separator.map_err(|error| match error.code() {
            "NoSuchWarehouseException" => error.with_remedy(
                "make the bucket with the tables' files a warehouse: `lakeport table warehouse create ALIAS/BUCKET --upgrade-existing`",
            ),
            _ => error,
        })?;
        Ok(Self { catalog, warehouse, separator })
    }

    pub(super) fn holds(&self, path: &str) -> bool {
        format!("{}/", canonical(path)).starts_with(&format!("s3://{}/", self.warehouse))
    }

    pub(crate) async fn load(&self, item: &Item) -> Result<Option<Value>, ClientError> {
        let namespace = item.levels.join(&self.separator);
        let list = format!("{}s", item.kind.noun());
        let mut path = vec![self.warehouse.as_str(), "namespaces", &namespace];
        path.extend(item.name.iter().flat_map(|name| [list.as_str(), name]));
        match self.catalog.get(&path, item.load_query()).await {
            Err(error) if error.code().starts_with("NoSuch") => Ok(None),
            loaded => loaded.map(Some),
        }
    }

    /// The access key, secret key and session token that the catalog vends for a table, if it does.
    pub(crate) async fn vended_credentials(&self, item: &Item) -> Option<[String; 3]> {
        let namespace = item.levels.join(&self.separator);
        let name = item.name.as_deref()?;
        let path =
            [self.warehouse.as_str(), "namespaces", &namespace, "tables", name, "credentials"];
        let vended: Value = self.catalog.get(&path, &[]).await.ok()?;
        keys_in(&vended["storage-credentials"][0]["config"])
    }

    /// Registers a table, or moves it on from the metadata file `expected`.
    pub(crate) async fn register(
        &self,
        item: &Item,
        file: &str,
        expected: Option<&str>,
    ) -> Result<(), ClientError> {
        let path = [&self.warehouse, "namespaces", &item.levels.join(&self.separator), "register"];
        let mut request = json!({ "name": item.name, "metadata-location": file, "overwrite": expected.is_some() });
        if let Some(expected) = expected {
            request["expected-metadata-location"] = expected.into();
        }
        self.catalog.change(Method::POST, &path, &[], &request).await.map(drop)
    }

    pub(crate) async fn pointer(&self, table: &Item) -> Result<Option<Pointer>, ClientError> {
        self.load(table).await?.map(|loaded| Pointer::of(&loaded, Kind::Table)).transpose()
    }

    pub(crate) async fn rename(&self, from: &Item, to: &Item) -> Result<(), ClientError> {
        let identifier = |item: &Item| json!({ "namespace": item.levels, "name": item.name });
        let request = json!({ "source": identifier(from), "destination": identifier(to) });
        let path = [self.warehouse.as_str(), "tables", "rename"];
        self.catalog.change(Method::POST, &path, &[], &request).await.map(drop)
    }

    /// Creates a namespace and those around it, unless they exist.
    pub(crate) async fn create_namespace(&self, levels: &[String]) -> Result<(), ClientError> {
        let mut missing = Vec::new();
        for namespace in Item::namespaces(levels).rev() {
            if self.load(&namespace).await?.is_some() {
                break;
            }
            missing.push(namespace);
        }
        let path = [self.warehouse.as_str(), "namespaces"];
        for namespace in missing.iter().rev() {
            let request = json!({ "namespace": namespace.levels });
            match self.catalog.change(Method::POST, &path, &[], &request).await {
                Err(error) if error.code() != "AlreadyExistsException" => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// The tables of all namespaces that the caller may list.
    pub(crate) async fn tables(&self) -> Result<Vec<Item>, ClientError> {
        let warehouse = self.warehouse.as_str();
        let mut tables = Vec::new();
        let mut pending: Vec<Vec<String>> = vec![Vec::new()];
        while let Some(levels) = pending.pop() {
            let joined = levels.join(&self.separator);
            let parent = (!levels.is_empty()).then_some(("parent", joined.as_str()));
            let inner =
                self.list(&[warehouse, "namespaces"], parent.as_slice(), "namespaces").await?;
            pending.extend(inner.into_iter().filter_map(|one| serde_json::from_value(one).ok()));
            if levels.is_empty() {
                continue;
            }
            let path = [warehouse, "namespaces", &joined, "tables"];
            for listed in self.list(&path, &[], "identifiers").await? {
                let name = listed["name"].as_str().map(str::to_owned);
                tables.push(Item { kind: Kind::Table, levels: levels.clone(), name });
            }
        }
        Ok(tables)
    }

    /// A list without a page token is complete.
    async fn list(
        &self,
        path: &[&str],
        query: &[(&str, &str)],
        field: &str,
    ) -> Result<Vec<Value>, ClientError> {
        match self.catalog.get(path, query).await {
            Ok(mut page) => Ok(serde_json::from_value(page[field].take()).unwrap_or_default()),
            Err(ClientError::Refused { status: 403 | 404, .. }) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }
}
