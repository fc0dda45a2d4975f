//! The conditions of a statement.
//!
//! MinIO gives some keys an empty value where AWS leaves them out, and negates after a set operator instead of before.

use super::actions::Selection;
use super::{matches, texts};
use serde_json::{Map, Value};

/// Keys that every request has in MinIO, if only with an empty value.
const ALWAYS_SET: [&str; 4] = ["s3:versionid", "aws:Referer", "aws:UserAgent", "aws:username"];

/// Actions for which MinIO does not read the tags of the stored object.
const WITHOUT_STORED_TAGS: [&str; 3] = ["s3:PutObject", "s3:PutObjectTagging", "s3:DeleteObject"];

/// `None` if no request meets the conditions, and null if every request does.
pub(super) fn translate(
    conditions: Option<&Map<String, Value>>,
    actions: &Selection,
) -> Result<Option<Value>, String> {
    let mut translated = Value::Null;
    for (operator, keys) in conditions.into_iter().flatten() {
        for (key, values) in keys.as_object().ok_or("a condition must be an object")? {
            let key = if key == "aws:userid" { "aws:username" } else { key };
            let values = texts(values);
            if key.starts_with(crate::EXISTING_OBJECT_TAG)
                && let Some(action) = WITHOUT_STORED_TAGS.iter().find(|a| actions.matches(a))
            {
                return Err(format!(
                    "MinIO takes {key:?} from the request for {action}, and Lakeport from the stored object"
                ));
            }
            if key == "ldap:user"
                && !operator.contains("IgnoreCase")
                && values.iter().any(|dn| dn.contains(char::is_uppercase))
            {
                return Err(format!("{key:?} is in lower case in Lakeport, and its value is not"));
            }
            if operator == "Null" && ALWAYS_SET.contains(&key) {
                if values == ["true"] {
                    return Ok(None);
                }
                continue;
            }
            let slot = &mut translated[equivalent(operator, key, &values)][key];
            if !slot.is_null() {
                return Err(format!("its conditions on {key:?} can't be combined"));
            }
            *slot = values.into();
        }
    }
    Ok(Some(translated))
}

/// The operator that evaluates here as `operator` does in MinIO.
fn equivalent(operator: &str, key: &str, values: &[String]) -> String {
    let (quantifier, plain) = operator.split_once(':').unwrap_or(("", operator));
    let is_negated = plain.contains("Not");
    // False for a missing key, unlike a negated operator alone.
    let if_present = format!("ForAnyValue:{plain}");
    if !plain.starts_with("String") {
        return if plain.ends_with("NotEquals") { if_present } else { plain.to_owned() };
    }
    if ALWAYS_SET.contains(&key) {
        let matches_empty =
            |v: &String| v.is_empty() || (plain.ends_with("Like") && matches(v, ""));
        return match (values.iter().any(matches_empty), is_negated) {
            (true, true) => if_present,
            (true, false) => format!("{plain}IfExists"),
            (false, _) => plain.to_owned(),
        };
    }
    match (quantifier, is_negated) {
        ("ForAllValues", true) => if_present,
        (_, true) => plain.to_owned(),
        (_, false) => operator.to_owned(),
    }
}
