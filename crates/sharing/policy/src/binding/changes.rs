//! Finds out what became of the columns that a binding names, so that their owner can be told how to follow them.

use super::hidden::Suspect;
use super::{Binding, digest, is_same, parse};
use crate::filter::{fields_on, name_of};
use crate::policy::Policy;
use crate::projection::leaves;
use std::collections::BTreeMap;

/// The differences between a bound schema and a later one. All names are dotted.
#[derive(Debug, Default)]
pub struct SchemaChanges {
    /// The present names of listed and filtered columns, by their bound ones.
    pub renamed: BTreeMap<String, String>,
    /// Listed and filtered columns that are gone.
    pub dropped: Vec<String>,
    /// Listed and filtered names that now stand for another column or type.
    pub replaced: Vec<String>,
    /// Columns that are or may be masked or excluded ones under other names.
    pub suspects: Vec<Suspect>,
}

/// Compares a binding with a version. The policy must have the bound masks and exclusions, and no other option.
pub fn changes(policy: &Policy, binding: &str) -> SchemaChanges {
    let mut changes = SchemaChanges::default();
    let Ok(binding) = parse(binding, policy.version) else {
        return changes;
    };
    let is_same_table = binding.table == policy.table_id();
    // Without these, a column has no identity besides its name.
    let has_identities = is_same_table && (policy.iceberg_table.is_some() || policy.is_mapped);
    let mut paths = BTreeMap::new();
    for (leaf, _) in leaves(&policy.fields) {
        for end in 1..=leaf.len() {
            paths.insert(name_of(&policy.fields, &leaf[..end]), leaf[..end].to_vec());
        }
    }
    for (name, bound) in &binding.columns {
        let namesake = paths.get(name);
        if is_same_table
            && namesake.is_some_and(|path| is_same(policy, std::slice::from_ref(path), bound))
        {
            continue;
        }
        let mut candidates = paths.iter().filter(|_| has_identities);
        if let Some((new, _)) = candidates.find(|(_, path)| had_name(policy, path, name, bound)) {
            changes.renamed.insert(name.clone(), new.clone());
        } else if namesake.is_some() {
            changes.replaced.push(name.clone());
        } else {
            changes.dropped.push(name.clone());
        }
    }
    if let Some(hidden) = binding.hidden.filter(|_| is_same_table) {
        let is_bound = |name: &str| hidden.columns.contains_key(name);
        changes.suspects = hidden.suspects(policy, is_bound).unwrap_or_default();
    }
    changes
}

/// Whether the column at a path has the bound digest under its former name.
fn had_name(policy: &Policy, path: &[usize], name: &str, bound: &str) -> bool {
    let mut fields = fields_on(&policy.fields, path);
    let Some(mut former) = fields.pop().cloned() else {
        return false;
    };
    let own = if fields.is_empty() {
        Some(name)
    } else {
        name.strip_prefix(&format!("{}.", name_of(&policy.fields, &path[..fields.len()])))
    };
    let Some(own) = own else {
        return false;
    };
    if !policy.is_mapped {
        own.clone_into(&mut former.physical);
    }
    own.clone_into(&mut former.name);
    fields.push(&former);
    [false, true].into_iter().any(|is_partition| digest(policy, &fields, is_partition) == bound)
}

/// The part of a binding that is about the column list and the filters; `None` if it does not tell them from masks.
pub fn without_hidden(binding: &str) -> Option<String> {
    let binding = parse(binding, 0).ok().filter(|binding| binding.hidden.is_some())?;
    serde_json::to_string(&Binding { hidden: None, ..binding }).ok()
}
