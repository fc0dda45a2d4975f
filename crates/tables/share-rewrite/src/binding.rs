//! Ties a column list and filters to the columns that they named when they were set.
//!
//! Names alone would expose data: after two columns swap names, a filter would test the wrong one. The binding records
//! each named column's identity and type, and a version where one differs is closed. Masked and excluded columns may come
//! and go (`hidden`), and a recorded conversion keeps a column's identity (`converted`).

mod converted;
mod hidden;

use crate::changes::plans_of;
use crate::filter::{fields_on, name_of};
use crate::internal;
use crate::plan::Plan;
use crate::projection::is_within;
use crate::rewriter::Rewriter;
use crate::rules::Rules;
use futures::future::BoxFuture;
use hidden::Hidden;
use lakeport_diagnostics::Code;
use lakeport_metadata::control::{Restrictions, TableOptions, TableSource};
use lakeport_table_read::delta_schema::Field;
use lakeport_table_read::{At, ChangesOf, Error, Head, TableReader, TableSnapshot};
use quick_cache::sync::Cache;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

const FORMAT: u32 = 1;
/// Hexadecimal digits of a column's digest.
const DIGEST_LEN: usize = 16;
/// Commits that are checked in one step of [`History::verify`].
const COMMITS_AT_ONCE: u64 = 100;
/// Tables whose checked versions are remembered.
const TABLES_REMEMBERED: usize = 16_384;

/// Stored as JSON in the shared table's options. See `docs/internals/formats/rewrite-cache.md`.
#[derive(Serialize, Deserialize)]
struct Binding {
    format: u32,
    table: String,
    version: u64,
    /// By dotted name.
    columns: BTreeMap<String, String>,
    /// Without it, masked columns are among `columns`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    hidden: Option<Hidden>,
}

pub(crate) fn is_needed(options: &TableOptions) -> bool {
    Restrictions::of(options).withholds_columns_or_rows()
}

/// The binding for a plan's schema.
fn create(plan: &Plan, hidden: Option<Hidden>) -> Result<String, Error> {
    let binding = Binding {
        format: FORMAT,
        table: plan.table_id().to_owned(),
        version: plan.version,
        columns: digests(plan, hidden.is_none()),
        hidden,
    };
    serde_json::to_string(&binding).map_err(internal)
}

