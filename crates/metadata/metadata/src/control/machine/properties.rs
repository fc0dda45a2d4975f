//! Properties of warehouses and namespaces: in rows they stand in order of their names, each once.

use super::change::{Stop, refuse};
use super::check;
use crate::control::limits::{PROPERTIES_BYTES_MAX, PROPERTIES_MAX};
use lakeport_proto::control::{Property, Reason};
use std::collections::{BTreeMap, BTreeSet};

/// The properties `there` with those in `set` put and those in `unset` taken away, whether they are
/// there or not.
pub(super) fn edited(
    there: &[Property],
    set: Vec<Property>,
    unset: &[String],
) -> Result<Vec<Property>, Stop> {
    let mut named: BTreeSet<&str> = BTreeSet::new();
    let names = set.iter().map(|p| &p.name).chain(unset);
    for name in names {
        if name.is_empty() {
            return Err(check::invalid("the name of a property is missing"));
        }
        if !named.insert(name) {
            return Err(check::invalid("a property is listed twice"));
        }
    }
    let kept = there.iter().filter(|p| !named.contains(p.name.as_str()));
    let kept = kept.map(|p| (p.name.clone(), p.value.clone()));
    let mut all: BTreeMap<String, String> = kept.collect();
    all.extend(set.into_iter().map(|p| (p.name, p.value)));
    if all.len() > PROPERTIES_MAX {
        let detail = format!("{} properties; the limit is {PROPERTIES_MAX}", all.len());
        return Err(refuse(Reason::LimitReached, detail));
    }
    let bytes = all.iter().map(|(name, value)| name.len() + value.len());
    check::at_most("the properties", bytes.sum(), PROPERTIES_BYTES_MAX)?;
    let rows = all.into_iter().map(|(name, value)| Property { name, value });
    Ok(rows.collect())
}
