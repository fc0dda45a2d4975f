//! The schema string of a Delta table as a tree of typed fields.
//!
//! Everything that needs the types of a Delta schema reads it with [`parse`]. The tree keeps all field metadata, and its
//! depth is bounded, so callers may recurse over it.

use crate::error::Error;
use crate::geospatial::GeoType;
use crate::matching::{ELEMENT, KEY, Key, VALUE, position};
use crate::schema::ColumnMapping;
use arrow::datatypes::{DataType, Field as ArrowField, Fields, TimeUnit};
use lakeport_diagnostics::Code;
use serde_json::{Map, Value};
use std::sync::Arc;

/// Types that are nested deeper are refused, so that recursion over a schema can't overflow the stack.
const DEPTH_MAX: usize = 64;
/// The JSON parser, which the kernel uses too, stops at 127 levels. A struct takes three of them, and a column four.
const STRUCT_DEPTH_MAX: usize = 41;

/// A column at any depth, or the element of an array, or the key or value of a map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    /// Its logical name; `element`, `key` or `value` in an array or map.
    pub name: String,
    /// Its name in data files, statistics and partition values.
    pub physical: String,
    /// Its field id, only where data files are read by field id.
    pub id: Option<i32>,
    pub kind: Kind,
    pub is_nullable: bool,
    /// Whether its strings are compared by a collation.
    pub is_collated: bool,
    /// All of its metadata, unknown keys included.
    pub metadata: Map<String, Value>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// By its name in the schema, such as `long` or `decimal(10,2)`. The name may be an unknown one.
    Primitive(String),
    Struct(Vec<Field>),
    /// A variant, with the fields of its binary encoding.
    Variant(Vec<Field>),
    Array(Box<Field>),
    Map(Box<[Field; 2]>),
}

/// How `timestamp_ntz` is represented in Arrow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalTimes {
    /// As a timestamp without a time zone.
    Kept,
    /// As a `timestamp` that shows the same time in UTC.
    AsUtc,
}

/// The top-level columns of a schema. Column mapping annotations count only as far as `mapping` uses them.
pub fn parse(schema: &str, mapping: ColumnMapping) -> Result<Vec<Field>, Error> {
    let json = parse_json(schema)?;
    parse_fields(&json, mapping, 0)
}

fn parse_json(schema: &str) -> Result<Value, Error> {
    serde_json::from_str(schema).map_err(|error| {
        if error.to_string().starts_with("recursion limit") {
            too_deep()
        } else {
            invalid("is not valid JSON")
        }
    })
}

fn too_deep() -> Error {
    invalid(&format!(
        "is nested too deeply: the limit is {DEPTH_MAX} levels, or {STRUCT_DEPTH_MAX} of structs; flatten its columns"
    ))
}

fn invalid(what: &str) -> Error {
    Error::InvalidLog { what: format!("the schema {what}") }
}

fn parse_fields(json: &Value, mapping: ColumnMapping, depth: usize) -> Result<Vec<Field>, Error> {
    let parse_field = |json: &Value| {
        let name = json["name"].as_str();
        let name = name.ok_or_else(|| invalid("has a field without a name"))?;
        let mut field = Field::new(name, parse_kind(&json["type"], mapping, depth)?);
        field.is_nullable = json["nullable"] != false;
        field.metadata = json["metadata"].as_object().cloned().unwrap_or_default();
        field.is_collated = field.metadata.contains_key("__COLLATIONS");
        if mapping != ColumnMapping::None {
            field.physical = field.mapping_name().unwrap_or(name).to_owned();
        }
        field.id = field.mapping_id().filter(|_| mapping == ColumnMapping::Id);
        Ok(field)
    };
    let fields = json["fields"].as_array();
    let fields = fields.ok_or_else(|| invalid("has a struct without fields"))?;
    fields.iter().map(parse_field).collect()
}

fn parse_kind(json: &Value, mapping: ColumnMapping, depth: usize) -> Result<Kind, Error> {
    if depth > DEPTH_MAX {
        return Err(too_deep());
    }
    let element = |name: &str, key: &str, is_nullable: bool| {
        parse_kind(&json[key], mapping, depth + 1)
            .map(|kind| Field { is_nullable, ..Field::new(name, kind) })
    };
    Ok(match (json.as_str(), json["type"].as_str()) {
        (Some("variant"), _) => {
            let encoding = ["metadata", "value"].map(|name| Field::primitive(name, "binary"));
            Kind::Variant(encoding.into())
        }
        (Some(name), _) => Kind::Primitive(name.to_owned()),
        (_, Some("struct")) => Kind::Struct(parse_fields(json, mapping, depth + 1)?),
        (_, Some("array")) => {
            let is_nullable = json["containsNull"] != false;
            Kind::Array(Box::new(element(ELEMENT, "elementType", is_nullable)?))
        }
        (_, Some("map")) => Kind::Map(Box::new([
            element(KEY, "keyType", false)?,
            element(VALUE, "valueType", json["valueContainsNull"] != false)?,
        ])),
        _ => return Err(invalid("has a field with a missing or unknown type")),
    })
}

/// A schema string with only the field metadata that `is_kept` accepts. All else stays, unknown properties too.
pub fn retain_metadata(schema: &str, is_kept: fn(&str, &Value) -> bool) -> Result<String, Error> {
    fn retain(json: &mut Value, is_kept: fn(&str, &Value) -> bool) {
        match json {
            Value::Object(object) => object.iter_mut().for_each(|(key, inner)| match inner {
                Value::Object(metadata) if key == "metadata" => {
                    metadata.retain(|k, v| is_kept(k, v))
                }
                inner => retain(inner, is_kept),
            }),
            Value::Array(items) => items.iter_mut().for_each(|item| retain(item, is_kept)),
            _ => {}
        }
    }
    let mut json: Value = parse_json(schema)?;
    retain(&mut json, is_kept);
    Ok(json.to_string())
}

