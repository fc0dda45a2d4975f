//! Iceberg tables. A new table is created empty; from there, creating and appending are the same single commit.

mod commit;
mod files;
mod schema;

use super::prepare::Preparation;
use super::{Outcome, exists, prepare, unsupported};
use crate::catalog::{Catalog, Entry, Place, parse_entry};
use crate::{ClientError, Context};
use commit::Append;
use reqwest::Method;
use serde_json::{Value, json};

const FORM: &str = "table import FILE... ALIAS/WAREHOUSE/NAMESPACE/TABLE";

/// A table's metadata, as the catalog returns it.
struct Metadata(Value);

impl Metadata {
    async fn load(catalog: &Catalog, place: &Place<'_>) -> Result<Self, ClientError> {
        Ok(Self(
            catalog.get(&place.path(), &[]).await?["metadata"].take(),
        ))
    }

    /// The element of a list that has this id.
    fn find(&self, list: &str, key: &str, id: &Value) -> &Value {
        let mut all = self.0[list].as_array().into_iter().flatten();
        all.find(|item| item[key] == *id).unwrap_or(&Value::Null)
    }

    fn schema(&self) -> &Value {
        self.find("schemas", "schema-id", &self.0["current-schema-id"])
    }

    fn snapshot(&self, id: &Value) -> &Value {
        self.find("snapshots", "snapshot-id", id)
    }

    fn number(&self, key: &str) -> i64 {
        self.0[key].as_i64().unwrap_or_default()
    }

    fn property(&self, key: &str) -> Option<&str> {
        self.0["properties"][key].as_str()
    }

    /// Why this command cannot write to the table.
    fn obstacle(&self) -> Option<&'static str> {
        let spec = self.find("partition-specs", "spec-id", &self.0["default-spec-id"]);
        let is_filled = |list: &Value| list.as_array().is_some_and(|list| !list.is_empty());
        if self.number("format-version") < 2 {
            Some(
                "it has Iceberg format version 1 (set its property format-version to 2 to upgrade it)",
            )
        } else if is_filled(&spec["fields"]) {
            Some("it is partitioned")
        } else if is_filled(&self.0["encryption-keys"])
            || self.property("encryption.key-id").is_some()
        {
            Some("it is encrypted")
        } else {
            None
        }
    }
}

pub(super) async fn create(
    words: &[String],
    preparation: Preparation,
    context: &Context,
) -> Outcome {
    let table = parse_entry(words, FORM)?;
    let catalog = context.catalog(&table.namespace.alias)?;
    let place = Place::of(&catalog, &table, "tables").await?;
    check_name_is_free(&catalog, &place, &table).await?;
    let prepared = prepare(preparation).await?;
    let schema = json!({ "type": "struct", "fields": schema::fields(&prepared.columns, &mut 0) });
    let request = json!({ "name": table.name, "schema": schema });
    let mut created = catalog
        .change(Method::POST, &place.list(), &[], &request)
        .await?;
    let metadata = Metadata(created["metadata"].take());
    let name = table.shown();
    let append = Append::new(&catalog, &place, &name, &metadata)?.for_new_table();
    let imported = append.run(&prepared.files, context.out).await;
    if imported.is_err() {
        context.out.warning(&format!(
            "table '{name}' was created. If `lakeport table show` finds no rows in it, repeat the command with --append, or \
             delete the table with `lakeport table remove --purge`"
        ));
    }
    Ok((prepared, Some(imported?)))
}

/// Checked before the files are read, which may take hours.
async fn check_name_is_free(
    catalog: &Catalog,
    place: &Place<'_>,
    table: &Entry,
) -> Result<(), ClientError> {
    let [warehouse, namespaces, joined, _] = place.list();
    catalog.get(&[warehouse, namespaces, joined], &[]).await?;
    match catalog.get(&place.path(), &[("snapshots", "refs")]).await {
        Ok(_) => Err(exists(&table.shown())),
        Err(error) if error.code() == "NoSuchTableException" => Ok(()),
        Err(error) => Err(error),
    }
}

pub(super) async fn append(
    words: &[String],
    mut preparation: Preparation,
    context: &Context,
) -> Outcome {
    let table = parse_entry(words, FORM)?;
    let catalog = context.catalog(&table.namespace.alias)?;
    let place = Place::of(&catalog, &table, "tables").await?;
    let metadata = Metadata::load(&catalog, &place).await;
    let metadata = metadata.map_err(|error| match error.code() {
        "NoSuchTableException" => error.with_remedy("leave out --append to create the table"),
        _ => error,
    })?;
    let name = table.shown();
    if let Some(why) = metadata.obstacle() {
        return Err(unsupported(&name, why));
    }
    let target = schema::target(metadata.schema()).map_err(|why| unsupported(&name, &why))?;
    preparation.table = Some(target);
    let is_dry = preparation.is_dry;
    let prepared = prepare(preparation).await?;
    if is_dry {
        return Ok((prepared, None));
    }
    let append = Append::new(&catalog, &place, &name, &metadata)?;
    let imported = append.run(&prepared.files, context.out).await?;
    Ok((prepared, Some(imported)))
}
