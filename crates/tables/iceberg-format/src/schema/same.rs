use crate::json::Json;

/// Whether two parts of a schema are equivalent, ignoring key order and spaces in types, with `null` as absent.
pub(super) fn is_same(a: &Json, b: &Json) -> bool {
    match (a, b) {
        (Json::Object(a), Json::Object(b)) => {
            let has_all = |a: &crate::json::Object, b: &crate::json::Object| {
                a.iter().all(|(name, _)| a.get(name).is_none() == b.get(name).is_none())
            };
            has_all(a, b)
                && has_all(b, a)
                && a.iter().all(|(name, _)| match (a.get(name), b.get(name)) {
                    (Some(Json::String(a)), Some(Json::String(b))) if is_type(name) => {
                        without_spaces(a).eq(without_spaces(b))
                    }
                    (Some(a), Some(b)) => is_same(a, b),
                    _ => true,
                })
        }
        (Json::Array(a), Json::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same(a, b))
        }
        (Json::Number(a), Json::Number(b)) => is_same_number(a, b),
        _ => a == b,
    }
}

fn is_type(name: &str) -> bool {
    ["type", "element", "key", "value"].contains(&name)
}

fn without_spaces(text: &str) -> impl Iterator<Item = char> {
    text.chars().filter(|c| !c.is_ascii_whitespace())
}

/// `1.5` and `1.50` are the same default of a column. Integers are compared by their text, since a
/// float could not tell two long ones apart.
fn is_same_number(a: &str, b: &str) -> bool {
    let is_float = |text: &str| text.contains(['.', 'e', 'E']);
    let float = |text: &str| text.parse::<f64>().ok();
    a == b || ((is_float(a) || is_float(b)) && float(a) == float(b))
}
