//! Which statistics of each column go into a table's metadata: `write.metadata.metrics.*` and `delta.dataSkipping*`.

use super::WriteError;
use super::properties::{Properties, invalid, parse};
use lakeport_iceberg_format::{Column, ColumnType, SimpleType, SortOrder};
use lakeport_table_read::delta_schema::{Field, Kind};

pub(super) const METRICS: &str = "write.metadata.metrics.";
pub(super) const PREFIX_LENGTH: &str = "delta.dataSkippingStringPrefixLength";

/// The mode of the first columns of a table that sets none, and how many columns get it.
const ICEBERG_DEFAULT: (Mode, usize) = (Mode::Truncate(16), 100);
const DELTA_DEFAULT: (Mode, usize) = (Mode::Truncate(32), 32);

/// The Parquet writer's own limit for bounds in footers.
const FOOTER_BOUND_BYTES: usize = 64;

/// How much of a column's statistics is recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    None,
    Counts,
    /// Bounds of at most so many characters or bytes.
    Truncate(usize),
    Full,
}

#[derive(Clone, Debug)]
pub(crate) struct ColumnSpec {
    /// Its path in data files.
    pub(super) path: Vec<String>,
    pub(super) mode: Mode,
    /// Of an Iceberg column, the field id and type.
    pub(super) field: Option<(i32, SimpleType)>,
    /// The spellings by which Iceberg's properties name it, such as `items.element.sku` and `items.sku`.
    pub(super) names: Vec<String>,
}

impl ColumnSpec {
    /// A column of a Delta table, in the Iceberg metadata that is generated for it.
    pub(crate) fn converted(path: Vec<String>, id: i32, kind: SimpleType) -> Self {
        Self { path, mode: DELTA_DEFAULT.0, field: Some((id, kind)), names: Vec::new() }
    }
}

