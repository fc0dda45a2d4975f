//! Ties a column list and filters to the columns that they named when they were set.
//!
//! Names alone would expose data: after two columns swap names, a filter would test the wrong one. The binding records
//! each named column's identity and type, and a version where one differs is closed. Masked and excluded columns may come
//! and go (`hidden`), and a recorded conversion keeps a column's identity (`converted`).

mod changes;
mod converted;
mod hidden;

use crate::error::internal;
use crate::filter::{fields_on, name_of};
use crate::policy::Policy;
use crate::projection::is_within;
pub use changes::{SchemaChanges, changes, without_hidden};
pub use hidden::Suspect;
use hidden::{DIGEST_LEN, Hidden};
use lakeport_diagnostics::Code;
use lakeport_metadata::control::{Restrictions, TableOptions};
use lakeport_table_read::Error;
use lakeport_table_read::delta_schema::Field;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Deref;

const FORMAT: u32 = 1;

/// Stored as JSON in the shared table's options. See `docs/internals/formats/rewrite-cache.md`.
#[derive(Serialize, Deserialize)]
struct Binding {
    format: u32,
    table: String,
    version: u64,
    /// The digests of the named columns, by dotted name.
    columns: BTreeMap<String, String>,
    /// The masked and excluded columns. If this is absent, masked columns are among `columns`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    hidden: Option<Hidden>,
}

pub fn is_needed(options: &TableOptions) -> bool {
    Restrictions::of(options).withholds_columns_or_rows()
}

/// The binding for a policy's schema.
fn create(policy: &Policy, hidden: Option<Hidden>) -> Result<String, Error> {
    let binding = Binding {
        format: FORMAT,
        table: policy.table_id().to_owned(),
        version: policy.version,
        columns: digests(policy, hidden.is_none()),
        hidden,
    };
    serde_json::to_string(&binding).map_err(internal)
}

/// Refuses a masked or excluded column that a version lacks, unless it is among `allowed`: it may be a typing error.
pub fn refuse_absent(policy: &Policy, allowed: &[String]) -> Result<(), Error> {
    let Some(name) = policy.projection.absent().find(|name| !allowed.contains(name)) else {
        return Ok(());
    };
    Err(Error::InvalidView {
        what: format!(
            "invalid mask or exclusion of column '{name}': the table has no such column. If it was dropped or will be \
             added, and no other column has its values, also pass `--absent-columns {}`",
            lakeport_diagnostics::shell_word(name)
        ),
    })
}

/// The columns that the options name, by dotted name. A column `a.b` and a field b of a struct a have the same one.
fn named_columns(policy: &Policy, with_hidden: bool) -> BTreeMap<String, Vec<Vec<usize>>> {
    let hidden = policy.projection.hidden.values().flatten().filter(|_| with_hidden);
    let listed = policy.projection.listed.iter().chain(hidden).cloned();
    let filtered = policy.conditions.iter().flat_map(|c| c.columns.clone());
    let mut named: BTreeMap<String, Vec<Vec<usize>>> = BTreeMap::new();
    for path in listed.chain(filtered) {
        let paths = named.entry(name_of(&policy.fields, &path)).or_default();
        if !paths.contains(&path) {
            paths.push(path);
        }
    }
    named
}

fn digests(policy: &Policy, with_hidden: bool) -> BTreeMap<String, String> {
    let digest = |path: &Vec<usize>| {
        digest(policy, &fields_on(&policy.fields, path), policy.partitions.contains(&path[0]))
    };
    let named = named_columns(policy, with_hidden).into_iter();
    named.map(|(name, paths)| (name, paths.iter().map(digest).collect())).collect()
}

/// Whether these columns are the bound ones. A digest also says whether the table was partitioned by its column, which
/// does not change what the column means.
fn is_same(policy: &Policy, paths: &[Vec<usize>], bound: &str) -> bool {
    let digests = bound.as_bytes().chunks(DIGEST_LEN);
    digests.len() == paths.len()
        && digests.zip(paths).all(|(bound, path)| {
            let matches = |fields: &[&Field]| {
                [false, true]
                    .iter()
                    .any(|is_partition| digest(policy, fields, *is_partition).as_bytes() == bound)
            };
            matches(&fields_on(&policy.fields, path))
                || converted::forms(policy, &converted::conversions(policy), path)
                    .iter()
                    .any(|(form, keeps_filters)| *keeps_filters && matches(&[form]))
        })
}

