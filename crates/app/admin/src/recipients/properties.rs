//! Validates the properties of a recipient.

use crate::error::AdminError;
use crate::shares::rule::{PropertyNeeds, property_needs};
use lakeport_diagnostics::{Advice, Warning};
use lakeport_metadata::control::limits::PROPERTIES_OF_RECIPIENT_BYTES_MAX as BYTES_MAX;
use lakeport_metadata::control::{ControlView, Properties};
use std::collections::HashMap;

/// The properties that the filters of each share need. Finding them reads all its tables, so a list does that once.
pub(super) type RequiredProperties = HashMap<String, PropertyNeeds>;

const NAME_BYTES_MAX: usize = 128;

/// Properties after a change, in which an empty list removes one. Values are sorted, so that their order changes nothing.
pub(super) fn changed(mut all: Properties, change: &Properties) -> Result<Properties, AdminError> {
    for (name, values) in change {
        let is_allowed = |c: char| c.is_alphanumeric() || "_-.".contains(c);
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.chars().all(is_allowed) {
            return Err(AdminError::invalid(format!(
                "property {name:?}: a name has 1 to {NAME_BYTES_MAX} letters, digits, '_', '-' and '.'"
            )));
        }
        if values.iter().any(String::is_empty) {
            let error = AdminError::invalid(format!("property '{name}' has an empty value"));
            return Err(error.with_remedy("give it a value, or remove the property"));
        }
        let mut values = values.clone();
        values.sort_unstable();
        values.dedup();
        all.insert(name.clone(), values);
    }
    all.retain(|_, values| !values.is_empty());
    let bytes: usize = all.keys().chain(all.values().flatten()).map(String::len).sum();
    if bytes > BYTES_MAX {
        return Err(AdminError::invalid(format!(
            "the properties have {bytes} bytes; the limit is {BYTES_MAX}"
        )));
    }
    Ok(all)
}

/// About the properties that the filters of these shares need: missing ones, and values that look like mistakes.
pub(super) fn warnings(
    view: &ControlView,
    properties: &Properties,
    shares: &[String],
    required: &mut RequiredProperties,
) -> Result<Vec<Warning>, AdminError> {
    let mut warnings = Vec::new();
    let mut used = Properties::new();
    for share in shares {
        if !required.contains_key(share) {
            required
                .insert(share.clone(), property_needs(view, crate::shares::find(view, share)?.id)?);
        }
        warnings.extend(required[share].with_several_values(properties).map(|name| {
            Warning::new(Advice::ClientCannotRead, format!(
                "share '{share}' compares a column with one value of the property '{name}', but this recipient has several, \
                 so its queries of those tables are refused: keep one value, or filter with IN (current_recipient('{name}'))"
            ))
        }));
        for name in &required[share].required {
            match properties.get(name) {
                Some(values) => used.extend([(name.clone(), values.clone())]),
                None => warnings.push(Warning::new(Advice::ClientCannotRead, format!(
                    "share '{share}' filters by the property '{name}', which this recipient lacks, so its queries of \
                     those tables are refused: give it that property"
                ))),
            }
        }
    }
    for (name, values) in used {
        if let Some(value) = values.iter().find(|value| value.trim() != value.as_str()) {
            warnings.push(Warning::new(Advice::NoRowsMatch, format!(
                "property '{name}': {value:?} begins or ends with a space, so it matches only values that do too"
            )));
        }
        if let Some(value) = values.iter().find(|value| value.contains([',', ';'])) {
            warnings.push(Warning::new(Advice::NoRowsMatch, format!(
                "property '{name}': {value:?} is one value. For several, give the property once for each, and filter \
                 with IN (current_recipient('{name}'))"
            )));
        }
    }
    Ok(warnings)
}
