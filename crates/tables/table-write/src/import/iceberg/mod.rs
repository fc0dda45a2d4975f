//! Iceberg tables. A new table is created empty; from there, creating, appending and overwriting are the same single commit.

mod commit;
mod layout;
mod schema;

pub(super) use layout::new_spec;

use super::prepare::Preparation;
use super::{CatalogClient, ImportError, Mode, Outcome, prepare};
use commit::Append;
use lakeport_env::Clock;
use lakeport_table_read::TableStore;
use serde_json::{Value, json};
use std::sync::Arc;

pub(super) struct Table<'a> {
    pub(super) name: &'a str,
    pub(super) catalog: &'a dyn CatalogClient,
    pub(super) store: Arc<dyn TableStore>,
    pub(super) clock: Arc<dyn Clock>,
}

/// A table's metadata, as the catalog returns it.
struct Metadata(Value);

impl Metadata {
    /// The element of a list that has this id.
    fn find(&self, list: &str, key: &str, id: &Value) -> &Value {
        let mut all = self.0[list].as_array().into_iter().flatten();
        all.find(|item| item[key] == *id).unwrap_or(&Value::Null)
    }

    fn schema(&self) -> &Value {
        self.find("schemas", "schema-id", &self.0["current-schema-id"])
    }
}

impl Table<'_> {
    pub(super) async fn create(self, preparation: Preparation) -> Outcome {
        if preparation.is_dry {
            return Ok(prepare(preparation).await?.summary(None));
        }
        // Checked before the files are read, which may take hours.
        if self.catalog.exists().await? {
            return Err(ImportError::exists(self.name));
        }
        let reporter = Arc::clone(&preparation.reporter);
        let by = preparation.partition_by.clone();
        let prepared = prepare(preparation).await?;
        let mut request = layout::create_request(&prepared.columns, &by)?;
        request["properties"] = json!(prepared.properties);
        let metadata = Metadata(self.catalog.create(request).await?);
        let append = Append::new(&self, &metadata, false)?.for_new_table();
        let imported = append.run(&prepared, &*reporter).await;
        if imported.is_err() {
            reporter.warning(&format!(
                "table '{}' was created. If `lakeport table show` finds no rows in it, repeat the command with --append, or \
                 delete the table with `lakeport table remove --purge`",
                self.name
            ));
        }
        Ok(prepared.summary(Some(imported?)))
    }

    /// Appends to the table, or overwrites it.
    pub(super) async fn update(self, mut preparation: Preparation) -> Outcome {
        let is_overwrite = preparation.mode == Mode::Overwrite;
        if is_overwrite && !self.catalog.exists().await? {
            return Box::pin(self.create(preparation)).await;
        }
        let metadata = Metadata(self.catalog.load().await?);
        let unsupported = |why: &str| ImportError::unsupported(self.name, why);
        if metadata.0["format-version"] == 1 {
            return Err(unsupported(
                "it has Iceberg format version 1 (set its property format-version to 2 to upgrade it)",
            ));
        }
        let append = Append::new(&self, &metadata, is_overwrite)?;
        append.inherit_encryption().await?;
        append.describe(&mut preparation)?;
        let target = schema::target(metadata.schema()).map_err(|why| unsupported(&why))?;
        preparation.table = Some(target);
        let (is_dry, reporter) = (preparation.is_dry, Arc::clone(&preparation.reporter));
        let prepared = prepare(preparation).await?;
        if is_dry {
            return Ok(prepared.summary(None));
        }
        let imported = append.run(&prepared, &*reporter).await?;
        Ok(prepared.summary(Some(imported)))
    }
}