/// Hashes the last of `fields`, which the others enclose.
fn digest(policy: &Policy, fields: &[&Field], is_partition: bool) -> String {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&[u8::from(is_partition)]);
    let mut add = |field: &Field, n_children: usize| {
        // Enabling column mapping gives a Delta table's columns ids, and keeps their physical names.
        let id = field.id.filter(|_| policy.iceberg_table.is_some());
        let facts = (&field.name, &field.physical, id, field.is_collated);
        let text = serde_json::json!([facts, (field.type_name(), n_children)]).to_string();
        hasher.update(text.as_bytes());
    };
    if let Some((last, outer)) = fields.split_last() {
        for field in outer {
            add(field, 0);
        }
        last.walk(&mut |field| add(field, field.children().len()));
    }
    hasher.finalize().to_hex()[..DIGEST_LEN].to_owned()
}

fn closed(version: u64, why: &str) -> Error {
    Error::InvalidView {
        what: format!(
            "the table is closed to recipients at version {version}: {why}. To open it, {}",
            Code::TableClosed.advice()
        ),
    }
}

fn parse(binding: &str, version: u64) -> Result<Binding, Error> {
    let binding = serde_json::from_str::<Binding>(binding).ok();
    let binding = binding.filter(|binding| binding.format == FORMAT);
    binding.ok_or_else(|| closed(version, "its columns and filters are not bound to a schema"))
}

/// Passes a policy on if its columns are those that the options are bound to.
pub fn verify<P: Deref<Target = Policy>>(
    policy: Result<P, Error>,
    version: u64,
    options: &TableOptions,
) -> Result<P, Error> {
    if !is_needed(options) {
        return policy;
    }
    let policy = policy.map_err(|error| match error {
        Error::InvalidView { what } => closed(version, &what),
        other => other,
    })?;
    let binding = parse(&options.schema_binding, version)?;
    match compare(&policy, &binding)? {
        Some(name) => Err(changed(version, &name)),
        None => Ok(policy),
    }
}

fn changed(version: u64, column: &str) -> Error {
    let why = format!("column '{column}' was renamed, replaced or given another type");
    closed(version, &why)
}

/// Refuses another table, and a change of a column that both the options and the binding name. Returns a column that
/// only one of them names.
fn compare(policy: &Policy, binding: &Binding) -> Result<Option<String>, Error> {
    if binding.table != policy.table_id() {
        return Err(closed(policy.version, "another table has replaced it"));
    }
    let now = named_columns(policy, binding.hidden.is_none());
    let mut unmatched = None;
    if let Some(hidden) = &binding.hidden {
        let bound = &hidden.columns;
        let given = &policy.projection.hidden;
        hidden
            .verify(policy, |name| bound.contains_key(name))
            .map_err(|why| closed(policy.version, &why))?;
        let mut names = bound.keys().chain(given.keys());
        unmatched =
            names.find(|name| bound.contains_key(*name) != given.contains_key(*name)).cloned();
    } else {
        for name in policy.projection.absent() {
            if binding.columns.keys().any(|own| is_within(own, name) || is_within(name, own)) {
                return Err(changed(policy.version, name));
            }
            unmatched = Some(name.clone());
        }
    }
    for name in binding.columns.keys().chain(now.keys()) {
        match binding.columns.get(name).zip(now.get(name)) {
            Some((bound, paths)) if is_same(policy, paths, bound) => {}
            Some(_) => return Err(changed(policy.version, name)),
            None => unmatched = Some(name.clone()),
        }
    }
    Ok(unmatched)
}