/// Refuses a masked or excluded column that a version lacks, unless it is among `allowed`: it may be a typing error.
pub(crate) fn refuse_absent(plan: &Plan, allowed: &[String]) -> Result<(), Error> {
    let Some(name) = plan.projection.absent().find(|name| !allowed.contains(name)) else {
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
fn named_columns(plan: &Plan, with_hidden: bool) -> BTreeMap<String, Vec<Vec<usize>>> {
    let hidden = plan.projection.hidden.values().flatten().filter(|_| with_hidden);
    let listed = plan.projection.listed.iter().chain(hidden).cloned();
    let filtered = plan.conditions.iter().flat_map(|c| c.columns.clone());
    let mut named: BTreeMap<String, Vec<Vec<usize>>> = BTreeMap::new();
    for path in listed.chain(filtered) {
        let paths = named.entry(name_of(&plan.fields, &path)).or_default();
        if !paths.contains(&path) {
            paths.push(path);
        }
    }
    named
}

fn digests(plan: &Plan, with_hidden: bool) -> BTreeMap<String, String> {
    let digest = |path: &Vec<usize>| {
        digest(plan, &fields_on(&plan.fields, path), plan.partitions.contains(&path[0]))
    };
    let named = named_columns(plan, with_hidden).into_iter();
    named.map(|(name, paths)| (name, paths.iter().map(digest).collect())).collect()
}

/// Whether these columns are the bound ones. A digest also says whether the table was partitioned by its column, which
/// does not change what the column means.
fn is_same(plan: &Plan, paths: &[Vec<usize>], bound: &str) -> bool {
    let digests = bound.as_bytes().chunks(DIGEST_LEN);
    digests.len() == paths.len()
        && digests.zip(paths).all(|(bound, path)| {
            let matches = |fields: &[&Field]| {
                [false, true]
                    .iter()
                    .any(|is_partition| digest(plan, fields, *is_partition).as_bytes() == bound)
            };
            matches(&fields_on(&plan.fields, path))
                || converted::forms(plan, &converted::conversions(plan), path)
                    .iter()
                    .any(|(form, keeps_filters)| *keeps_filters && matches(&[form]))
        })
}

/// Of the last of `fields`, which the others enclose.
fn digest(plan: &Plan, fields: &[&Field], is_partition: bool) -> String {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&[u8::from(is_partition)]);
    let mut add = |field: &Field, n_children: usize| {
        // Enabling column mapping gives a Delta table's columns ids, and keeps their physical names.
        let id = field.id.filter(|_| plan.iceberg.is_some());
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

/// Passes a plan on if its columns are those that the options are bound to.
pub(crate) fn verify(
    plan: Result<Plan, Error>,
    version: u64,
    options: &TableOptions,
) -> Result<Plan, Error> {
    if !is_needed(options) {
        return plan;
    }
    let plan = plan.map_err(|error| match error {
        Error::InvalidView { what } => closed(version, &what),
        other => other,
    })?;
    let binding = parse(&options.schema_binding, version)?;
    match compare(&plan, &binding)? {
        Some(name) => Err(changed(version, &name)),
        None => Ok(plan),
    }
}

fn changed(version: u64, column: &str) -> Error {
    let why = format!("column '{column}' was renamed, replaced or given another type");
    closed(version, &why)
}

/// Refuses another table, and a change of a column that both the options and the binding name. Returns a column that
/// only one of them names.
fn compare(plan: &Plan, binding: &Binding) -> Result<Option<String>, Error> {
    if binding.table != plan.table_id() {
        return Err(closed(plan.version, "another table has replaced it"));
    }
    let now = named_columns(plan, binding.hidden.is_none());
    let mut unmatched = None;
    if let Some(hidden) = &binding.hidden {
        let bound = &hidden.columns;
        let given = &plan.projection.hidden;
        hidden
            .verify(plan, |name| bound.contains_key(name))
            .map_err(|why| closed(plan.version, &why))?;
        let mut names = bound.keys().chain(given.keys());
        unmatched =
            names.find(|name| bound.contains_key(*name) != given.contains_key(*name)).cloned();
    } else {
        for name in plan.projection.absent() {
            if binding.columns.keys().any(|own| is_within(own, name) || is_within(name, own)) {
                return Err(changed(plan.version, name));
            }
            unmatched = Some(name.clone());
        }
    }
    for name in binding.columns.keys().chain(now.keys()) {
        match binding.columns.get(name).zip(now.get(name)) {
            Some((bound, paths)) if is_same(plan, paths, bound) => {}
            Some(_) => return Err(changed(plan.version, name)),
            None => unmatched = Some(name.clone()),
        }
    }
    Ok(unmatched)
}

impl Rewriter {
    /// The masked and the excluded columns that a table lacked when it got a binding.
    pub fn absent_columns(binding: &str) -> Vec<String> {
        let hidden = parse(binding, 0).ok().and_then(|binding| binding.hidden);
        hidden.map(|hidden| hidden.absent).unwrap_or_default()
    }

    /// Binds `options` to the latest version of a table. That may lack a masked or excluded column only if it is among
    /// `absent`, or was dropped since the binding `earlier` or the version `published`.
    pub fn bind<'a>(
        self: &'a Arc<Self>,
        source: &'a TableSource,
        options: &'a TableOptions,
        head: Option<&'a Arc<Head>>,
        earlier: &'a str,
        published: Option<u64>,
        absent: &'a [String],
    ) -> BoxFuture<'a, Result<String, Error>> {
        Box::pin(async move {
            if !is_needed(options) {
                return Ok(String::new());
            }
            let rules = &Rules { head: head.cloned(), ..self.rules_of_owner(options)? };
            let plan_at = |at: At| async move {
                Plan::unbound(&self.open_source(source, rules, at).await?.1, rules)
            };
            let plan = plan_at(At::Latest).await?;
            plan.check_partition_filter()?;
            let mut others = Vec::new();
            let mut versions = Vec::from_iter(published);
            if let Some(earlier) = parse(earlier, 0).ok().filter(|b| b.table == plan.table_id()) {
                versions.extend(earlier.hidden.is_none().then_some(earlier.version));
                others.extend(earlier.hidden);
            }
            for version in versions {
                if plan.projection.absent().next().is_some()
                    && let Ok(other) = plan_at(At::Version(version)).await
                {
                    let mut hidden = Hidden::new(&other, &[]);
                    hidden.columns.retain(|_, fields| !fields.is_empty());
                    others.push(hidden);
                }
            }
            self.bind_plan(&plan, &others, absent.to_vec()).await
        })
    }

    /// `others` are of other versions of the table.
    async fn bind_plan(
        &self,
        plan: &Plan,
        others: &[Hidden],
        mut allowed: Vec<String>,
    ) -> Result<String, Error> {
        if plan.projection.hidden.is_empty() {
            return create(plan, None);
        }
        let hidden = Hidden::new(plan, others);
        for earlier in others.iter().chain([&hidden]) {
            hidden.refuse_renamed(plan, earlier).map_err(|what| Error::InvalidView { what })?;
        }
        for name in plan.projection.absent() {
            if others.iter().any(|other| other.verify(plan, |one| one == name).is_ok()) {
                allowed.push(name.clone());
            }
        }
        refuse_absent(plan, &allowed)?;
        create(plan, Some(hidden))
    }

    /// Binds `options` to the latest version of a table that had the binding `earlier`, perhaps
    /// with other options, or none. Fails with [`Error::InvalidView`] if a column that both name is
    /// no longer the same. Without `earlier`, the binding in `options` is that of a predecessor:
    /// the table may lack the masked and excluded columns that this lacked, if it has the same others.
    pub fn carry_binding<'a>(
        self: &'a Arc<Self>,
        source: &'a TableSource,
        options: &'a TableOptions,
        head: Option<&'a Arc<Head>>,
        earlier: &'a str,
    ) -> BoxFuture<'a, Result<String, Error>> {
        Box::pin(async move {
            if !is_needed(options) {
                return Ok(String::new());
            }
            let predecessor =
                parse(&options.schema_binding, 0).ok().and_then(|binding| binding.hidden);
            let mut options = Rules { head: head.cloned(), ..self.rules_of_owner(options)? };
            earlier.clone_into(&mut options.options.schema_binding);
            let (context, snapshot) = self.open_source(source, &options, At::Latest).await?;
            let plan = Plan::unbound(&snapshot, &options)?;
            if earlier.is_empty() {
                let alike = predecessor.filter(|hidden| hidden.has_names_of(&plan));
                let absent = alike.map(|hidden| hidden.absent).unwrap_or_default();
                return self.bind_plan(&plan, &[], absent).await;
            }
            let bound = parse(earlier, plan.version)?;
            if compare(&plan, &bound)?.is_some() {
                // `compare` has verified the columns that were hidden before.
                let absent = options.inherited.as_ref().map(|rule| rule.absent_columns.clone());
                let absent = absent.unwrap_or_default();
                return self.bind_plan(&plan, bound.hidden.as_slice(), absent).await;
            }
            context.plan(&snapshot).await?;
            Ok(earlier.to_owned())
        })
    }

    /// The id in the metadata of a table, and its latest version.
    pub fn identify<'a>(
        self: &'a Arc<Self>,
        source: &'a TableSource,
        options: &'a TableOptions,
    ) -> BoxFuture<'a, Result<(String, u64), Error>> {
        Box::pin(async move {
            let rules = self.rules_of_owner(options)?;
            let (_, snapshot) = self.open_source(source, &rules, At::Latest).await?;
            Ok((snapshot.metadata.id.clone(), snapshot.version))
        })
    }
}

