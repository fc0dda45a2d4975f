//! Who can read a source table now, under any name in any share.

use super::describe::{table_access, volume_access};
use crate::error::AdminError;
use crate::recipients::views::is_over;
use lakeport_admin_api::{Access, ActivityQuery, SourceReader};
use lakeport_audit::{Source, SourceFilter};
use lakeport_metadata::control::{ControlView, Share, TableSource, fold_name};
use lakeport_types::TimestampMs;
use uuid::Uuid;

/// Rows of a response, as many as a summary has.
pub(crate) const READERS_MAX: usize = 20_000;

/// The tables and volumes of a share that give access to a source, without recipients. The filter learns their names
/// and their tables' IDs, so that it finds all their records.
pub(crate) fn routes(
    view: &ControlView,
    share: &Share,
    filter: &mut SourceFilter,
) -> Result<Vec<SourceReader>, AdminError> {
    let route = |(schema, table): (&str, &str), through: &str, access: Access| SourceReader {
        share: share.name.clone(),
        schema: schema.to_owned(),
        table: table.to_owned(),
        through: through.to_owned(),
        access,
        ..SourceReader::default()
    };
    let mut found = Vec::new();
    for table in view.tables(share.id, None, usize::MAX)? {
        let source = Source::of_table(view, &table.source)?;
        let options = &table.options;
        // A table that was renamed is still found by the name under which it was shared.
        let was_named = match &table.source {
            TableSource::Uniform(shared) if !filter.has_location() => {
                filter.is(&Source { name: shared.to_string(), ..source.clone() })
            }
            _ => false,
        };
        let through = if filter.is(&source) || was_named {
            filter.ids.extend(source.id.clone());
            filter.add_alias(share.id, table.schema.as_str(), table.name.as_str(), table.added.0);
            "table"
        } else if options.directory_access && filter.overlaps(&source.name) {
            "directoryAccess"
        } else if options.allowed_locations.iter().any(|url| filter.overlaps(url)) {
            "allowedLocation"
        } else {
            continue;
        };
        found.push(route(
            (table.schema.as_str(), table.name.as_str()),
            through,
            table_access(view, &table)?,
        ));
    }
    for volume in view.volumes(share.id, None, usize::MAX)? {
        if filter.overlaps(&Source::folder(&volume.bucket, &volume.location).name) {
            let name = (volume.schema.as_str(), volume.name.as_str());
            found.push(route(name, "volume", volume_access(view, &volume)?));
        }
    }
    Ok(found)
}

/// Adds a row for each route and recipient of a share that the query asks for, up to one more than [`READERS_MAX`].
pub(crate) fn add_readers(
    view: &ControlView,
    now: TimestampMs,
    share: Uuid,
    mut routes: Vec<SourceReader>,
    query: &ActivityQuery,
    readers: &mut Vec<SourceReader>,
) -> Result<(), AdminError> {
    if let Some(wanted) = query.table.as_deref().map(fold_name) {
        routes.retain(|route| {
            let schema = fold_name(&route.schema);
            let table = fold_name(&route.table);
            [format!("{schema}.{table}"), format!("{schema}/{table}"), table].contains(&wanted)
        });
    }
    if routes.is_empty() {
        return Ok(());
    }
    let wanted = query.recipient.as_deref().map(fold_name);
    let mut holders = Vec::new();
    for id in view.recipients_of_share(share, None, usize::MAX)? {
        let Some(recipient) = view.recipient(id)? else {
            continue;
        };
        let tokens = view.tokens_of_recipient(id)?;
        let own = tokens.first().filter(|_| recipient.name.is_none());
        let name = recipient.name.or(own.map(|t| format!("token:{}", t.id)));
        let ids = tokens.iter().map(|token| token.id).chain([id]);
        let mut names = ids.map(|id| id.to_string()).chain(name.as_deref().map(fold_name));
        if wanted.as_ref().is_some_and(|wanted| !names.any(|name| name == *wanted)) {
            continue;
        }
        let blocked = if recipient.is_suspended {
            Some("suspended")
        } else {
            tokens.iter().all(|t| is_over(t, now)).then_some("no valid token")
        };
        let description = own.map(|t| t.description.clone()).filter(|d| !d.is_empty());
        holders.push((name, description, blocked));
    }
    holders.sort();
    if holders.is_empty() && wanted.is_none() {
        holders.push((None, None, Some("no recipient")));
    }
    let rows = routes.iter().flat_map(|route| {
        holders.iter().map(|(recipient, description, blocked)| SourceReader {
            recipient: recipient.clone(),
            description: description.clone(),
            blocked: route.access.closed.then_some("closed").or(*blocked).map(str::to_owned),
            ..route.clone()
        })
    });
    let room = (READERS_MAX + 1).saturating_sub(readers.len());
    readers.extend(rows.take(room));
    Ok(())
}
