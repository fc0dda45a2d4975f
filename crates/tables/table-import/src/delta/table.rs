//! Decides whether a plain append keeps the rules of a Delta table.

use super::super::columns::{Column, Kind};
use super::super::schema::Target;
use super::super::types::parse_kind;
use lakeport_table_read::delta_schema::{self, Field, Kind as DeltaKind};
use lakeport_table_read::{ColumnMapping, TableSnapshot};
use lakeport_table_write::low_level::{COMMON_FEATURES, WRITER_VERSION_MAX};

/// A further writer feature that asks nothing of an append: new files need not be clustered.
const CLUSTERING: &str = "clustering";
/// Keys in a field's metadata that put a rule on its values.
const COLUMN_RULES: [(&str, &str); 4] = [
    ("delta.invariants", "has a constraint"),
    ("delta.generationExpression", "is generated"),
    ("delta.identity.start", "is an identity column"),
    ("__CHAR_VARCHAR_TYPE_STRING", "has a length limit"),
];

/// The error says why a writer that knows these features cannot commit to the table.
pub(super) fn check_protocol(
    table: &TableSnapshot,
    is_known: fn(&str) -> bool,
) -> Result<(), String> {
    let mut features = table.protocol.writer_features.iter().flatten();
    if let Some(feature) = features.find(|feature| !is_known(feature)) {
        return Err(format!("it uses the writer feature {feature}"));
    }
    if table.protocol.min_writer_version > WRITER_VERSION_MAX {
        Err("it needs a newer writer protocol".to_owned())
    } else {
        Ok(())
    }
}

/// The error says why rows cannot be appended to the table.
pub(super) fn target(table: &TableSnapshot) -> Result<Target, String> {
    check_protocol(table, |feature| feature == CLUSTERING || COMMON_FEATURES.contains(&feature))?;
    let mut keys = table.metadata.configuration.keys();
    let blockers = [
        (
            !matches!(
                table
                    .property("delta.columnMapping.mode")
                    .unwrap_or_default()
                    .to_ascii_lowercase()
                    .as_str(),
                "" | "none"
            ),
            "it uses column mapping",
        ),
        (keys.any(|key| key.starts_with("delta.constraints.")), "it has check constraints"),
    ];
    if let Some((_, why)) = blockers.iter().find(|(applies, _)| *applies) {
        return Err((*why).to_owned());
    }
    let fields = delta_schema::parse(&table.metadata.schema_string, ColumnMapping::None);
    let fields = fields.map_err(|error| error.to_string())?;
    let mut target = Target::default();
    target.columns = columns(&fields, &[], &mut target)?;
    Ok(target)
}

/// The fields of a struct. Required fields and defaults are noted in `target`.
fn columns(fields: &[Field], outer: &[String], target: &mut Target) -> Result<Vec<Column>, String> {
    let columns = fields.iter().map(|field| {
        let name = field.name.clone();
        let has = |key: &str| field.metadata.get(key).is_some_and(|v| !v.is_null());
        if let Some((_, rule)) = COLUMN_RULES.iter().find(|(key, _)| has(key)) {
            return Err(format!("column '{name}' {rule}"));
        }
        if outer.is_empty() && has("CURRENT_DEFAULT") {
            target.defaults.insert(name.clone());
        }
        kind(field, field.is_nullable, outer, target).map(|kind| Column { name, kind })
    });
    columns.collect()
}

fn kind(
    field: &Field,
    is_nullable: bool,
    outer: &[String],
    target: &mut Target,
) -> Result<Kind, String> {
    let path = [outer, std::slice::from_ref(&field.name)].concat();
    if !is_nullable {
        target.required.insert(path.clone());
    }
    let mut inner =
        |field: &Field, is_nullable| kind(field, is_nullable, &path, target).map(Box::new);
    Ok(match (&field.kind, field.type_name()) {
        (DeltaKind::Array(element), _) => Kind::List(inner(element, element.is_nullable)?),
        // No file has null keys, so they are no rule of this table.
        (DeltaKind::Map(entry), _) => {
            Kind::Map(inner(&entry[0], true)?, inner(&entry[1], entry[1].is_nullable)?)
        }
        (DeltaKind::Struct(fields), _) => Kind::Struct(columns(fields, &path, target)?),
        (_, "byte") => Kind::Byte,
        (_, "short") => Kind::Short,
        (_, "integer") => Kind::Int,
        (_, "timestamp") => Kind::Timestamp,
        (_, "timestamp_ntz") => Kind::LocalTimestamp,
        (_, other) => parse_kind(other)
            .ok_or_else(|| format!("column '{}' has the type {other}", path.join(".")))?,
    })
}
