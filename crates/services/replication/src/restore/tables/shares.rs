//! The shares of restored tables: which may serve them, and what their recipients must be told.

use super::access::{Widening, Widenings};
use super::{Area, Run, Tables, folder};
use crate::error::Result;
use crate::restore::LATEST;
use lakeport_metadata::control::edits::Object;
use lakeport_metadata::control::past_catalog::PastEntry;
use lakeport_metadata::control::{
    CatalogName, ControlMachine, Publishing, SchemaSource, Share, SharedTable, TableLocations,
    TableSource, Volume, basis_revision,
};
use lakeport_object::ReadView;
use lakeport_proto::control::{
    AlterTable, BoundBucket, Edit, EditRow, EntryKind, HistoryCommand, ResumeSharing,
    SetSchemaSource, UpdateShare, command, history_command,
};
use lakeport_table_read::TableRef;
use lakeport_table_write::restore::{Failure, PastTable, Step};
use std::sync::Arc;
use uuid::Uuid;

#[derive(Clone, Copy)]
pub(super) enum Restored<'a> {
    /// `root` is its folder in the source, and `location` that in the store.
    /// `names` are those that it has in the catalog, now or after the restore.
    /// `is_last` says that the log is known to have had no later version.
    Delta {
        root: &'a str,
        location: &'a str,
        names: &'a [CatalogName<'a>],
        version: u64,
        is_last: bool,
    },
    /// `later` is its next recorded state, or the same.
    Iceberg { past: &'a PastTable, later: &'a PastTable },
}

impl Restored<'_> {
    /// The version after which a Delta log will use its numbers again; the highest number if it uses none again.
    fn last_kept(self) -> Option<u64> {
        match self {
            Self::Delta { is_last: true, .. } => Some(u64::MAX),
            Self::Delta { version, .. } => Some(version),
            Self::Iceberg { .. } => None,
        }
    }
}

/// The name under which a shared namespace finds a Delta table of the catalog.
fn name_in<'a>(source: &SchemaSource, names: &[CatalogName<'a>]) -> Option<&'a str> {
    let is_in = |name: &&CatalogName<'a>| {
        name.warehouse == source.bucket && name.namespace == source.namespace
    };
    names.iter().find(is_in).map(|name| name.table)
}

pub(super) struct Shared<T> {
    pub(super) share: Arc<Share>,
    pub(super) item: T,
    /// When recipients last got more of it.
    pub(super) since: Widening,
    /// Whether it was shared from the deleted bucket that is being restored.
    pub(super) is_detached: bool,
}

/// What is shared from the destination's bucket, or from the source's. That of any other bucket of the name stays closed.
#[derive(Default)]
pub(super) struct Shares {
    pub(super) former_bucket_id: u64,
    pub(super) tables: Vec<Shared<SharedTable>>,
    /// With the name of the schema.
    pub(super) sources: Vec<Shared<(String, SchemaSource)>>,
    pub(super) volumes: Vec<Shared<Volume>>,
}

impl<T> Shared<T> {
    fn new(share: &Arc<Share>, item: T, is_detached: Option<bool>) -> Option<Self> {
        Some(Self {
            share: Arc::clone(share),
            item,
            since: Widening::default(),
            is_detached: is_detached?,
        })
    }
}

