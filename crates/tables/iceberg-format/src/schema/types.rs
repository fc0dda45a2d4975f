use crate::json::{FromJson, Json};

/// The first format version that has a type, or what is wrong with its name.
///
/// Versions 1 and 2 have a closed list, so an unknown type belongs to version 3 or is a mistake. Version 3 accepts it:
/// such tables may use types that were specified later.
pub(super) fn since_version(type_name: &str) -> Result<u8, &'static str> {
    let name = type_name.to_ascii_lowercase();
    let (base, parameters) = match name.find(['(', '[']) {
        Some(at) => (name[..at].trim_end(), &name[at..]),
        None => (name.as_str(), ""),
    };
    match (base, parameters) {
        (
            "boolean" | "int" | "long" | "float" | "double" | "date" | "time" | "timestamp"
            | "timestamptz" | "string" | "uuid" | "binary",
            "",
        ) => Ok(1),
        ("fixed", length) => match numbers(length, '[', ']').as_deref() {
            Some([length]) if *length > 0 => Ok(1),
            _ => Err("expected fixed[LENGTH]"),
        },
        ("decimal", digits) => match numbers(digits, '(', ')').as_deref() {
            Some([precision @ 1..=38, scale]) if scale <= precision => Ok(1),
            _ => Err("expected decimal(PRECISION, SCALE) with 38 digits at most"),
        },
        _ => Ok(3),
    }
}

/// Whether a JSON value can be a default of a type: readers that expect a number can't load a table that has a string
/// there.
pub(super) fn has_value(type_name: &str, value: &Json) -> bool {
    let name = type_name.to_ascii_lowercase();
    let base = name.split(['(', '[']).next().unwrap_or_default().trim_end();
    match base {
        "unknown" | "variant" | "geometry" | "geography" => false,
        "boolean" => matches!(value, Json::Bool(_)),
        "int" => i32::from_json(value).is_some(),
        "long" => i64::from_json(value).is_some(),
        "float" | "double" => matches!(value, Json::Number(_)),
        "decimal" | "date" | "time" | "timestamp" | "timestamptz" | "timestamp_ns"
        | "timestamptz_ns" | "string" | "uuid" | "fixed" | "binary" => value.as_str().is_some(),
        _ => true,
    }
}

pub(super) fn numbers(parameters: &str, open: char, close: char) -> Option<Vec<u32>> {
    let inner = parameters.strip_prefix(open)?.strip_suffix(close)?;
    inner.split(',').map(|n| n.trim().parse().ok()).collect()
}
