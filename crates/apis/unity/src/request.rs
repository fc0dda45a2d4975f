//! The names and bodies of requests, and the rows that the names stand for.

use lakeport_catalog::extension::{CatalogRequest, Error, Kind, Name, On, Warehouse};
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::{EntryKind, EntryRow};
use serde::de::DeserializeOwned;

/// The rows that a scan of the control state reads at once.
pub(crate) const BATCH: usize = 1_000;
/// The longest name of a bucket.
const CATALOG_BYTES_MAX: usize = 63;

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

    /// Parses the `CATALOG.SCHEMA.TABLE` in a request's path.
    pub(crate) async fn in_path(req: &CatalogRequest) -> Result<Self, Error> {
        let full_name = req.param("full_name");
        let view = req.api.view().await?;
        Self::parse(full_name, split_catalog(&view, full_name, 2)?)
    }

    fn parse(full_name: &str, parts: Option<(&str, &str)>) -> Result<Self, Error> {
        match parts.and_then(|(catalog, rest)| Some((catalog, rest.split_once('.')?))) {
            Some((catalog, (schema, table))) => Self::new(catalog, schema, table),
            None => Err(Error::malformed(format!("{full_name:?} is not CATALOG.SCHEMA.TABLE"))),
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

/// Splits a full name into its catalog and at least `n_parts` further parts. Catalogs and tables can both have dots, so the catalog
/// is the shortest warehouse that has the next part as a schema, or else the longest warehouse, or else the first part.
pub(crate) fn split_catalog<'a>(
    view: &ControlView,
    full_name: &'a str,
    n_parts: usize,
) -> Result<Option<(&'a str, &'a str)>, Error> {
    let mut chosen = full_name.split_once('.');
    for (at, _) in full_name.match_indices('.').take_while(|(at, _)| *at <= CATALOG_BYTES_MAX) {
        let catalog = &full_name[..at];
        let rest = &full_name[at + 1..];
        let parts: Vec<&str> = rest.splitn(n_parts + 1, '.').collect();
        if parts.len() < n_parts {
            break;
        }
        if let Some(row) = view.warehouse(catalog)? {
            chosen = Some((catalog, rest));
            if view.namespace(Warehouse::of(row)?.id, &[parts[0].to_owned()])?.is_some() {
                break;
            }
        }
    }
    Ok(chosen)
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
    fn a_schema_has_no_dots() {
        let parse = |name: &str| TableName::parse(name, name.split_once('.'));
        let name = parse("lake.sales.orders.v2").unwrap();
        assert_eq!([&name.catalog, &name.levels[0], &name.table], ["lake", "sales", "orders.v2"]);
        for bad in ["", "lake", "lake.sales", "lake..orders", "lake.sales."] {
            assert!(parse(bad).is_err(), "{bad}");
        }
        assert!(levels_of("a.b").is_err());
    }
}