impl Shares {
    pub(super) async fn of(run: &Run, area: &Area) -> Result<Self> {
        let view = run.node.view().await?;
        let bucket = &area.to.bucket;
        let former_bucket_id = area.source.id.wrapping_add(view.site()?.bucket_offset);
        let live = view.bucket(bucket)?;
        let is_in_place = (&area.from.bucket, &area.from.prefix) == (bucket, &area.to.prefix);
        // Early releases recorded no id, and mean the bucket that existed then.
        let is_detached = |id: u64, added_ms: u64| match &live {
            Some(live) if live.id.0 == id || (id == 0 && live.created.0 <= added_ms) => Some(false),
            _ if !is_in_place || added_ms < area.created_ms => None,
            _ => (id == former_bucket_id || (id == 0 && added_ms <= run.at_ms)).then_some(true),
        };
        let mut all = Self { former_bucket_id, ..Self::default() };
        for share in view.shares(None, usize::MAX)? {
            let share = Arc::new(share);
            let mut own = Self::default();
            for table in view.tables(share.id, None, usize::MAX)? {
                let bound = table.buckets.iter().find(|bound| bound.name == *bucket);
                let state = is_detached(bound.map_or(0, |bound| bound.bucket_id), table.added.0);
                let state = state.filter(|_| table.source.bucket() == bucket);
                own.tables.extend(Shared::new(&share, table, state));
            }
            for schema in view.schemas(share.id, None, usize::MAX)? {
                if let Some(source) = schema.source {
                    let state = if source.bucket == *bucket {
                        is_detached(source.bucket_id, share.updated.0)
                    } else {
                        source.other_buckets.then_some(false)
                    };
                    own.sources.extend(Shared::new(&share, (schema.name, source), state));
                }
            }
            for volume in view.volumes(share.id, None, usize::MAX)? {
                let state = is_detached(volume.bucket_id, volume.added.0);
                let state = state.filter(|_| volume.bucket == *bucket);
                own.volumes.extend(Shared::new(&share, volume, state));
            }
            if own.tables.len() + own.sources.len() + own.volumes.len() > 0 {
                all.append(own, &Widenings::of(&view, &share)?);
            }
            tokio::task::yield_now().await;
        }
        Ok(all)
    }

    fn append(&mut self, of_share: Self, widenings: &Widenings) {
        for one in of_share.tables {
            let table = &one.item;
            // These rows are made again for each table that takes the name.
            let is_renewed =
                table.discovered || table.options.lineage.iter().any(|l| l.is_successor);
            let added = if is_renewed { one.share.created } else { table.added };
            let name = format!("{}.{}", table.schema, table.name);
            let since = widenings.last(&name, added.0, Some(&table.options));
            self.tables.push(Shared { since, ..one });
        }
        for one in of_share.sources {
            let name = format!("{}.*", one.item.0);
            let options = one.item.1.options.as_ref();
            let since = widenings.last(&name, one.share.created.0, options);
            self.sources.push(Shared { since, ..one });
        }
        for one in of_share.volumes {
            let name = format!("{}.{}", one.item.schema, one.item.name);
            self.volumes
                .push(Shared { since: widenings.last(&name, one.item.added.0, None), ..one });
        }
    }

    pub(super) fn tables_of(&self, restored: Restored<'_>) -> Vec<&Shared<SharedTable>> {
        let is_it = |table: &SharedTable| match (&table.source, restored) {
            (TableSource::Delta { location: own, .. }, Restored::Delta { location, .. }) => {
                own == location
            }
            (
                TableSource::Uniform(source),
                Restored::Iceberg { past: PastTable { row, .. }, .. },
            ) => {
                let has_name = (&source.namespace, &source.table) == (&row.levels, &row.name);
                let has_uuid = source.uuid.is_some_and(|uuid| row.uuid == uuid.as_bytes()[..]);
                (has_uuid && row.created_revision <= source.shared_revision)
                    || (has_name && table.options.by_name)
            }
            _ => false,
        };
        self.tables.iter().filter(|shared| is_it(&shared.item)).collect()
    }

    /// Those that may discover it.
    pub(super) fn sources_of(
        &self,
        restored: Restored<'_>,
    ) -> Vec<&Shared<(String, SchemaSource)>> {
        let finds = |source: &SchemaSource| match restored {
            Restored::Delta { names, .. } if !source.namespace.is_empty() => {
                name_in(source, names).is_some()
            }
            Restored::Delta { location, .. } => {
                let parent = location.rsplit_once('/').unwrap_or_default().0;
                source.prefix == parent
            }
            Restored::Iceberg { past: PastTable { row, .. }, .. } => {
                row.kind() == EntryKind::EntryTable
                    && source.namespace == row.levels
                    && source.bucket == TableLocations::of(row).bucket()
            }
        };
        self.sources.iter().filter(|shared| finds(&shared.item.1)).collect()
    }
}

