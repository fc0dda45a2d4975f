//! Iceberg tables. A new table is created empty; from there, creating, appending and overwriting are the same single commit.

mod commit;
mod correct;
mod layout;
mod schema;

pub use correct::iceberg_version;
pub(super) use layout::new_spec;

use super::correction::NO_TABLE;
use super::prepare::Preparation;
use super::schema::Target;
use super::{CatalogClient, ImportError, Mode, Outcome, prepare};
use commit::Append;
use lakeport_diagnostics::{Advice, Warning};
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
            let text = format!(
                "table '{}' was created. If `lakeport table show` finds no rows in it, repeat the command with --append, or \
                 delete the table with `lakeport table remove --purge`",
                self.name
            );
            reporter.warning(&Warning::new(Advice::EmptyTableLeft, text));
        }
        Ok(prepared.summary(Some(imported?)))
    }

    /// Appends to the table, overwrites it or corrects it.
    pub(super) async fn update(self, mut preparation: Preparation) -> Outcome {
        let mode = preparation.mode;
        if mode == Mode::Overwrite && !self.catalog.exists().await? {
            preparation.start_from(self.name, NO_TABLE.to_owned())?;
            return Box::pin(self.create(preparation)).await;
        }
        let metadata = Metadata(self.catalog.load().await?);
        preparation.start_from(self.name, iceberg_version(&metadata.0))?;
        if mode == Mode::Describe {
            return Box::pin(self.set_descriptions(&metadata, preparation)).await;
        }
        let unsupported = |why: &str| ImportError::unsupported(self.name, why);
        if metadata.0["format-version"] == 1 {
            return Err(unsupported(
                "it has Iceberg format version 1 (set its property format-version to 2 to upgrade it)",
            ));
        }
        let restored = match mode {
            Mode::Undo => Some(self.plan_undo(&metadata, &mut preparation)?),
            _ => self.plan_types(&metadata, &mut preparation).map(|()| None)?,
        };
        if mode == Mode::Convert && !preparation.replaces_files() {
            return Ok(preparation.without_rows());
        }
        let mut append = Append::new(&self, &metadata, preparation.replaces_files())?;
        (append.is_exclusive, append.restored) = (preparation.is_exclusive(), restored);
        append.inherit_encryption().await?;
        append.describe(&mut preparation)?;
        let is_dry = preparation.is_dry;
        let reporter = Arc::clone(&preparation.reporter);
        let prepared = prepare(preparation).await?;
        if is_dry {
            return Ok(prepared.summary(None));
        }
        let mut imported = append.run(&prepared, &*reporter).await?;
        imported.is_overwrite &= mode == Mode::Overwrite;
        Ok(prepared.summary(Some(imported)))
    }

    fn target(&self, schema: &Value) -> Result<Target, ImportError> {
        schema::target(schema).map_err(|why| ImportError::unsupported(self.name, &why))
    }
}
