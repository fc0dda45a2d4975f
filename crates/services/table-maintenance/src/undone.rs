//! Pauses compaction while a writer's staging branch would undo it again.

use crate::runs::Runs;
use lakeport_catalog::extension::{Error, Site};
use lakeport_iceberg_format::TableMetadata;

/// Returns why the table should not be compacted now.
///
/// Nothing is paused until a compaction has been undone. From then on, compaction waits while
/// `main` follows the branch that did it, and while any branch is ahead of `main`.
pub(crate) async fn pause(site: Site<'_>, table: &TableMetadata) -> Result<Option<String>, Error> {
    let Some(undone_by) = record(site, table).await? else {
        return Ok(None);
    };
    let mut branches = table.staging_branches().into_iter();
    let branch = branches.find(|(name, is_ahead)| *is_ahead || *name == undone_by);
    Ok(branch.map(|(name, _)| {
        format!(
            "compaction is paused: an earlier one was undone when main was moved to another branch, and branch '{name}' \
             would undo the next. When main has its commits and no writer uses it, drop that branch and run compaction"
        )
    }))
}

/// Updates and returns [`Runs::undone_by`].
async fn record(site: Site<'_>, table: &TableMetadata) -> Result<Option<String>, Error> {
    let known = site.read::<Runs>(Runs::NAME).await?.undone_by;
    let Some(branches) = table.undone_by() else {
        return Ok(known);
    };
    if known.as_deref().is_some_and(|name| branches.is_empty() || branches.contains(&name)) {
        return Ok(known);
    }
    let name = branches.first().copied().unwrap_or_default();
    let set = |runs: &mut Runs| {
        runs.undone_by = Some(name.to_owned());
        true
    };
    site.update(Runs::NAME, set).await?;
    Ok(Some(name.to_owned()))
}
