//! Finds where recipients of a share can read more than its restrictions suggest. The change that causes it needs a confirmation.
//!
//! **Invariant:** a sentence describes one exposure, and stays the same while that lasts. So each is confirmed once.

use super::lineage::{own_names, withholds_more};
use super::source::{is_excluded, name_in, source_location};
use super::{exposure, rule};
use crate::error::AdminError;
use lakeport_diagnostics::shell_word;
use lakeport_metadata::control::{ControlView, Restrictions, SchemaSource, SharedTable};
use lakeport_sharing_policy::access::exemption::{is_restricted, needs_exemption};
use lakeport_sharing_policy::access::sources;
use std::collections::BTreeSet;
use uuid::Uuid;

/// Sentences that a person is asked to read. The others are counted.
const SENTENCES_MAX: usize = 20;

/// Requires the request's confirmation, unless there is no consequence.
pub(crate) fn confirm(consequences: Vec<String>) -> Result<(), AdminError> {
    if consequences.is_empty() {
        return Ok(());
    }
    crate::request::confirm(abridged(consequences).join(" "))
}

pub(crate) fn abridged(mut sentences: Vec<String>) -> Vec<String> {
    if let more @ 1.. = sentences.len().saturating_sub(SENTENCES_MAX) {
        sentences.truncate(SENTENCES_MAX);
        sentences.push(format!("{more} more of these are omitted."));
    }
    sentences
}

/// Returns the exposures that a share has after a change, and did not have before it.
pub(super) fn of_change(
    before: &ControlView,
    after: &ControlView,
    share: Uuid,
) -> Result<Vec<String>, AdminError> {
    let mut new = of_share(after, share)?;
    if !new.is_empty() {
        let old = BTreeSet::from_iter(of_share(before, share)?);
        new.retain(|sentence| !old.contains(sentence));
    }
    Ok(new)
}

pub(super) fn of_share(view: &ControlView, share: Uuid) -> Result<Vec<String>, AdminError> {
    let tables = view.tables(share, None, usize::MAX)?;
    let mut all = exposure::opened_history(view, share, &tables)?;
    all.extend(rule::read_by_all(view, share, &tables)?);
    for (schema, source) in sources::of_share(view, share)? {
        for table in &tables {
            all.extend(shared_copies(view, &schema, &source, table)?);
            all.extend(shared_base_table(view, share, &schema, &source, table)?);
        }
    }
    Ok(all)
}

/// Describes a table whose copies its source would share with fewer restrictions.
fn shared_copies(
    view: &ControlView,
    schema: &str,
    source: &SchemaSource,
    table: &SharedTable,
) -> Result<Option<String>, AdminError> {
    // An unrestricted source withholds every new table, unless its owner has exempted it.
    let admits_copies =
        source.options.iter().any(|options| !options.exempt && is_restricted(options));
    let is_exposed = admits_copies
        && withholds_more(table, source)
        && Restrictions::of_source(source).filters.is_wider_than(&table.restrictions().filters)
        && !own_names(view, source, table)?.is_empty();
    Ok(is_exposed.then(|| {
        format!(
            "A copy of {}.{} under another name in {} would be shared with only the restrictions of {schema}.*. To prevent \
             that, give the table's restriction to {}.",
            table.schema,
            table.name,
            source_location(source),
            shell_word(&format!("{schema}/*"))
        )
    }))
}

/// Describes a view whose base table a source shares, or is about to.
fn shared_base_table(
    view: &ControlView,
    share: Uuid,
    schema: &str,
    source: &SchemaSource,
    table: &SharedTable,
) -> Result<Option<String>, AdminError> {
    if table.options.view.is_none() {
        return Ok(None);
    }
    let Some(name) = name_in(view, source, &table.source)? else {
        return Ok(None);
    };
    let is_shared = match view.table(share, schema, &name)? {
        Some(base) => !base.is_declared(),
        None => !is_excluded(source, &name) && !source.options.as_ref().is_none_or(needs_exemption),
    };
    Ok(is_shared.then(|| {
        format!(
            "The base table of the view {}.{} is also shared, as {schema}.{name}. To withhold it, pass `--remove {}`.",
            table.schema,
            table.name,
            shell_word(&format!("{schema}/{name}"))
        )
    }))
}
