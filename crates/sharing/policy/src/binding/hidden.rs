//! Keeps masked and excluded columns, here called hidden, from being shared under another name.
//!
//! A version may lack a hidden column. It is open unless it shares a field that is or may be that column.

use super::converted;
use crate::filter::fields_on;
use crate::policy::Policy;
use crate::projection::{is_within, leaves};
use lakeport_iceberg_format::{Schema, full_name};
use lakeport_table_read::delta_schema::Field;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashSet};

/// Hexadecimal digits of a column's digest.
pub(super) const DIGEST_LEN: usize = 16;

/// Hexadecimal digits of a field's identity.
const IDENTITY_LEN: usize = 8;

/// Fields that a binding records, which take a quarter of the room for a table's options. Others count as new.
const FIELDS_MAX: usize = 4_096;

/// Part of a binding from feature level 14 on. Lists of identities have no separators.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Hidden {
    /// The leaf fields of the bound version.
    fields: String,
    /// The leaf fields that each hidden column last had, by its name in the options.
    pub(super) columns: BTreeMap<String, String>,
    /// The hidden columns that the bound version lacks.
    pub(super) absent: Vec<String>,
    /// See [`digest_of_names`].
    names: String,
}

/// A shared column that is or may be a hidden one under another name.
#[derive(Debug)]
pub struct Suspect {
    /// The hidden column's name in the options.
    pub hidden: String,
    pub column: String,
    pub is_certain: bool,
}

struct Leaf {
    path: Vec<usize>,
    name: String,
    /// A hash that stays the same when the field is renamed.
    identity: String,
    /// The field's Iceberg id and identity, now and in each type that it was converted from or to.
    forms: Vec<(Option<i32>, String)>,
}

impl Leaf {
    fn is_among(&self, identities: &HashSet<&[u8]>) -> bool {
        self.forms.iter().any(|(_, identity)| identities.contains(identity.as_bytes()))
    }
}

fn leaves_of(policy: &Policy) -> Vec<Leaf> {
    let identify = |fields: &[&Field]| {
        let own = fields[fields.len() - 1];
        let id = own.id.filter(|_| policy.iceberg_table.is_some());
        let physical = fields.iter().map(|field| field.physical.as_str());
        let text = match id {
            Some(id) => id.to_string(),
            None => physical.chain([own.type_name()]).collect::<Vec<_>>().join("\0"),
        };
        (id, blake3::hash(text.as_bytes()).to_hex()[..IDENTITY_LEN].to_owned())
    };
    let conversions = converted::conversions(policy);
    let leaf = |(path, name): (Vec<usize>, String)| {
        let mut forms = vec![identify(&fields_on(&policy.fields, &path))];
        let others = converted::forms(policy, &conversions, &path);
        forms.extend(others.iter().map(|(form, _)| identify(&[form])));
        Leaf { path, name, identity: forms[0].1.clone(), forms }
    };
    leaves(&policy.fields).into_iter().map(leaf).collect()
}

fn identities(leaves: &[Leaf], column: &[usize]) -> String {
    let inner = leaves.iter().filter(|leaf| leaf.path.starts_with(column));
    inner.map(|leaf| leaf.identity.as_str()).collect()
}

fn set_of(identities: &str) -> HashSet<&[u8]> {
    identities.as_bytes().chunks(IDENTITY_LEN).collect()
}

/// Hashes the names of all leaf fields, which are all that a rebuilt table has in common with its predecessor.
fn digest_of_names(leaves: &[Leaf]) -> String {
    let mut names: Vec<&str> = leaves.iter().map(|leaf| leaf.name.as_str()).collect();
    names.sort_unstable();
    blake3::hash(names.join("\0").as_bytes()).to_hex()[..DIGEST_LEN].to_owned()
}

impl Hidden {
    /// `earlier` are other bindings of the same table, which may know the columns that this version lacks.
    pub(super) fn new(policy: &Policy, earlier: &[Self]) -> Self {
        let leaves = leaves_of(policy);
        let columns = policy.projection.hidden.iter().map(|(name, path)| {
            let mut known = earlier.iter().filter_map(|other| other.columns.get(name));
            let own = path.as_ref().map(|path| identities(&leaves, path));
            let last = own.or_else(|| known.find(|known| !known.is_empty()).cloned());
            (name.clone(), last.unwrap_or_default())
        });
        Self {
            fields: identities(&leaves[..leaves.len().min(FIELDS_MAX)], &[]),
            columns: columns.collect(),
            absent: policy.projection.absent().cloned().collect(),
            names: digest_of_names(&leaves),
        }
    }