/// The masked and the excluded columns that a table lacked when it got a binding.
pub fn absent_columns(binding: &str) -> Vec<String> {
    let hidden = parse(binding, 0).ok().and_then(|binding| binding.hidden);
    hidden.map(|hidden| hidden.absent).unwrap_or_default()
}

/// Creates a binding. `others` are the hidden columns of other versions of the table.
fn bind_among(
    policy: &Policy,
    others: &[Hidden],
    mut allowed: Vec<String>,
) -> Result<String, Error> {
    if policy.projection.hidden.is_empty() {
        return create(policy, None);
    }
    let hidden = Hidden::new(policy, others);
    for earlier in others.iter().chain([&hidden]) {
        hidden.refuse_renamed(policy, earlier).map_err(|what| Error::InvalidView { what })?;
    }
    for name in policy.projection.absent() {
        if others.iter().any(|other| other.verify(policy, |one| one == name).is_ok()) {
            allowed.push(name.clone());
        }
    }
    refuse_absent(policy, &allowed)?;
    create(policy, Some(hidden))
}

/// Returns the versions that may still have the hidden columns that a policy's version lacks: the `published` one, and that
/// of the binding `earlier` if it does not record them itself.
pub fn versions_to_compare(policy: &Policy, earlier: &str, published: Option<u64>) -> Vec<u64> {
    if policy.projection.absent().next().is_none() {
        return Vec::new();
    }
    let earlier = parse_for(policy, earlier).filter(|earlier| earlier.hidden.is_none());
    published.into_iter().chain(earlier.map(|earlier| earlier.version)).collect()
}

/// Parses a binding if it belongs to the policy's table.
fn parse_for(policy: &Policy, binding: &str) -> Option<Binding> {
    parse(binding, 0).ok().filter(|binding| binding.table == policy.table_id())
}

/// Creates the binding for a policy. Its version may lack a hidden column only if that is among `absent`, or was dropped since
/// the binding `earlier` or one of the versions in `compared`.
pub fn bind(
    policy: &Policy,
    earlier: &str,
    compared: &[&Policy],
    absent: &[String],
) -> Result<String, Error> {
    let mut others = Vec::from_iter(parse_for(policy, earlier).and_then(|earlier| earlier.hidden));
    for other in compared {
        let mut hidden = Hidden::new(other, &[]);
        hidden.columns.retain(|_, fields| !fields.is_empty());
        others.push(hidden);
    }
    bind_among(policy, &others, absent.to_vec())
}

/// Returns the binding that replaces `earlier`, or `None` if that names the same columns. If `earlier` is empty, the binding in
/// `options` is that of the table's predecessor.
pub fn carry(
    policy: &Policy,
    options: &TableOptions,
    earlier: &str,
) -> Result<Option<String>, Error> {
    if earlier.is_empty() {
        let predecessor = parse(&options.schema_binding, 0).ok().and_then(|binding| binding.hidden);
        let alike = predecessor.filter(|hidden| hidden.has_names_of(policy));
        let absent = alike.map(|hidden| hidden.absent).unwrap_or_default();
        return bind_among(policy, &[], absent).map(Some);
    }
    let bound = parse(earlier, policy.version)?;
    if compare(policy, &bound)?.is_none() {
        return Ok(None);
    }
    // `compare` has verified the columns that were hidden before.
    let absent = options.inherited.as_ref().map(|rule| rule.absent_columns.clone());
    bind_among(policy, bound.hidden.as_slice(), absent.unwrap_or_default()).map(Some)
}

/// Returns the bound version if the versions between it and the policy's have to be verified too. Without column mapping, a Delta
/// column that was dropped and added again looks like the old one.
pub fn version_to_verify_from(
    policy: &Policy,
    options: &TableOptions,
) -> Result<Option<u64>, Error> {
    let has_own_names = policy.fields.iter().all(|f| f.physical != f.name);
    if !is_needed(options) || policy.iceberg_table.is_some() || has_own_names {
        return Ok(None);
    }
    let Binding { version, columns, hidden, .. } = parse(&options.schema_binding, policy.version)?;
    Ok((!columns.is_empty() || hidden.is_none()).then_some(version))
}
