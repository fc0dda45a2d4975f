//! What filters can know about a recipient.

use crate::authn::openid::find_claim;
use lakeport_metadata::control::Properties;
use serde_json::{Map, Value};

/// Properties come from the provider, and claims from the recipient's own identity provider. One never stands in for the other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    pub properties: Properties,
    /// How often those have changed.
    pub epoch: u32,
    /// Of the JWT that it authenticated with.
    pub claims: Map<String, Value>,
}

impl Attributes {
    /// The values of a claim at a dotted path, if it is a string, an integer, a boolean or a list of those.
    pub fn claim(&self, path: &str) -> Option<Vec<String>> {
        let text = |value: &Value| match value {
            Value::String(text) => Some(text.clone()),
            // A float may have been rounded to another tenant's number.
            Value::Number(_) | Value::Bool(_) if !value.is_f64() => Some(value.to_string()),
            _ => None,
        };
        match find_claim(&self.claims, path)? {
            Value::Array(items) => items.iter().map(text).collect(),
            one => Some(vec![text(one)?]),
        }
    }
}
