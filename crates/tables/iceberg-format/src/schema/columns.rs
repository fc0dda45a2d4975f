use crate::error::Error;
use crate::json::{Json, Object};

/// A field of a schema at any depth, including list elements, map keys and map values.
#[derive(Clone, Debug, PartialEq)]
pub struct Column<'a> {
    /// Its field id, unique in the schema and never reused in the table.
    pub id: i32,
    /// The index of its parent in the same list.
    pub parent: Option<usize>,
    /// Its name; `element`, `key` and `value` inside of lists and maps.
    pub name: &'a str,
    /// Whether it is never null.
    pub required: bool,
    pub kind: ColumnType<'a>,
    /// Its documentation string.
    pub doc: Option<&'a str>,
    /// `initial-default`: the value in rows that were written before the field was added, exactly as stored.
    pub initial_default: Option<&'a Json>,
    /// `write-default`: the value that writers use if they are given none.
    pub write_default: Option<&'a Json>,
}

/// The type of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnType<'a> {
    /// A primitive or variant type, by its name in the schema.
    Simple(&'a str),
    /// A struct, whose fields follow in the list.
    Struct,
    /// A list, with the field `element`.
    List,
    /// A map, with the fields `key` and `value`.
    Map,
    /// A nested type of a later format version, kept as it is.
    Unknown,
}

impl ColumnType<'_> {
    /// Whether it is a primitive type, as source columns and identifier fields must be. A variant is not.
    pub(crate) fn is_primitive(self) -> bool {
        matches!(self, Self::Simple(name) if !name.eq_ignore_ascii_case("variant"))
    }
}

/// The fields of a struct type at any depth, each after its parent.
pub(super) fn of(struct_type: &Object) -> Result<Vec<Column<'_>>, Error> {
    let mut columns = Vec::new();
    match struct_type.find("type")? {
        None | Some("struct") => add_fields(struct_type, None, &mut columns)?,
        Some(other) => {
            let reason = format!("a schema must be a struct, not {other:?}");
            return Err(Error::invalid("type", reason));
        }
    }
    Ok(columns)
}

fn add_fields<'a>(
    struct_type: &'a Object,
    parent: Option<usize>,
    columns: &mut Vec<Column<'a>>,
) -> Result<(), Error> {
    for (at, field) in struct_type.need::<&[Json]>("fields")?.iter().enumerate() {
        let added = match field.as_object() {
            Some(field) => add_field(field, parent, columns),
            None => Err(Error::invalid("", "expected an object")),
        };
        added.map_err(|e| e.within(format_args!("fields[{at}]")))?;
    }
    Ok(())
}

fn add_field<'a>(
    field: &'a Object,
    parent: Option<usize>,
    columns: &mut Vec<Column<'a>>,
) -> Result<(), Error> {
    let column = Column {
        id: field.need("id")?,
        parent,
        name: field.need("name")?,
        required: field.need("required")?,
        kind: ColumnType::Unknown,
        doc: field.find("doc")?,
        initial_default: field.get("initial-default"),
        write_default: field.get("write-default"),
    };
    add_column(column, field, "type", columns)
}

/// Adds a field, and those nested in the type that `owner` has under the key `type_name`.
fn add_column<'a>(
    column: Column<'a>,
    owner: &'a Object,
    type_name: &str,
    columns: &mut Vec<Column<'a>>,
) -> Result<(), Error> {
    let at = columns.len();
    columns.push(column);
    let nested = match owner.get(type_name) {
        Some(Json::String(name)) => {
            columns[at].kind = ColumnType::Simple(name);
            return Ok(());
        }
        Some(Json::Object(nested)) => nested,
        _ => return Err(Error::invalid(type_name, "missing: expected a type")),
    };
    let add_inner = |columns: &mut Vec<Column<'a>>| match nested.need("type")? {
        "struct" => {
            columns[at].kind = ColumnType::Struct;
            add_fields(nested, Some(at), columns)
        }
        "list" => {
            columns[at].kind = ColumnType::List;
            let required = nested.need("element-required")?;
            add_element(nested, "element", required, at, columns)
        }
        "map" => {
            columns[at].kind = ColumnType::Map;
            let required = nested.need("value-required")?;
            add_element(nested, "key", true, at, columns)?;
            add_element(nested, "value", required, at, columns)
        }
        _ => Ok(()),
    };
    add_inner(columns).map_err(|e| e.within(type_name))
}

/// Adds the element of a list, or the key or value of a map.
fn add_element<'a>(
    nested: &'a Object,
    name: &'static str,
    required: bool,
    parent: usize,
    columns: &mut Vec<Column<'a>>,
) -> Result<(), Error> {
    let column = Column {
        id: nested.need(&format!("{name}-id"))?,
        parent: Some(parent),
        name,
        required,
        kind: ColumnType::Unknown,
        doc: None,
        initial_default: None,
        write_default: None,
    };
    add_column(column, nested, name, columns)
}
