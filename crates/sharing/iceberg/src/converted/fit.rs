//! Checks that Iceberg readers get the same values from a data file as Delta readers.
//!
//! Delta finds columns by name, or by field id in mode `id`. Iceberg uses the field ids of a file if it has any, and some
//! files keep the ids of a table that their rows came from: then one column would silently be read as another. Iceberg
//! engines also misread some Parquet types.

use lakeport_iceberg_format::SimpleType;
use lakeport_table_read::delta_schema::{Field, Kind};
use lakeport_table_read::low_level::any_id;
use lakeport_table_read::matching::{Basis, Key, Matcher, Rule, field_id};
use lakeport_table_read::{ColumnMapping, Error};
use lakeport_table_write::iceberg_schema::iceberg_type;
use parquet::arrow::parquet_to_arrow_schema;
use parquet::basic::{ConvertedType, LogicalType, Type as Physical};
use parquet::file::metadata::FileMetaData;
use parquet::schema::types::{Type, TypePtr};
use std::collections::HashMap;

const INCOMPATIBLE: &str = "some files store it with an incompatible Parquet type";

const UNANNOTATED: &str = "some files lack Parquet's annotation for the type variant";

const FOREIGN_IDS: &str = "some files have field ids that differ from the table's";

/// Most columns with metrics, as in engines. The metrics of a wide table would be larger than its files.
const MEASURED_MAX: usize = 100;

/// A file that Iceberg readers read correctly.
#[derive(Debug, Default)]
pub(super) struct Fit {
    /// Whether it has INT96 timestamps. Most engines go by the column's type, but `DuckDB` reads them in its session's
    /// time zone.
    pub(super) has_int96: bool,
    /// Whether it has timestamps whose `isAdjustedToUTC` contradicts the table, which `DuckDB` misreads too.
    pub(super) has_vague_times: bool,
    /// Columns with statistics that mean the same to Iceberg, by their path in the file: their ids and types.
    pub(super) measured: HashMap<Vec<String>, (i32, SimpleType)>,
}

/// Compares a file with the columns of its table. Fails with [`Error::Unsupported`] if rows would
/// come out changed.
pub(super) fn check(columns: &[Field], mapping: ColumnMapping, root: &Type) -> Result<Fit, Error> {
    let mut check = Check {
        is_mapped_by_id: mapping == ColumnMapping::Id,
        has_ids: any_id(root),
        fit: Fit::default(),
    };
    check.fields(columns, root, &[])?;
    Ok(check.fit)
}

/// Refuses a file whose embedded Arrow schema has other field ids than its Parquet schema. Clients
/// that are built on Arrow use the former. Fails with [`Error::Unsupported`] if they differ.
pub(super) fn check_note(file: &FileMetaData) -> Result<(), Error> {
    let schema = |key_values| {
        let schema = parquet_to_arrow_schema(file.schema_descr(), key_values);
        schema.map_err(|error| Error::Unsupported {
            what: format!("the schema of some files can't be read: {error}"),
        })
    };
    let embedded = schema(file.key_value_metadata())?;
    let own = schema(None)?;
    let embedded = embedded.flattened_fields();
    let own = own.flattened_fields();
    for (at, field) in embedded.iter().enumerate() {
        let id = field_id(field);
        if id.is_some() && id != own.get(at).and_then(|field| field_id(field)) {
            return Err(Error::Unsupported {
                what: format!("column '{}' would be read wrongly: {FOREIGN_IDS}", field.name()),
            });
        }
    }
    Ok(())
}

struct Check {
    /// Whether Delta readers find columns by field id.
    is_mapped_by_id: bool,
    /// Whether Iceberg readers do.
    has_ids: bool,
    fit: Fit,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stored {
    /// As Iceberg would store them.
    Same,
    /// With fewer bits or digits, as before type widening.
    Narrower,
    /// See [`Fit::has_vague_times`].
    VagueTime,
    /// See [`Fit::has_int96`].
    Int96,
}

fn wrongly_read(column: &Field, why: &str) -> Error {
    Error::Unsupported { what: format!("column '{}' would be read wrongly: {why}", column.name) }
}

impl Check {
    /// Compares the columns of a struct with what a file has at `path`.
    fn fields(&mut self, columns: &[Field], group: &Type, path: &[String]) -> Result<(), Error> {
        let fields = group.get_fields();
        let matcher = Matcher::new(columns.iter().map(Field::key));
        let find = |by_id: bool| {
            let rule = if by_id { Rule::FieldId } else { Rule::Name };
            let matches = matcher.match_fields(fields.iter().map(|field| &**field), rule);
            matches.map_err(|twice| {
                wrongly_read(&columns[twice.column], &format!("in some files, {twice}"))
            })
        };
        let delta = find(self.is_mapped_by_id)?;
        let iceberg = find(self.has_ids)?;
        for (at, column) in columns.iter().enumerate() {
            let found = delta.columns[at];
            // Name mappings are case-sensitive.
            if found.is_some_and(|field| delta.fields[field].basis == Basis::Case) {
                return Err(wrongly_read(column, "its name differs in case in some files"));
            }
            if found != iceberg.columns[at] {
                return Err(wrongly_read(column, FOREIGN_IDS));
            }
            if let Some(field) = found {
                self.column(column, &fields[field], Some(path))?;
            }
        }
        Ok(())
    }

