//! Gives the tables and sources of a restored share no more than their last known state does.
//!
//! **Invariant:** a table never just loses its row. It leaves a withheld one, or else discovery would share it whole.

use super::sharing::{has_other_source, locate, table_name, update};
use super::{Step, Subject, Work, except};
use lakeport_admin_api::{Access, AccessObject as Object};
use lakeport_metadata::control::{
    Aspect, ControlView, IcebergSource, Restrictions, SchemaSource, Share, SharedTable,
    TableOptions, TableSource, fold_name,
};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{AlterTable, SetSchemaSource, UpdateShare};
use lakeport_restrictions::{Rewrite, own};
use lakeport_sharing_policy::access::exemption::{
    has_restrictions, is_restricted, needs_exemption,
};
use lakeport_sharing_policy::access::lineage::{self, is_same_table};
use lakeport_sharing_policy::access::sources::{
    self, covers_bucket, is_excluded, is_in_reach, recorded_name, source_location,
};
use lakeport_sharing_policy::access::withheld::{Rows, row_of};
use std::collections::BTreeSet;
use uuid::Uuid;

const FILTERED: &str = "removed, because its columns or filters were restricted and the audit log has no filter text: share it again with them";
const REPLACED: &str = "removed, because its later columns or filters also give what the backup's withheld: share it again with them";

/// The last state of a table or source. The journal has no options, because it has only the digests of filters.
struct Last<'a> {
    restrictions: Restrictions<'a>,
    options: Option<&'a TableOptions>,
    is_closed: bool,
    /// Whether it is known that a namespace no longer shares Delta tables of other buckets.
    lacks_other_buckets: bool,
}

impl<'a> Last<'a> {
    fn recorded(access: &'a Access) -> Self {
        Self {
            restrictions: access.restrictions(),
            options: None,
            is_closed: access.closed,
            lacks_other_buckets: false,
        }
    }

    fn of_table(table: &'a SharedTable) -> Self {
        let is_closed = table.options.view.iter().any(|view| view.closed);
        Self {
            restrictions: table.restrictions(),
            options: Some(&table.options),
            is_closed,
            lacks_other_buckets: false,
        }
    }

    /// Says what it has changed. The error is the reason for removing the table instead.
    fn impose(
        &self,
        history: &mut bool,
        start_version: &mut u64,
        options: &mut TableOptions,
    ) -> Result<Vec<String>, &'static str> {
        let own = Restrictions::of(options).filters;
        let mut done = Vec::new();
        if self.is_closed && options.view.iter().any(|view| !view.closed) {
            return Err("removed, because its view was closed: share it again");
        }
        if own.is_wider_than(&self.restrictions.filters) {
            let last = self.options.ok_or(FILTERED)?.clone();
            if self.restrictions.filters.is_wider_than(&own) {
                return Err(REPLACED);
            }
            let TableOptions {
                columns,
                excluded_columns,
                masks,
                row_filter,
                partition_filter,
                schema_binding,
                exempt,
                inherited,
                view,
                ..
            } = last;
            *options = TableOptions {
                columns,
                excluded_columns,
                masks,
                row_filter,
                partition_filter,
                schema_binding,
                exempt,
                inherited,
                view,
                ..options.clone()
            };
            done.push("columns, masks and filters restricted as they were later".to_owned());
        }
        done.extend(narrow(history, start_version, options, &self.restrictions));
        Ok(done)
    }

    /// Whether another state, which the restore has applied already, gives no more than this one.
    fn covers(&self, other: &Restrictions<'_>) -> bool {
        other
            .widenings(&self.restrictions)
            .iter()
            .all(|one| matches!(one.aspect, Aspect::Binding | Aspect::Publishing))
    }
}