/// Without column mapping, a Delta column that was dropped and added again looks like the old one. Only the versions in
/// between tell, so they are checked once on each node.
pub(crate) struct History {
    /// The first and last version of an unbroken range around the bound one.
    verified: Cache<blake3::Hash, (u64, u64)>,
}

impl History {
    pub(crate) fn new() -> Self {
        Self { verified: Cache::new(TABLES_REMEMBERED) }
    }

    /// Checks the versions between the bound one and a plan's, as far as the log still has them.
    pub(crate) async fn verify(
        &self,
        reader: &Arc<TableReader>,
        source: &TableSnapshot,
        plan: &Plan,
        options: &Rules,
    ) -> Result<(), Error> {
        if !plan.is_plain && plan.iceberg.is_none() && plan.check_partition_filter().is_err() {
            return Err(Error::InvalidView {
                what: format!(
                    "the table is closed to recipients at version {}: it is not partitioned by the columns of its \
                     partition filter there. To filter its rows instead, add `--rewrite on` with `lakeport table share \
                     update ALIAS/SHARE --table SCHEMA/TABLE`",
                    plan.version
                ),
            });
        }
        let has_own_names = plan.fields.iter().all(|f| f.physical != f.name);
        if !is_needed(options) || plan.iceberg.is_some() || has_own_names {
            return Ok(());
        }
        let Binding { version: bound, columns, hidden, .. } =
            parse(&options.schema_binding, plan.version)?;
        if columns.is_empty() && hidden.is_some() {
            return Ok(());
        }
        let overwrites = source.log()?.overwrites();
        let key = format!("{}\0{}\0{overwrites}", source.table, options.schema_binding);
        let key = blake3::hash(key.as_bytes());
        let client = Uuid::from_slice(&key.as_bytes()[..16]).map_err(internal)?;
        let (mut first, mut last) = self.verified.get(&key).unwrap_or((bound, bound));
        if plan.version < first {
            // A log that was restored may end before the bound version.
            let latest = reader.open(&source.table, At::Latest).await?.version.max(plan.version);
            if latest < first {
                (first, last) = (latest, latest);
                self.verified.insert(key, (first, last));
            }
        }
        while plan.version < first || last < plan.version {
            let is_later = last < plan.version;
            let (start, end) = if is_later {
                (last, plan.version.min(last + COMMITS_AT_ONCE))
            } else {
                (plan.version.max(first.saturating_sub(COMMITS_AT_ONCE)), first)
            };
            let commits = reader.commits_for(&source.table, start..=end, ChangesOf::Files, client);
            match commits.await {
                Ok(commits) => {
                    Plan::of_delta(start, &commits.first.metadata, options)?;
                    plans_of(reader, &commits, client, options).await?;
                    (first, last) = (first.min(start), last.max(end));
                }
                Err(Error::CleanedUp { earliest, .. }) if is_later => last = earliest.max(last + 1),
                Err(Error::CleanedUp { .. }) => first = start,
                Err(error) => return Err(error),
            }
            self.verified.insert(key, (first, last));
        }
        Ok(())
    }
}