    /// `parent` is the path of the enclosing struct; `None` inside lists and maps.
    fn column(
        &mut self,
        column: &Field,
        field: &Type,
        parent: Option<&[String]>,
    ) -> Result<(), Error> {
        let incompatible = || wrongly_read(column, INCOMPATIBLE);
        match &column.kind {
            Kind::Variant(_) => match field.get_basic_info().logical_type_ref() {
                Some(LogicalType::Variant(_)) => Ok(()),
                _ => Err(wrongly_read(column, UNANNOTATED)),
            },
            Kind::Primitive(_) => {
                let (id, kind) = column.id.zip(iceberg_type(column)).ok_or_else(incompatible)?;
                let stored = stored(kind, field).map_err(|why| wrongly_read(column, why))?;
                self.fit.has_vague_times |= stored == Stored::VagueTime;
                self.fit.has_int96 |= stored == Stored::Int96;
                let measured = &mut self.fit.measured;
                if let Some(parent) = parent
                    && stored == Stored::Same
                    && measured.len() < MEASURED_MAX
                {
                    measured.insert(child_path(parent, field), (id, kind));
                }
                Ok(())
            }
            Kind::Struct(inner) => {
                let is_struct = field.is_group()
                    && field.get_basic_info().converted_type() == ConvertedType::NONE;
                match parent {
                    _ if !is_struct => Err(incompatible()),
                    Some(parent) => self.fields(inner, field, &child_path(parent, field)),
                    None => self.inner_fields(inner, field),
                }
            }
            Kind::Array(element) => match elements(field, ConvertedType::LIST, &["list"]) {
                Some([found]) => self.element(element, found),
                _ => Err(incompatible()),
            },
            Kind::Map(both) => {
                // The names that Java, Rust and old writers use. `DuckDB`'s name mapping lists all three.
                let names = ["key_value", "entries", "map"];
                match (&**both, elements(field, ConvertedType::MAP, &names)) {
                    ([key, value], Some([found_key, found_value])) => {
                        self.element(key, found_key)?;
                        self.element(value, found_value)
                    }
                    _ => Err(incompatible()),
                }
            }
        }
    }

    /// The fields of a struct inside of a list or a map, which get no metrics.
    fn inner_fields(&mut self, columns: &[Field], group: &Type) -> Result<(), Error> {
        let mut inner = Self { fit: Fit::default(), ..*self };
        inner.fields(columns, group, &[])?;
        self.fit.has_vague_times |= inner.fit.has_vague_times;
        self.fit.has_int96 |= inner.fit.has_int96;
        Ok(())
    }

    /// The element of a list, or the key or value of a map. Delta finds it by position.
    fn element(&mut self, element: &Field, found: &Type) -> Result<(), Error> {
        if self.has_ids && Key::from(found).id != element.id {
            let why = "some files have field ids for columns, but none for list and map elements";
            return Err(wrongly_read(element, why));
        }
        self.column(element, found, None)
    }
}

fn child_path(parent: &[String], field: &Type) -> Vec<String> {
    let mut path = parent.to_vec();
    path.push(field.name().to_owned());
    path
}

/// The element of a list, or the key and value of a map, if its repeated group has one of these names.
fn elements<'a>(field: &'a Type, kind: ConvertedType, names: &[&str]) -> Option<&'a [TypePtr]> {
    if !field.is_group() || field.get_basic_info().converted_type() != kind {
        return None;
    }
    let [entry] = field.get_fields() else {
        return None;
    };
    (entry.is_group() && names.contains(&entry.name())).then(|| entry.get_fields())
}