/// Turns off what the last state has off, and says what that was.
fn narrow(
    history: &mut bool,
    start_version: &mut u64,
    options: &mut TableOptions,
    last: &Restrictions<'_>,
) -> Vec<String> {
    let widenings =
        Restrictions::of(options).with_history(*history, *start_version).widenings(last);
    let mut done = Vec::new();
    for widening in widenings {
        match (widening.aspect, last.history) {
            (Aspect::History, false) => {
                (*history, *start_version) = (false, last.start_version.max(*start_version));
                done.push("history turned off".to_owned());
            }
            (Aspect::History | Aspect::PublishedStart, _) => {
                *start_version = last.start_version;
                done.push(format!("history starts at version {start_version}"));
            }
            (Aspect::StoredFiles, _) => {
                Rewrite::On.store(options);
                done.push("rewriting turned on".to_owned());
            }
            (Aspect::DirectoryAccess, _) => {
                options.directory_access = false;
                done.push("directory access turned off".to_owned());
            }
            (Aspect::ByName, _) => {
                options.by_name = false;
                done.push("sharing by name turned off".to_owned());
            }
            (Aspect::Locations, _) => {
                for location in except(&options.allowed_locations, last.allowed_locations) {
                    options.allowed_locations.retain(|other| *other != location);
                    done.push(format!("{location} no longer allowed"));
                }
            }
            // These are repeated by the caller, or for its share or source.
            (Aspect::ColumnsOrRows | Aspect::Publishing | Aspect::Tables, _) => {}
            // The backup's binding fits the backup's tables.
            (Aspect::Binding, _) => {}
        }
    }
    done
}

/// The table that a record names.
fn source_in(access: &Access) -> Option<TableSource> {
    let text = access.source.as_deref()?;
    if let Some(path) = text.strip_prefix("s3://") {
        let (bucket, location) = path.split_once('/')?;
        return Some(TableSource::at(bucket, location));
    }
    let (warehouse, (namespace, table)) =
        text.split_once('/').and_then(|(first, rest)| Some((first, rest.split_once('/')?)))?;
    let named = lineage::named(
        warehouse,
        &namespace.split('.').map(str::to_owned).collect::<Vec<_>>(),
        table,
    );
    Some(TableSource::Uniform(IcebergSource {
        uuid: access.source_id.as_ref().and_then(|id| id.parse().ok()),
        ..named
    }))
}

/// Whether `later` is this table, has replaced it, or has its name in the catalog.
fn is_related(table: &SharedTable, later: &SharedTable) -> bool {
    is_same_table(&table.source, &later.source)
        || lineage::own_id(table).is_some_and(|id| lineage::ids(later).contains(&id))
        || has_same_name(&table.source, &later.source)
}

fn has_same_name(a: &TableSource, b: &TableSource) -> bool {
    a == b || a.catalog_name().is_some_and(|name| Some(name) == b.catalog_name())
}

fn label(share: &Share, schema: &str, name: &str) -> String {
    format!("{}/{schema}.{name}", share.name)
}

