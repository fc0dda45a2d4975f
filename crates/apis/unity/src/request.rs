//! The names and bodies of requests, and the rows that the names stand for.

use lakeport_catalog::extension::{CatalogRequest, Error, Kind, Name, On, Warehouse};
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::{EntryKind, EntryRow};
use serde::de::DeserializeOwned;

/// The rows that a scan of the control state reads at once.
pub(crate) const BATCH: usize = 1_000;

pub(crate) struct TableName {
    pub(crate) catalog: String,
    /// The one level of the namespace.
    pub(crate) levels: [String; 1],
    pub(crate) table: String,
}

/// A Delta entry on which the caller is authorised.
pub(crate) struct Table {
    pub(crate) view: ControlView,
    pub(crate) warehouse: Warehouse,
    pub(crate) row: EntryRow,
}

impl TableName {
    pub(crate) fn new(catalog: &str, schema: &str, table: &str) -> Result<Self, Error> {
        if table.is_empty() {
            return Err(Error::malformed("the table's name is empty"));
        }
        Ok(Self {
            catalog: catalog.to_owned(),
            levels: levels_of(schema)?,
            table: table.to_owned(),
        })
    }

    /// Parses `CATALOG.SCHEMA.TABLE`. Only the table's name may have dots.
    pub(crate) fn parse(full_name: &str) -> Result<Self, Error> {
        match full_name.splitn(3, '.').collect::<Vec<_>>()[..] {
            [catalog, schema, table] => Self::new(catalog, schema, table),
            _ => Err(Error::malformed(format!("{full_name:?} is not CATALOG.SCHEMA.TABLE"))),
        }
    }

    pub(crate) fn name(&self) -> Name<'_> {
        Name::delta(&self.levels, &self.table)
    }

    /// Looks up the table, and checks that the caller may perform the route's action on it. An Iceberg table counts as missing,
    /// because Unity's clients can't read one.
    pub(crate) async fn find(&self, req: &CatalogRequest) -> Result<Table, Error> {
        let view = req.api.view().await?;
        let warehouse = find_warehouse(req, &view, &self.catalog).await?;
        let name = self.name();
        let row = req.table(&view, &warehouse, &name, req.action).await?;
        if row.kind() != EntryKind::EntryDelta {
            let message = format!(
                "{name} is an Iceberg table, and this API has only Delta tables: use the Iceberg catalog at /_iceberg"
            );
            return Err(Error::new(Kind::NoSuchTable, message));
        }
        Ok(Table { view, warehouse, row })
    }
}

/// Whether a namespace is a schema. A dot would make the full names of its tables ambiguous.
pub(crate) fn is_schema(levels: &[String]) -> bool {
    matches!(levels, [level] if !level.is_empty() && !level.contains('.'))
}

pub(crate) fn levels_of(schema: &str) -> Result<[String; 1], Error> {
    let levels = [schema.to_owned()];
    if is_schema(&levels) {
        return Ok(levels);
    }
    Err(Error::malformed(format!(
        "{schema:?} is not a schema: Unity's names reach only namespaces of one level and without a dot. Move the table \
         into one with `lakeport table rename`"
    )))
}

/// Looks up a warehouse. Only a caller who may perform the route's action there learns that it is missing.
pub(crate) async fn find_warehouse(
    req: &CatalogRequest,
    view: &ControlView,
    name: &str,
) -> Result<Warehouse, Error> {
    if let Some(row) = view.warehouse(name)? {
        return Warehouse::of(row);
    }
    req.may(req.action, On::Warehouse(name)).await?;
    Err(Error::new(Kind::NoSuchWarehouse, format!("Warehouse does not exist: {name}")))
}

pub(crate) fn required<'a>(req: &'a CatalogRequest, parameter: &str) -> Result<&'a str, Error> {
    let value = req.query(parameter).filter(|value| !value.is_empty());
    value.ok_or_else(|| Error::malformed(format!("the parameter {parameter} is missing")))
}

pub(crate) fn body<T: DeserializeOwned>(req: &CatalogRequest) -> Result<T, Error> {
    serde_json::from_slice(&req.body)
        .map_err(|error| Error::malformed(format!("the request body is invalid: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_name_of_the_table_has_dots() {
        let name = TableName::parse("lake.sales.orders.v2").unwrap();
        assert_eq!([&name.catalog, &name.levels[0], &name.table], ["lake", "sales", "orders.v2"]);
        for bad in ["", "lake", "lake.sales", "lake..orders", "lake.sales."] {
            assert!(TableName::parse(bad).is_err(), "{bad}");
        }
        assert!(levels_of("a.b").is_err());
    }
}