    /// Refuses the policy of this binding if it shares a field that `earlier` has under a name which is still hidden.
    pub(super) fn refuse_renamed(&self, policy: &Policy, earlier: &Self) -> Result<(), String> {
        let both = Self { columns: earlier.columns.clone(), ..self.clone() };
        both.verify(policy, |name| earlier.columns.contains_key(name))
    }

    pub(super) fn has_names_of(&self, policy: &Policy) -> bool {
        self.names == digest_of_names(&leaves_of(policy))
    }

    /// Refuses a policy that may share, under another name, one of the hidden columns that `is_checked` selects.
    pub(super) fn verify(
        &self,
        policy: &Policy,
        is_checked: impl Fn(&str) -> bool,
    ) -> Result<(), String> {
        match self.suspects(policy, is_checked)?.first() {
            None => Ok(()),
            Some(Suspect { hidden, column, is_certain: true }) => Err(format!(
                "column '{column}' is the masked or excluded column '{hidden}' under another name, so it needs a \
                 mask or an exclusion too"
            )),
            Some(Suspect { hidden, column, is_certain: false }) => Err(format!(
                "column '{column}' may be the masked or excluded column '{hidden}' under another name"
            )),
        }
    }

    /// Finds the shared columns that are or may be one of the hidden columns that `is_checked` selects.
    pub(super) fn suspects(
        &self,
        policy: &Policy,
        is_checked: impl Fn(&str) -> bool,
    ) -> Result<Vec<Suspect>, String> {
        let mut suspects = Vec::new();
        let leaves = leaves_of(policy);
        let known = set_of(&self.fields);
        for (name, path) in policy.projection.hidden.iter().filter(|(name, _)| is_checked(name)) {
            let bound = self.columns.get(name);
            let bound = set_of(bound.ok_or_else(|| format!("column '{name}' is not bound"))?);
            let is_in_place = path.as_ref().is_some_and(|path| {
                if bound.is_empty() {
                    policy.iceberg_table.is_none() && !policy.is_mapped
                } else {
                    bound.is_subset(&set_of(&identities(&leaves, path)))
                        || (bound.len() == 1
                            && leaves
                                .iter()
                                .any(|leaf| leaf.path == *path && leaf.is_among(&bound)))
                }
            });
            if is_in_place {
                continue;
            }
            let past = policy.iceberg_table.as_ref().map(|table| Past::of(table.schemas(), name));
            let past = past.unwrap_or_default();
            for leaf in leaves.iter().filter(|leaf| policy.projection.is_plain(&leaf.path)) {
                let is_in = |ids: &HashSet<i32>| {
                    leaf.forms.iter().any(|(id, _)| id.is_some_and(|id| ids.contains(&id)))
                };
                let is_certain = leaf.is_among(&bound) || is_in(&past.holders);
                let is_new = !leaf.is_among(&known);
                if is_certain || (is_new && (!past.is_complete || is_in(&past.replacements))) {
                    let column = leaf.name.clone();
                    suspects.push(Suspect { hidden: name.clone(), column, is_certain });
                }
            }
        }
        Ok(suspects)
    }
}

/// The history of a column's name in the schemas of an Iceberg table.
#[derive(Default)]
struct Past {
    /// The ids of the fields that have had it, and of the fields in those.
    holders: HashSet<i32>,
    /// The fields that came in the schema change in which a holder went, or went when one came.
    replacements: HashSet<i32>,
    /// Whether no schema was removed.
    is_complete: bool,
}

impl Past {
    fn of(schemas: &[Schema], name: &str) -> Self {
        let mut schemas: Vec<&Schema> = schemas.iter().collect();
        schemas.sort_by_key(|schema| schema.id());
        let is_complete = schemas.iter().zip(0..).all(|(schema, id)| schema.id() == id);
        let mut past = Self { is_complete, ..Self::default() };
        for columns in schemas.iter().map(|schema| schema.columns()) {
            let named = (0..columns.len()).filter(|at| is_within(&full_name(&columns, *at), name));
            past.holders.extend(named.map(|at| columns[at].id));
        }
        let mut before = HashSet::new();
        for schema in schemas {
            let after: HashSet<i32> = schema.columns().iter().map(|column| column.id).collect();
            for (from, to) in [(&before, &after), (&after, &before)] {
                if from.difference(to).any(|id| past.holders.contains(id)) {
                    past.replacements.extend(to.difference(from));
                }
            }
            before = after;
        }
        past
    }
}
