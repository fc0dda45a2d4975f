//! Lifecycle rules and their XML. `lakeport_lifecycle` applies them.

mod parse;
mod rules;

pub use parse::{check_elements, parse_rules, rule, validated};
pub use rules::{DAY, Expiry, Filter, Rule};