/// The position of the field that a user named. See [`position`] for the case rule.
pub fn find(fields: &[Field], name: &str) -> Option<usize> {
    position(fields.iter().map(|field| field.name.as_str()), name)
}

impl Field {
    fn new(name: &str, kind: Kind) -> Self {
        Self {
            name: name.to_owned(),
            physical: name.to_owned(),
            id: None,
            kind,
            is_nullable: true,
            is_collated: false,
            metadata: Map::new(),
        }
    }

    /// A nullable field of a primitive type, without metadata.
    pub fn primitive(name: &str, type_name: &str) -> Self {
        Self::new(name, Kind::Primitive(type_name.to_owned()))
    }

    /// The fields of a struct or variant, the element of an array, or the key and value of a map.
    pub fn children(&self) -> &[Self] {
        match &self.kind {
            Kind::Primitive(_) => &[],
            Kind::Struct(fields) | Kind::Variant(fields) => fields,
            Kind::Array(element) => std::slice::from_ref(element),
            Kind::Map(entry) => &entry[..],
        }
    }

    pub fn children_mut(&mut self) -> &mut [Self] {
        match &mut self.kind {
            Kind::Primitive(_) => &mut [],
            Kind::Struct(fields) | Kind::Variant(fields) => fields,
            Kind::Array(element) => std::slice::from_mut(element),
            Kind::Map(entry) => &mut entry[..],
        }
    }

    /// Visits the field and all fields in it, parents first.
    pub fn walk(&self, visit: &mut dyn FnMut(&Self)) {
        visit(self);
        for child in self.children() {
            child.walk(visit);
        }
    }

    /// The name of its primitive type, or `struct`, `variant`, `array` or `map`.
    pub fn type_name(&self) -> &str {
        match &self.kind {
            Kind::Primitive(name) => name,
            Kind::Struct(_) => "struct",
            Kind::Variant(_) => "variant",
            Kind::Array(_) => "array",
            Kind::Map(_) => "map",
        }
    }

    pub fn is(&self, type_name: &str) -> bool {
        self.type_name() == type_name
    }

    pub fn geo_type(&self) -> Option<GeoType<'_>> {
        GeoType::parse(self.type_name())
    }

    /// Whether it or a field in it is a variant, a geometry or a geography.
    pub fn has_variant_or_geo(&self) -> bool {
        self.is("variant")
            || self.geo_type().is_some()
            || self.children().iter().any(Self::has_variant_or_geo)
    }

    pub fn comment(&self) -> Option<&str> {
        self.metadata.get("comment")?.as_str()
    }

    /// The column mapping id in its metadata, whatever the table's mode.
    pub fn mapping_id(&self) -> Option<i32> {
        let id = self.metadata.get("delta.columnMapping.id")?.as_i64()?;
        id.try_into().ok()
    }

    /// The physical name in its metadata, whatever the table's mode.
    pub fn mapping_name(&self) -> Option<&str> {
        let name = self.metadata.get("delta.columnMapping.physicalName");
        name?.as_str()
    }

    /// What identifies it in data files.
    pub fn key(&self) -> Key<'_> {
        Key::new(&self.physical, self.id)
    }

    /// The field as rewritten files have it: under its logical name, and nullable unless it is a
    /// map key. Fails with [`Error::Unsupported`] for an unknown primitive type.
    pub fn to_arrow(&self, times: LocalTimes) -> Result<ArrowField, Error> {
        let kind = match &self.kind {
            Kind::Primitive(name) => arrow_type(name, times).ok_or_else(|| Error::Unsupported {
                what: format!(
                    "column '{}' has type {name}, which can't be rewritten; {}",
                    self.name,
                    Code::UnreadableColumn.advice()
                ),
            })?,
            Kind::Variant(_) => crate::variant::data_type(),
            Kind::Struct(fields) => {
                let fields = fields.iter().map(|field| field.to_arrow(times));
                DataType::Struct(fields.collect::<Result<Fields, _>>()?)
            }
            Kind::Array(element) => DataType::List(Arc::new(element.to_arrow(times)?)),
            Kind::Map(entry) => {
                let key = entry[0].to_arrow(times)?.with_nullable(false);
                let entry = DataType::Struct(vec![key, entry[1].to_arrow(times)?].into());
                DataType::Map(Arc::new(ArrowField::new("key_value", entry, false)), false)
            }
        };
        Ok(ArrowField::new(&self.name, kind, true))
    }
}

pub fn arrow_type(name: &str, times: LocalTimes) -> Option<DataType> {
    Some(match name {
        "boolean" => DataType::Boolean,
        "byte" => DataType::Int8,
        "short" => DataType::Int16,
        "integer" => DataType::Int32,
        "long" => DataType::Int64,
        "float" => DataType::Float32,
        "double" => DataType::Float64,
        "string" => DataType::Utf8,
        "binary" => DataType::Binary,
        _ if GeoType::parse(name).is_some() => DataType::Binary,
        "date" => DataType::Date32,
        "void" => DataType::Null,
        "timestamp_ntz" if times == LocalTimes::Kept => {
            DataType::Timestamp(TimeUnit::Microsecond, None)
        }
        "timestamp" | "timestamp_ntz" => {
            DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()))
        }
        _ => {
            let digits = name.strip_prefix("decimal(")?.strip_suffix(')')?;
            let (precision, scale) = digits.split_once(',')?;
            DataType::Decimal128(precision.trim().parse().ok()?, scale.trim().parse().ok()?)
        }
    })
}