impl Work<'_> {
    /// Applies a command, and lists it unless `change` is empty.
    fn update(&mut self, object: &Object, name: &str, change: &str, command: UpdateShare) -> Step {
        self.apply(object, name, change, Kind::UpdateShare(command))?;
        self.restrictions.pop_if(|last| last.change.is_empty());
        Ok(())
    }

    /// Removes a table if the share has it, and keeps every source from discovering it.
    fn withhold(&mut self, share: &Share, table: &SharedTable, change: &str) -> Step {
        let view = self.view()?;
        let mut command = update(share);
        if view.table(share.id, &table.schema, &table.name)?.is_some() {
            command.remove_tables.push(table_name(&table.schema, &table.name));
        }
        for (schema, mut source) in sources::of_share(&view, share.id)? {
            if is_in_reach(&source, &table.source)
                && (table.options.view.is_none() || lineage::restricts_discovery(table))
            {
                command.withhold = vec![row_of(&view, table, true)?.into()];
                let name = recorded_name(&source, &table.source)
                    .filter(|name| !is_excluded(&source, name));
                if let Some(name) = name.filter(|_| schema == table.schema || !table.discovered)
                    && (schema == table.schema || view.table(share.id, &schema, name)?.is_none())
                {
                    source.exclude.push(name.to_owned());
                    command.set_sources.push(SetSchemaSource { schema, source: Some(source) });
                }
            }
        }
        let change = if command.remove_tables.is_empty() && command.set_sources.is_empty() {
            ""
        } else {
            change
        };
        self.update(&Object::Table, &label(share, &table.schema, &table.name), change, command)
    }

    /// Removes a discovered table, which its source then discovers again under the restored rules, or withholds.
    fn rediscover(&mut self, share: &Share, table: &SharedTable) -> Step {
        let mut command = UpdateShare {
            remove_tables: vec![table_name(&table.schema, &table.name)],
            ..update(share)
        };
        if table.is_declared() {
            command.withhold.push(row_of(&self.view()?, table, false)?.into());
        }
        self.update(&Object::Table, &label(share, &table.schema, &table.name), "", command)
    }

    fn restrict_table(
        &mut self,
        share: &Share,
        old: &SharedTable,
        last: &Last<'_>,
        is_listed: bool,
    ) -> Step {
        let view = self.view()?;
        let mut table = old.clone();
        let done =
            match last.impose(&mut table.history, &mut table.start_version, &mut table.options) {
                Ok(done) => done.join(", "),
                Err(why) => return self.withhold(share, old, why),
            };
        if !done.is_empty() {
            // What now sets it apart from its source is its own.
            let source = view
                .schema(share.id, &table.schema)?
                .and_then(|schema| schema.source)
                .filter(|_| table.discovered);
            let mut own = own::convert(
                table.history,
                &table.options,
                &source.as_ref().map(own::of_source).unwrap_or_default(),
            );
            own.has_start_version = table.start_version > 0;
            table.options.own = Some(own);
        }
        if let Some(later) = last.options.and_then(|options| options.lineage.as_ref()) {
            let lineage = table.options.lineage.get_or_insert_default();
            lineage.names.extend(except(&later.names, &lineage.names));
            lineage::remember(&mut lineage.relatives, later.relatives.clone());
        }
        if table == *old {
            return Ok(());
        }
        let SharedTable { schema, name, history, start_version, description, options, .. } = table;
        let label = label(share, &schema, &name);
        let alter_tables = vec![AlterTable {
            schema,
            table: name,
            history,
            start_version,
            description,
            options: Some(options),
        }];
        self.update(
            &Object::Table,
            &label,
            if is_listed { &done } else { "" },
            UpdateShare { alter_tables, ..update(share) },
        )
    }

    /// `last` is `None` if the schema no longer has this source.
    fn restrict_source(
        &mut self,
        share: &Share,
        schema: &str,
        mut source: SchemaSource,
        last: Option<&Last<'_>>,
    ) -> Step {
        let mut options = source.options.take().unwrap_or_default();
        let imposed = last.ok_or("removed").and_then(|last| {
            let mut done = last.impose(&mut source.history, &mut 0, &mut options)?;
            if options.exempt && last.options.is_some_and(|later| !later.exempt) {
                options.exempt = false;
                done.push("exemption turned off".to_owned());
            }
            let excluded = except(last.restrictions.exclude, &source.exclude);
            options.own.take_if(|_| !done.is_empty());
            if source.other_buckets && last.lacks_other_buckets {
                source.other_buckets = false;
                done.push("Delta tables of other buckets no longer shared".to_owned());
            }
            done.extend(excluded.iter().map(|pattern| format!("{pattern} excluded")));
            source.exclude.extend(excluded);
            Ok(done.join(", "))
        });
        let source = imposed.is_ok().then_some(SchemaSource { options: Some(options), ..source });
        let change = imposed.unwrap_or_else(str::to_owned);
        if change.is_empty() {
            return Ok(());
        }
        let set_sources =
            vec![SetSchemaSource { schema: schema.to_owned(), source: source.clone() }];
        self.update(
            &Object::Source,
            &label(share, schema, "*"),
            &change,
            UpdateShare { set_sources, ..update(share) },
        )?;
        // Discovery would follow the source too, but only after recipients can read.
        for table in self
            .view()?
            .tables_of_schema(share.id, schema, None, usize::MAX)?
            .iter()
            .filter(|table| table.discovered)
        {
            match source.as_ref().zip(last) {
                None => self.rediscover(share, table)?,
                Some((source, _)) if !covers_bucket(source, &table.source) => {
                    self.rediscover(share, table)?
                }
                Some((source, _)) if is_excluded(source, &table.name) => {
                    self.withhold(share, table, "")?
                }
                // A snapshot has the last state of each table.
                Some((_, last)) if last.options.is_some() => {}
                Some((_, last)) => self.restrict_table(share, table, last, false)?,
            }
        }
        Ok(())
    }

    /// Repeats a change of a source in the journal.
    pub(super) fn source(&mut self, subject: &Subject, last: Option<&Access>) -> Step {
        let view = self.view()?;
        let Some((share, schema, _)) = locate(&view, subject)? else {
            return Ok(());
        };
        let last = last.filter(|last| !has_other_source(subject, last)).map(Last::recorded);
        let newest = self
            .newest
            .map(|newest| newest.schema(share.id, schema))
            .transpose()?
            .flatten()
            .and_then(|schema| schema.source);
        let is_done = last
            .as_ref()
            .zip(newest)
            .is_some_and(|(last, newest)| last.covers(&Restrictions::of_source(&newest)));
        match view.schema(share.id, schema)?.and_then(|schema| schema.source).filter(|_| !is_done) {
            Some(source) => self.restrict_source(&share, schema, source, last.as_ref()),
            None => Ok(()),
        }
    }

    /// Repeats a change of a table in the journal.
    pub(super) fn table(
        &mut self,
        subject: &Subject,
        state: Option<&Access>,
        all: &[Subject],
    ) -> Step {
        let view = self.view()?;
        let Some((share, schema, name)) = locate(&view, subject)? else {
            return Ok(());
        };
        let table = view.table(share.id, schema, name)?;
        let newest =
            self.newest.map(|newest| newest.table(share.id, schema, name)).transpose()?.flatten();
        let is_done = state.zip(newest).is_some_and(|(state, newest)| {
            Last::recorded(state).covers(&newest.restrictions())
                && source_in(state).is_some_and(|source| is_same_table(&source, &newest.source))
                && (!state.closed || newest.options.view.is_none())
        });
        // It has left the share since. Only discovery can tell whether it once had a name that the owner has withheld.
        if let Some(table) = table
            .as_ref()
            .filter(|table| table.discovered && subject.is_discovered && state.is_none())
            && all.iter().any(|other| other.owner == subject.owner && !other.is_discovered)
        {
            return self.rediscover(&share, table);
        }
        // Discovery follows the catalog and the buckets, which are restored too. But a narrower view is a revocation.
        if is_done
            || (subject.is_discovered
                && table.as_ref().is_none_or(|table| table.options.view.is_none()))
        {
            return Ok(());
        }
        match (&table, state.filter(|last| !has_other_source(subject, last))) {
            (Some(table), Some(last)) => {
                self.restrict_table(&share, table, &Last::recorded(last), true)?
            }
            (Some(table), None) => self.withhold(&share, table, "removed")?,
            (None, _) => {}
        }
        // The backup may have the table under an earlier name, or it may be written again.
        let Some(source) = subject.seen.as_ref().and_then(source_in) else {
            return Ok(());
        };
        let is_bypassed = |other: &Restrictions<'_>| {
            state.is_none_or(|last| other.bypasses(&last.restrictions()))
        };
        for twin in self.view()?.tables_of_schema(share.id, schema, None, usize::MAX)? {
            let is_twin = twin.discovered
                && fold_name(&twin.name) != fold_name(name)
                && is_same_table(&twin.source, &source);
            if is_twin && !has_same_name(&twin.source, &source) && is_bypassed(&twin.restrictions())
            {
                self.withhold(
                    &share,
                    &twin,
                    "removed, because it was renamed, and then removed or restricted",
                )?;
            }
        }
        let wholes = sources::of_share(&view, share.id)?;
        let is_served = view
            .tables(share.id, None, usize::MAX)?
            .iter()
            .any(|other| is_same_table(&other.source, &source));
        if table.is_none()
            && !is_served
            && wholes.iter().any(|(_, whole)| {
                is_in_reach(whole, &source) && is_bypassed(&Restrictions::of_source(whole))
            })
        {
            let id = Uuid::from_slice(&blake3::hash(subject.name.as_bytes()).as_bytes()[..16])
                .unwrap_or_default();
            self.withhold(
                &share,
                &SharedTable::new(id, schema, name, source),
                "excluded, because it was removed or restricted",
            )?;
        }
        Ok(())
    }

    /// Applies the rules, sources, tables and withheld tables of an access snapshot.
    pub(super) fn follow_shares(&mut self, newest: &ControlView) -> Step {
        for share in self.view()?.shares(None, usize::MAX)? {
            let Some(last) =
                newest.share_by_id(share.id)?.filter(|last| last.revision != share.revision)
            else {
                continue;
            };
            if share.restrictions().filters.is_wider_than(&last.restrictions().filters) {
                self.update(
                    &Object::Share,
                    &share.name,
                    "rule set again",
                    UpdateShare { rule: last.rule, ..update(&share) },
                )?;
            }
            for (schema, source) in sources::of_share(&self.view()?, share.id)? {
                let last = newest.schema(share.id, &schema)?.and_then(|schema| schema.source);
                let last =
                    last.as_ref().filter(|last| source_location(last) == source_location(&source));
                let last = last.map(|last| Last {
                    restrictions: Restrictions::of_source(last),
                    options: last.options.as_ref(),
                    is_closed: false,
                    lacks_other_buckets: !last.other_buckets,
                });
                self.restrict_source(&share, &schema, source, last.as_ref())?;
            }
            self.follow_tables(&share, newest)?;
        }
        Ok(())
    }

    fn follow_tables(&mut self, share: &Share, newest: &ControlView) -> Step {
        let mut later = newest.withheld_tables(share.id)?;
        let all = sources::of_share(&self.view()?, share.id)?;
        let mut matched = BTreeSet::new();
        let mut unmatched = Vec::new();
        for table in self.view()?.tables(share.id, None, usize::MAX)? {
            let is_it = |last: &SharedTable| {
                is_same_table(&table.source, &last.source)
                    || (!table.discovered && is_related(&table, last))
            };
            match newest.table(share.id, &table.schema, &table.name)?.filter(is_it) {
                Some(last) => {
                    self.restrict_table(share, &table, &Last::of_table(&last), last.is_declared())?;
                    matched.insert(last.id);
                }
                None if table.discovered => unmatched.push(table),
                None => self.withhold(share, &table, "removed")?,
            }
        }
        // A table that the backup lacks still withholds what its restrictions did.
        for table in newest.tables(share.id, None, usize::MAX)? {
            if !matched.contains(&table.id)
                && all.iter().any(|(_, source)| {
                    lineage::withholds_more(&table, source)
                        || (table.is_declared() && is_restricted(&table.options))
                })
            {
                later.push(row_of(newest, &table, false)?);
            }
        }
        let is_restricted_later = has_restrictions(newest, share.id)?;
        let mut exempt = Vec::new();
        // Only discovery can tell from the catalog whether one of these once had a withheld name, or still counts as exempt.
        for table in unmatched {
            let mut own = all.iter().filter(|(schema, _)| *schema == table.schema);
            if own.any(|(_, source)| {
                table.restrictions().is_wider_than(&Restrictions::of_source(source))
            }) || later.iter().any(|row| {
                row.table.source.bucket() == table.source.bucket()
                    || table.source.delta_entry().is_some()
            }) || (is_restricted_later && !is_restricted(&table.options))
            {
                self.rediscover(share, &table)?;
                if let Some(successor) = newest.table(share.id, &table.schema, &table.name)?
                    && is_restricted_later
                    && successor.discovered
                    && (needs_exemption(&successor.options) || successor.is_declared())
                {
                    exempt.push(row_of(newest, &successor, false)?);
                }
            }
        }
        later.extend(exempt);
        let known = Rows::of(&self.view()?, share.id)?.all;
        for row in later.into_iter().filter(|row| {
            known
                .get(&row.table.id)
                .is_none_or(|known| known != row && known.is_removed <= row.is_removed)
        }) {
            let name = label(share, &row.table.schema, &row.table.name);
            self.update(
                &Object::Table,
                &name,
                "",
                UpdateShare { withhold: vec![row.into()], ..update(share) },
            )?;
        }
        Ok(())
    }
}