/// The name that data files have for an Iceberg column; `None` if they lack it.
pub(super) type StoredName<'a> = &'a dyn Fn(&Column<'_>) -> Option<String>;

impl Mode {
    fn parse(name: &str, value: &str) -> Result<Self, WriteError> {
        let mode = match value.trim().to_ascii_lowercase().as_str() {
            "none" => Some(Self::None),
            "counts" => Some(Self::Counts),
            "full" => Some(Self::Full),
            other => other
                .strip_prefix("truncate(")
                .and_then(|rest| rest.strip_suffix(')')?.parse().ok())
                .filter(|length| *length > 0)
                .map(Self::Truncate),
        };
        mode.ok_or_else(|| invalid(name, value, "none, counts, truncate(LENGTH) or full"))
    }
}

/// The length of bounds in Parquet footers that is enough for every mode that a table sets; `None` for no limit.
pub(super) fn footer_bound_bytes(properties: Properties<'_>) -> Option<usize> {
    let mut all = properties.0.iter();
    all.try_fold(FOOTER_BOUND_BYTES, |bytes, (name, value)| {
        let length = match Mode::parse(name, value) {
            Ok(Mode::Full) if name.starts_with(METRICS) => return None,
            Ok(Mode::Truncate(length)) if name.starts_with(METRICS) => length,
            _ if name == PREFIX_LENGTH => value.trim().parse().unwrap_or(0),
            _ => 0,
        };
        // A character has up to four bytes.
        Some(bytes.max(length.saturating_mul(4)))
    })
}

/// The primitive columns of an Iceberg schema, with their modes as Iceberg's Java library resolves them.
pub(super) fn of_iceberg(
    properties: Properties<'_>,
    columns: &[Column<'_>],
    order: &SortOrder,
    stored_name: StoredName<'_>,
) -> Result<Vec<ColumnSpec>, WriteError> {
    let default = properties.get("write.metadata.metrics.default");
    let default = default.map(|(name, value)| Mode::parse(name, value)).transpose()?;
    let n_inferred = properties.get("write.metadata.metrics.max-inferred-column-defaults");
    let n_inferred = parse(n_inferred, "a number of columns", |_| true)?;
    let is_sorted = |id: i32| {
        let mut fields = order.fields().iter();
        fields.any(|field| field.source_ids == [id] && !field.transform.starts_with("bucket"))
    };
    let primitives = columns.iter().filter_map(|column| match column.kind {
        ColumnType::Simple(name) => Some((column, SimpleType::parse(name))),
        _ => None,
    });
    // The columns directly in a struct get inferred metrics before those nested deeper in it.
    let mut primitives: Vec<_> = primitives.collect();
    primitives.sort_by_key(|(column, _)| column.parent);
    let mut specs = Vec::with_capacity(primitives.len());
    for (rank, (column, kind)) in primitives.into_iter().enumerate() {
        let names = property_names(columns, column).to_vec();
        let inferred = if rank < n_inferred.unwrap_or(ICEBERG_DEFAULT.1) {
            ICEBERG_DEFAULT.0
        } else {
            Mode::None
        };
        let own = properties.of_column("write.metadata.metrics.column.", &names);
        let mode = match (own, default.unwrap_or(inferred)) {
            (Some((name, value)), _) => Mode::parse(name, value)?,
            (None, Mode::None | Mode::Counts) if is_sorted(column.id) => ICEBERG_DEFAULT.0,
            (None, mode) => mode,
        };
        specs.extend(stored_path(columns, column, stored_name).map(|path| ColumnSpec {
            path,
            mode,
            field: Some((column.id, kind)),
            names,
        }));
    }
    Ok(specs)
}

/// The full name, and the one without the structs that are elements of lists or values of maps.
fn property_names(columns: &[Column<'_>], column: &Column<'_>) -> [String; 2] {
    let name = column.name;
    let Some(parent) = column.parent.map(|at| &columns[at]) else {
        return [name.to_owned(), name.to_owned()];
    };
    let [full, short] = property_names(columns, parent);
    let is_omitted =
        parent.kind != ColumnType::Struct && column.kind == ColumnType::Struct && name != "key";
    if is_omitted {
        [format!("{full}.{name}"), short]
    } else {
        [format!("{full}.{name}"), format!("{short}.{name}")]
    }
}

fn stored_path(
    columns: &[Column<'_>],
    column: &Column<'_>,
    stored_name: StoredName<'_>,
) -> Option<Vec<String>> {
    let mut path = Vec::new();
    if let Some(parent) = column.parent.map(|at| &columns[at]) {
        path = stored_path(columns, parent, stored_name)?;
        match parent.kind {
            ColumnType::List => path.push("list".to_owned()),
            ColumnType::Map => path.push("key_value".to_owned()),
            _ => {}
        }
    }
    path.push(stored_name(column)?);
    Some(path)
}

/// The leaves of the columns that the files of a Delta table hold. As in Spark, an array or a map counts as one.
pub(super) fn of_delta<'a>(
    properties: Properties<'_>,
    fields: impl Iterator<Item = &'a Field>,
    stored_name: fn(&Field) -> &String,
) -> Result<Vec<ColumnSpec>, WriteError> {
    let bounded = properties.size(PREFIX_LENGTH)?;
    let bounded = bounded.map_or(DELTA_DEFAULT.0, Mode::Truncate);
    let n_indexed = properties.get("delta.dataSkippingNumIndexedCols");
    let n_indexed = parse(n_indexed, "a number, or -1 for all", |n: &i64| *n >= -1)?;
    let n_indexed = n_indexed.map_or(DELTA_DEFAULT.1, |n| n.try_into().unwrap_or(usize::MAX));
    let chosen = properties.get("delta.dataSkippingStatsColumns");
    let chosen = chosen.map(|(name, list)| {
        column_list(list).ok_or_else(|| invalid(name, list, "column names separated by commas"))
    });
    let chosen = chosen.transpose()?;
    let mut leaves = Vec::new();
    fields.for_each(|field| add_leaves(field, &[], &mut leaves));
    let specs = leaves.into_iter().enumerate().map(|(rank, fields)| {
        let name: Vec<String> = fields.iter().map(|f| f.name.to_lowercase()).collect();
        let is_indexed = match &chosen {
            Some(chosen) => chosen.iter().any(|prefix| name.starts_with(prefix)),
            None => rank < n_indexed,
        };
        ColumnSpec {
            path: fields.iter().map(|f| stored_name(f).clone()).collect(),
            mode: if is_indexed { bounded } else { Mode::None },
            field: None,
            names: Vec::new(),
        }
    });
    Ok(specs.collect())
}

fn add_leaves<'a>(field: &'a Field, outer: &[&'a Field], leaves: &mut Vec<Vec<&'a Field>>) {
    let path = [outer, &[field]].concat();
    match &field.kind {
        Kind::Struct(inner) => inner.iter().for_each(|f| add_leaves(f, &path, leaves)),
        _ => leaves.push(path),
    }
}

/// Parses dotted names, separated by commas and quoted by backticks, into lower case; `None` if a quote is not closed.
fn column_list(text: &str) -> Option<Vec<Vec<String>>> {
    let mut all = vec![vec![String::new()]];
    let mut is_quoted = false;
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            // Inside of quotes, two backticks stand for one.
            '`' if !is_quoted || chars.next_if_eq(&'`').is_none() => is_quoted = !is_quoted,
            ',' if !is_quoted => all.push(vec![String::new()]),
            '.' if !is_quoted => all.last_mut()?.push(String::new()),
            c if c.is_whitespace() && !is_quoted => {}
            c => all.last_mut()?.last_mut()?.push(c),
        }
    }
    let lower = |path: &Vec<String>| path.iter().map(|name| name.to_lowercase()).collect();
    (!is_quoted).then(|| all.iter().map(lower).collect())
}