impl Tables<'_> {
    /// Refuses to show a share's recipients a version that was never theirs: its owner may have deleted rows before sharing.
    pub(super) async fn check_shares(
        &self,
        restored: Restored<'_>,
        step: Step,
    ) -> Result<(), Failure> {
        let mut shown = Vec::new();
        for Shared { share, item: table, is_detached, since } in self.shares.tables_of(restored) {
            if step == Step::Nothing && !is_detached {
                continue;
            }
            let name = format!("{}.{}", table.schema, table.name);
            if self.precedes_start(restored, table).await? {
                return Err(format!(
                    "share '{}' withholds the versions of '{name}' before {}; choose a later time, or lower its start version first",
                    share.name, table.start_version
                ).into());
            }
            shown.push((share, name, since));
        }
        for Shared { share, item: (schema, _), since, .. } in self.shares.sources_of(restored) {
            shown.extend((step != Step::Nothing).then(|| (share, format!("{schema}.*"), since)));
        }
        for (share, name, since) in shown {
            let is_pinned = matches!(share.publishing, Publishing::Manual);
            let share = &share.name;
            if !self.is_in_place() {
                return Err(format!("share '{share}' would serve the copy as '{name}'; restore it to a folder that is not shared").into());
            }
            if !is_pinned
                && since.follows(self.run)
                && !self.had_rows(restored, since.at_ms).await?
            {
                self.allow_widening(share, &name, since)?;
            }
        }
        Ok(())
    }

    /// The same for a Delta entry that returns to the catalog or to its namespace, whatever happens to its log.
    pub(super) fn check_entry_shares(
        &self,
        name: CatalogName<'_>,
        past: &PastEntry,
        is_dropped: bool,
    ) -> Result<(), Failure> {
        let mut shown = Vec::new();
        for Shared { share, item: table, since, .. } in &self.shares.tables {
            let entry = table.source.delta_entry();
            if is_dropped && entry.is_some_and(|entry| past.row.uuid == entry.uuid.as_bytes()[..]) {
                shown.push((share, format!("{}.{}", table.schema, table.name), since));
            }
        }
        for Shared { share, item: (schema, source), since, .. } in &self.shares.sources {
            if name_in(source, &[name]).is_some() {
                shown.push((share, format!("{schema}.*"), since));
            }
        }
        for (share, name, since) in shown {
            let is_pinned = matches!(share.publishing, Publishing::Manual);
            let had_it = past.until_ms.is_some_and(|until_ms| until_ms > since.at_ms);
            if !is_pinned && since.follows(self.run) && !had_it {
                self.allow_widening(&share.name, &name, since)?;
            }
        }
        Ok(())
    }

    /// Fails unless the restore may widen shares.
    fn allow_widening(&self, share: &str, name: &str, since: &Widening) -> Result<(), Failure> {
        let why = format!(
            "'{share}' has had {since}, and could show rows of '{name}' that were deleted before"
        );
        if !self.run.spec.widen_shares {
            let time = if self.run.at_ms == LATEST {
                "a time in place of 'latest'"
            } else {
                "a later time"
            };
            return Err(format!("share {why}; choose {time}, or pass --widen-shares").into());
        }
        self.run.note(format!("Share {why}."));
        Ok(())
    }

    async fn precedes_start(&self, restored: Restored<'_>, table: &SharedTable) -> Result<bool> {
        let row = match restored {
            Restored::Delta { version, .. } => return Ok(version < table.start_version),
            Restored::Iceberg { past, .. } if past.row.delta_version >= table.start_version => {
                return Ok(false);
            }
            Restored::Iceberg { past, .. } => &past.row,
        };
        // That number is only a lower bound, so the time of the start version decides.
        let view = self.run.node.view().await?;
        let name = &self.area.to.bucket;
        let id = |bytes: &[u8]| Uuid::from_slice(bytes).unwrap_or_default();
        let warehouse = id(&view.warehouse(name)?.unwrap_or_default().warehouse_id);
        let dropped = view.last_drop(name, id(&row.uuid))?.unwrap_or_default();
        let mut versions =
            dropped.versions.into_iter().rev().zip((0..=dropped.delta_version).rev());
        let start = view.delta_version(warehouse, id(&row.uuid), table.start_version)?;
        let start = start.or_else(|| Some(versions.find(|(_, n)| *n == table.start_version)?.0));
        Ok(start.is_none_or(|start| start.committed_ms.max(start.timestamp_ms) > self.run.at_ms))
    }

    /// A delayed share keeps publishing a deleted log, and so the commits whose numbers the restored log will use again.
    pub(super) async fn check_undelayed(
        &self,
        restored: Restored<'_>,
        table: &TableRef,
        version: u64,
    ) -> Result<(), Failure> {
        let mut tables = self.shares.tables_of(restored).into_iter();
        let delayed = tables
            .find(|one| matches!(one.item.publishing, Publishing::Delayed(_)) && !one.is_detached);
        let Some((one, catalog)) = delayed.zip(self.run.node.catalog.get()) else {
            return Ok(());
        };
        let retained = table.with_views(ReadView::WITH_RETAINED, ReadView::Live);
        match catalog.table_reader().find_commit(&retained, version.saturating_add(1)).await? {
            None => Ok(()),
            Some(_) => Err(format!(
                "share '{}' is delayed, and would still publish the commits after version {version}; pin it with \
                 `--publish manual`, restore the table, publish the share, and set its delay again",
                one.share.name
            ).into()),
        }
    }

    /// Has the rules of shares checked against each commit that uses a version number again.
    pub(super) async fn rewind_bindings(
        &self,
        restored: Restored<'_>,
        table: &str,
        version: u64,
    ) -> Result<()> {
        let rewind = |binding: &mut String| {
            rewind_binding(binding, table, version, self.run.started_ms).is_some()
        };
        let tables = self.shares.tables_of(restored);
        let sources = self.shares.sources_of(restored);
        let tables =
            tables.iter().map(|one| (one.share.id, &one.item.schema, Some(&one.item.name)));
        let all: Vec<_> =
            tables.chain(sources.iter().map(|one| (one.share.id, &one.item.0, None))).collect();
        for (id, schema, name) in all {
            let view = self.run.node.view().await?;
            let mut update = UpdateShare {
                share_id: id.as_bytes().to_vec().into(),
                based_on: basis_revision(view.revision_of(&Object::Share(id))?),
                ..UpdateShare::default()
            };
            if let Some(name) = name
                && let Some(mut table) = view.table(id, schema, name)?
                && rewind(&mut table.options.schema_binding)
            {
                update.alter_tables.push(AlterTable {
                    schema: table.schema,
                    table: table.name,
                    history: table.history,
                    start_version: table.start_version,
                    description: table.description,
                    options: Some(table.options),
                });
            } else if name.is_none()
                && let Some(mut source) = view.schema(id, schema)?.and_then(|schema| schema.source)
                && source.former.iter_mut().rev().any(rewind)
            {
                update
                    .set_sources
                    .push(SetSchemaSource { schema: schema.clone(), source: Some(source) });
            } else {
                continue;
            }
            self.edit(id, command::Kind::UpdateShare(update)).await?;
        }
        Ok(())
    }

    pub(super) fn check_unprotected(&self, restored: Restored<'_>) -> Result<(), Failure> {
        let mut tables = self.shares.tables_of(restored).into_iter();
        match tables.find(|one| one.item.options.delete_protection && !one.is_detached) {
            Some(one) => Err(format!(
                "share '{}' protects its present log; turn off its delete protection first",
                one.share.name
            )
            .into()),
            None => Ok(()),
        }
    }

    /// Comes before a log is written whose next version numbers recipients may have seen.
    pub(super) async fn renumber_shares(&self, restored: Restored<'_>) -> Result<()> {
        let Restored::Delta { location, names, version, is_last, .. } = restored else {
            return Ok(());
        };
        for Shared { share, item: table, .. } in self.shares.tables_of(restored) {
            self.resume(share, &table.schema, &table.name, false, restored.last_kept()).await?;
            let consequence = match &table.publishing {
                _ if table
                    .published
                    .iter()
                    .any(|pin| pin.version.max(pin.previous_version) > version) =>
                {
                    "has published a later version, so it must be published again"
                }
                Publishing::Delayed(_) => "may not serve it until its delay has passed",
                Publishing::Immediate if table.history && !is_last => {
                    "gives it new version numbers, so recipients must reload it, and start their streams with new checkpoints"
                }
                _ => continue,
            };
            self.run.note(format!(
                "'{}.{}': share '{}' {consequence}.",
                table.schema, table.name, share.name
            ));
        }
        // A discovered table has left its share, but its streams find it again by name.
        let folder = location.rsplit('/').next().unwrap_or_default();
        let view = self.run.node.view().await?;
        for Shared { share, item: (schema, source), .. } in self.shares.sources_of(restored) {
            let name = name_in(source, names).unwrap_or(folder);
            if view.table(share.id, schema, name)?.is_none() {
                self.resume(share, schema, name, false, restored.last_kept()).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn resume_shares(&self, restored: Restored<'_>, step: Step) -> Result<()> {
        let tables = self.shares.tables_of(restored);
        for Shared { share, item: table, is_detached, .. } in &tables {
            if *is_detached {
                self.resume(share, &table.schema, &table.name, true, restored.last_kept()).await?;
            }
            if *is_detached || step != Step::Nothing || self.run.spec.table.is_some() {
                let share = &share.name;
                let schema = &table.schema;
                let name = &table.name;
                self.run.note(format!(
                    "Share '{share}' serves '{schema}.{name}' under its current rules."
                ));
            }
        }
        for Shared { share, item: (schema, _), .. } in self.shares.sources_of(restored) {
            if step != Step::Nothing && tables.iter().all(|one| one.share.id != share.id) {
                self.run.note(format!(
                    "Share '{}' discovers restored tables in '{schema}.*' under its current rules.",
                    share.name
                ));
            }
        }
        Ok(())
    }

    /// A namespace, a prefix or a volume opens whatever it holds, so it follows only a bucket that the restore has created.
    pub(super) async fn resume_folders(&self) -> Result<()> {
        let run = self.run;
        let area = self.area;
        for Shared { share, item: (schema, _), is_detached, .. } in &self.shares.sources {
            if *is_detached && area.is_new {
                self.resume(share, schema, "", true, None).await?;
                run.note(format!(
                    "Share '{}' discovers restored tables in '{schema}.*' under its current rules.",
                    share.name
                ));
            } else if *is_detached {
                run.note(format!(
                    "'{schema}.*' of share '{}' stays closed until you reattach it.",
                    share.name
                ));
            }
        }
        for Shared { share, item: volume, is_detached, since } in &self.shares.volumes {
            let own = folder(&volume.location);
            let name = format!("{}.{}", volume.schema, volume.name);
            if !own.starts_with(&area.to.prefix) && !area.to.prefix.starts_with(&own) {
                continue;
            }
            if *is_detached && (!area.is_new || since.follows(run) && !run.spec.widen_shares) {
                run.note(format!(
                    "Volume '{name}' of share '{}' stays closed until you reattach it.",
                    share.name
                ));
                continue;
            }
            if *is_detached {
                self.resume(share, &volume.schema, &volume.name, true, None).await?;
            }
            run.note(format!(
                "Share '{}' serves the restored files in its volume '{name}'.",
                share.name
            ));
        }
        Ok(())
    }

    async fn resume(
        &self,
        share: &Share,
        schema: &str,
        name: &str,
        attaches: bool,
        last_version: Option<u64>,
    ) -> Result<()> {
        let Some(target) = self.area.target.as_ref().filter(|_| !self.run.spec.dry_run) else {
            return Ok(());
        };
        let resume = ResumeSharing {
            share_id: share.id.as_bytes().to_vec().into(),
            schema: schema.to_owned(),
            name: name.to_owned(),
            bucket: attaches
                .then(|| BoundBucket { name: self.area.to.bucket.clone(), bucket_id: target.id.0 }),
            former_bucket_id: self.shares.former_bucket_id,
            last_version,
        };
        let kind = Some(history_command::Kind::Resume(resume));
        self.edit(share.id, command::Kind::History(HistoryCommand { kind })).await
    }

    /// Without a record of this change, the next restore would not find the share's earlier ones.
    async fn edit(&self, share: Uuid, command: command::Kind) -> Result<()> {
        let record = EditRow {
            key: Object::Share(share).key().into(),
            edited_by: self.run.owner.clone(),
            changes: vec!["a table or folder was restored".to_owned()],
            ..EditRow::default()
        };
        let command = ControlMachine::encode(command).into();
        let edit = Edit { command, record: Some(record), ..Edit::default() };
        self.run.node.propose(command::Kind::Edit(edit)).await.map(drop)
    }
}

/// Nodes check the commits after a binding's version, and remember the result by its text
/// (`docs/internals/formats/rewrite-cache.md`). `None` if it is not a binding of this table.
fn rewind_binding(binding: &mut String, table: &str, version: u64, now_ms: u64) -> Option<()> {
    let mut fields = serde_json::from_str::<serde_json::Value>(binding)
        .ok()
        .filter(|all| all["table"] == table)?;
    fields["version"] = fields["version"].as_u64()?.min(version).into();
    fields["restored"] = now_ms.into();
    *binding = fields.to_string();
    Some(())
}
