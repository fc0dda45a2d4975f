//! `jsonPredicateHints`: a tree of `{op, children, name, value, valueType}`.

use super::{ColumnRef, Comparison, Literal, LiteralType, Predicate, ValueType};
use crate::limits::PREDICATE_DEPTH_MAX;
use serde_json::Value;

/// A node that is not understood is [`Predicate::Unknown`], and the others still count.
pub(super) fn parse(text: &str) -> Predicate {
    let tree = serde_json::from_str(text).ok();
    tree.and_then(|tree| node(&tree, 0)).unwrap_or(Predicate::Unknown)
}

fn node(json: &Value, depth: usize) -> Option<Predicate> {
    if depth > PREDICATE_DEPTH_MAX {
        return None;
    }
    let children = json.get("children").and_then(Value::as_array);
    let children = children.map(Vec::as_slice).unwrap_or_default();
    let child = |json: &Value| node(json, depth + 1).unwrap_or(Predicate::Unknown);
    match (json.get("op")?.as_str()?, children) {
        ("and", [_, ..]) => Some(Predicate::And(children.iter().map(child).collect())),
        ("or", [_, ..]) => Some(Predicate::Or(children.iter().map(child).collect())),
        ("not", [only]) => Some(child(only).negated()),
        ("isNull", [only]) => column(only).map(Predicate::IsNull),
        ("column", []) if value_type(json)? == ValueType::Bool => {
            Some(Predicate::equals(column(json)?, true))
        }
        (op, [left, right]) => {
            let comparison = match op {
                "equal" => Comparison::Equal,
                "lessThan" => Comparison::Less,
                "lessThanOrEqual" => Comparison::LessOrEqual,
                "greaterThan" => Comparison::Greater,
                "greaterThanOrEqual" => Comparison::GreaterOrEqual,
                _ => return None,
            };
            compare(left, comparison, right).or_else(|| compare(right, comparison.mirrored(), left))
        }
        _ => None,
    }
}

fn compare(left: &Value, comparison: Comparison, right: &Value) -> Option<Predicate> {
    use ValueType::{Int, Long};
    // Other differences come from nested casts, of which Spark sends the inner one.
    let cast = value_type(left)?;
    let literal_type = value_type(right)?;
    let are_integers = matches!((cast, literal_type), (Int | Long, Int | Long));
    if right.get("op")? != "literal" || (cast != literal_type && !are_integers) {
        return None;
    }
    let text = match right.get("value")? {
        Value::String(text) => text.clone(),
        // The reference server accepts numbers without quotes.
        value @ (Value::Number(_) | Value::Bool(_)) => value.to_string(),
        _ => return None,
    };
    Some(Predicate::Compare {
        column: column(left)?,
        comparison,
        literal: Literal::new(text, LiteralType::Json(literal_type)),
    })
}

fn column(json: &Value) -> Option<ColumnRef> {
    if json.get("op")? != "column" {
        return None;
    }
    let name = json.get("name")?.as_str()?;
    Some(ColumnRef::Json(name.to_owned(), value_type(json)?))
}

fn value_type(json: &Value) -> Option<ValueType> {
    Some(match json.get("valueType")?.as_str()? {
        "bool" | "boolean" => ValueType::Bool,
        "int" => ValueType::Int,
        "long" => ValueType::Long,
        "string" => ValueType::String,
        "date" => ValueType::Date,
        "float" => ValueType::Float,
        "double" => ValueType::Double,
        "timestamp" => ValueType::Timestamp,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    #[test]
    fn trees_of_clients() {
        let column = json!({"op": "column", "name": "n", "valueType": "int"});
        let literal = json!({"op": "literal", "value": "3", "valueType": "int"});
        let less = json!({"op": "lessThan", "children": [literal, column]});
        let expected = Predicate::Compare {
            column: ColumnRef::Json("n".to_owned(), ValueType::Int),
            comparison: Comparison::Greater,
            literal: Literal::new("3", LiteralType::Json(ValueType::Int)),
        };
        assert_eq!(parse(&less.to_string()), expected);
        assert_eq!(parse(&less.to_string().replace("\"3\"", "3")), expected);
        let mixed = less.to_string().replacen("int", "string", 1);
        assert_eq!(parse(&mixed), Predicate::Unknown);
        let and = json!({"op": "and", "children": [less, {"op": "like"}]});
        let not = json!({"op": "not", "children": [and]});
        let partly = Predicate::And(vec![expected, Predicate::Unknown]);
        assert_eq!(parse(&not.to_string()), partly.negated());
    }

    #[test]
    fn malformed_trees_are_unknown() {
        let deep = r#"{"op":"not","children":["#.repeat(101) + "1" + &"]}".repeat(101);
        for bad in [
            "",
            "{nonsense",
            "{}",
            "[]",
            r#"{"op":"like","children":[]}"#,
            r#"{"op":"and","children":[]}"#,
            r#"{"op":"or","children":[]}"#,
            r#"{"op":"not","children":[]}"#,
            r#"{"op":"equal","children":[{"op":"column","name":"a","valueType":"blob"}]}"#,
            &deep,
        ] {
            assert_eq!(parse(bad), Predicate::Unknown, "{bad}");
        }
    }

    proptest! {
        #[test]
        fn never_panics(text in ".{0,80}") {
            let _ = parse(&text);
        }
    }
}