/// How a file stores values of a type; or why some engine reads others, or none.
fn stored(kind: SimpleType, field: &Type) -> Result<Stored, &'static str> {
    if !field.is_primitive() {
        return Err(INCOMPATIBLE);
    }
    let info = field.get_basic_info();
    let physical = field.get_physical_type();
    let converted = info.converted_type();
    // Newer logical types have no converted type.
    let is_number = matches!(info.logical_type_ref(), None | Some(LogicalType::Integer(_)));
    let is_int = is_number
        && matches!(
            converted,
            ConvertedType::NONE
                | ConvertedType::INT_8
                | ConvertedType::INT_16
                | ConvertedType::INT_32
                | ConvertedType::INT_64
        );
    Ok(match (kind, physical, converted) {
        (SimpleType::Boolean, Physical::BOOLEAN, _)
        | (SimpleType::Float, Physical::FLOAT, _)
        | (SimpleType::Double, Physical::DOUBLE, _)
        | (SimpleType::Date, Physical::INT32, ConvertedType::DATE)
        | (SimpleType::String, Physical::BYTE_ARRAY, ConvertedType::UTF8) => Stored::Same,
        (SimpleType::Binary, Physical::BYTE_ARRAY, ConvertedType::NONE) if is_number => {
            Stored::Same
        }
        (SimpleType::Int, Physical::INT32, _) | (SimpleType::Long, Physical::INT64, _)
            if is_int =>
        {
            Stored::Same
        }
        (SimpleType::Long, Physical::INT32, _) if is_int => Stored::Narrower,
        (SimpleType::Double, Physical::FLOAT, _) => Stored::Narrower,
        // Java reads milliseconds as if they were microseconds.
        (
            SimpleType::Timestamp | SimpleType::TimestampTz,
            Physical::INT64,
            ConvertedType::TIMESTAMP_MICROS,
        ) => {
            if is_local(field) == (kind == SimpleType::Timestamp) {
                Stored::Same
            } else {
                Stored::VagueTime
            }
        }
        // Spark's default.
        (SimpleType::TimestampTz, Physical::INT96, _) => Stored::Int96,
        // Spark's vectorized reader takes the length from the schema, and there it has none.
        (SimpleType::Decimal { .. }, Physical::BYTE_ARRAY, ConvertedType::DECIMAL) => {
            return Err("some files store its decimals as BYTE_ARRAY, which Spark can't read");
        }
        (SimpleType::Decimal { precision, scale }, _, ConvertedType::DECIMAL)
            if field.get_scale() == i32::from(scale) =>
        {
            match field.get_precision() - i32::from(precision) {
                0 => Stored::Same,
                ..0 => Stored::Narrower,
                _ => return Err(INCOMPATIBLE),
            }
        }
        _ => return Err(INCOMPATIBLE),
    })
}

/// Whether it is a timestamp that is not adjusted to UTC.
fn is_local(field: &Type) -> bool {
    let kind = field.get_basic_info().logical_type_ref();
    matches!(kind, Some(LogicalType::Timestamp(time)) if !time.is_adjusted_to_u_t_c)
}

#[cfg(test)]
mod tests {
    use super::*;
    use parquet::schema::parser::parse_message_type;

    #[test]
    fn two_fields_for_one_column_are_refused() {
        let column = [Field { id: Some(1), ..Field::primitive("n", "long") }];
        for (mapping, fields) in [
            (ColumnMapping::None, "optional int64 n; optional int64 n;"),
            (ColumnMapping::Id, "optional int64 a = 1; optional int64 b = 1;"),
        ] {
            let root = parse_message_type(&format!("message m {{ {fields} }}")).unwrap();
            let refused = check(&column, mapping, &root).unwrap_err().to_string();
            assert!(refused.contains("the same column"), "{refused}");
        }
    }

    #[test]
    fn decimals_in_files() {
        let price = SimpleType::Decimal { precision: 10, scale: 2 };
        let check = |column: &str, expected: Result<Stored, &str>| {
            let root = parse_message_type(&format!("message m {{ optional {column}; }}")).unwrap();
            match (stored(price, &root.get_fields()[0]), expected) {
                (Err(why), Err(word)) => assert!(why.contains(word), "{column}: {why}"),
                (found, expected) => assert_eq!(found, expected, "{column}"),
            }
        };
        check("int64 d (DECIMAL(10,2))", Ok(Stored::Same));
        check("fixed_len_byte_array(5) d (DECIMAL(10,2))", Ok(Stored::Same));
        check("int32 d (DECIMAL(9,2))", Ok(Stored::Narrower));
        check("binary d (DECIMAL(10,2))", Err("Spark"));
        check("int64 d (DECIMAL(12,2))", Err("incompatible Parquet type"));
        check("int64 d (DECIMAL(10,3))", Err("incompatible Parquet type"));
    }
}
