//! Builds one command that creates or changes a share. Each step checks permissions and reads the tables that it
//! concerns; nothing changes before [`Edit::commit`].

mod admission;
mod approval;
mod estimate;
mod freeze;
mod published;
mod rebinding;
mod rules;
mod sources;
mod withholding;

use super::iceberg_views::options::without_view;
use super::iceberg_views::{Resolution, report};
use super::source::name_in;
use super::terms::{Terms, base_of, check_folder, refuse_empty, sets_filters};
use super::view::{lost_bucket_message, some_of};
use super::{consequences, exposure, lineage, owner, publishing, state};
use crate::error::{AdminError, of_storage};
use crate::recipients::bytes_of;
use crate::router::Admin;
use crate::share_access::{
    may_list, may_read_allowed, may_read_folder, may_read_successors, may_read_table, may_write,
};
use crate::table_check::{Source, new_row, requested, with_format};
use lakeport_admin_api::{TableCheckView, TableOptionsView, TableRef};
use lakeport_diagnostics::{Advice, Code, Warning};
use lakeport_gateway::Caller;
use lakeport_metadata::control::limits::{
    COMMAND_BYTES_MAX, DESCRIPTION_BYTES_MAX, NOTICE_BYTES_MAX, SCHEMAS_PER_SHARE_MAX,
    TABLES_PER_SHARE_MAX, VOLUMES_PER_SHARE_MAX,
};
use lakeport_metadata::control::{
    ControlView, NEVER_REWRITE, OwnOptions, Restrictions, Rewrite, Share, ShareRule, SharedTable,
    TABLE_STATES, TableOptions, TableSource, VersionNumbering, WithheldTable, basis_revision,
    check_share_name, check_shared_name, fold_name,
};
use lakeport_proto::control::{
    AlterTable, CreateShare, NewSchema, TableName, UpdateShare, VolumeRow, command,
};
use lakeport_sharing_policy::access::exemption::needs_exemption;
use lakeport_sharing_policy::access::sources::current;
use prost::Message;
use rebinding::Addressed;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// How long one edit looks for a first row that passes each new filter.
const SAMPLING_MAX: Duration = Duration::from_secs(2);

pub(crate) struct Edit<'a> {
    admin: &'a Admin,
    caller: &'a Caller,
    pub(crate) view: &'a ControlView,
    pub(crate) id: Uuid,
    name: String,
    /// `None` for a new share.
    existing: Option<Share>,
    command: UpdateShare,
    /// That of the share after this edit; empty if it has none.
    rule: ShareRule,
    /// Whether the request has the rule, so that its sender knows what that adds.
    states_rule: bool,
    /// Names of the tables of which the rule keeps a restriction that the request removes.
    overridden: Vec<String>,
    /// Folded names of the tables and volumes that the command removes.
    removed: BTreeSet<(String, String)>,
    /// The tables among those that sources must not discover again, or only with their own options.
    withheld: Vec<WithheldTable>,
    admission: admission::Admission,
    /// Ids of the discovered tables that the request names.
    named: BTreeSet<Uuid>,
    /// Names of the discovered tables whose own options apply beside those that the request gives their source.
    keeping_own: Vec<String>,
    checks: Vec<TableCheckView>,
    /// Names of tables, by what they expose.
    exposed: BTreeMap<String, Vec<String>>,
    /// Names of closed tables that it opens, and of those that it alters and leaves closed.
    reopened: Vec<String>,
    left_closed: Vec<String>,
    /// Folded names of the schemas whose source has all its filters set again.
    confirmed: BTreeSet<String>,
    sampling_left: Duration,
    copies: estimate::Copies,
    /// Further warnings.
    warnings: Vec<Warning>,
    /// What the owner must confirm, beside the [`consequences`] of the share's new state.
    consequences: Vec<String>,
}

#[derive(Default)]
pub(crate) struct Report {
    pub(crate) checks: Vec<TableCheckView>,
    pub(crate) notes: Vec<String>,
    /// About the edit itself. [`exposure::warnings`] has those about the share.
    pub(crate) warnings: Vec<Warning>,
    /// The state before the edit, limited to the tables that it has changed, if those are known.
    pub(super) limited: Option<ControlView>,
}

impl<'a> Edit<'a> {
    pub(crate) fn create(
        admin: &'a Admin,
        caller: &'a Caller,
        view: &'a ControlView,
        name: &str,
    ) -> Result<Self, AdminError> {
        check_share_name(name)
            .map_err(|e| AdminError::invalid(format!("share name '{name}': {e}")))?;
        let mut edit = Self::new(admin, caller, view, name, None);
        edit.command.owner = owner::name_of(caller).unwrap_or_default();
        Ok(edit)
    }

    pub(crate) fn update(
        admin: &'a Admin,
        caller: &'a Caller,
        view: &'a ControlView,
        share: &Share,
    ) -> Self {
        Self::new(admin, caller, view, &share.name, Some(share.clone()))
    }

    fn new(
        admin: &'a Admin,
        caller: &'a Caller,
        view: &'a ControlView,
        name: &str,
        existing: Option<Share>,
    ) -> Self {
        Self {
            admin,
            caller,
            view,
            id: existing.as_ref().map_or_else(|| admin.new_uuid(), |share| share.id),
            name: name.to_owned(),
            rule: existing.as_ref().and_then(|share| share.rule.clone()).unwrap_or_default(),
            states_rule: false,
            overridden: Vec::new(),
            existing,
            command: UpdateShare::default(),
            removed: BTreeSet::new(),
            withheld: Vec::new(),
            admission: admission::Admission::default(),
            named: BTreeSet::new(),
            keeping_own: Vec::new(),
            checks: Vec::new(),
            exposed: BTreeMap::new(),
            reopened: Vec::new(),
            left_closed: Vec::new(),
            confirmed: BTreeSet::new(),
            sampling_left: SAMPLING_MAX,
            copies: estimate::Copies::default(),
            warnings: Vec::new(),
            consequences: Vec::new(),
        }
    }

    pub(crate) fn describe(&mut self, description: &str) -> Result<(), AdminError> {
        check_description(description)?;
        self.command.set_description = true;
        description.clone_into(&mut self.command.description);
        Ok(())
    }

    /// Without a text, the share keeps its notice. An empty one removes it.
    pub(crate) fn set_notice(&mut self, text: Option<&str>) -> Result<(), AdminError> {
        let old = self.existing.as_ref().and_then(|share| share.notice.as_ref());
        let Some(text) = text.filter(|text| *text != old.map_or("", |old| old.text.as_str()))
        else {
            return Ok(());
        };
        if text.len() > NOTICE_BYTES_MAX {
            let message =
                format!("the notice has {} bytes; the limit is {NOTICE_BYTES_MAX}", text.len());
            return Err(AdminError::invalid(message));
        }
        if !self.view.has_level(TABLE_STATES)? {
            let message = format!("a notice needs feature level {TABLE_STATES}");
            let code = Code::FeatureLevelTooLow;
            return Err(AdminError::invalid(message).with_remedy(code.advice()).with_code(code));
        }
        self.command.notice = Some(text.to_owned());
        Ok(())
    }

    pub(crate) fn put_schema(&mut self, name: &str, description: &str) -> Result<(), AdminError> {
        check_name(name)?;
        check_description(description)?;
        self.command
            .add_schemas
            .push(NewSchema { name: name.to_owned(), description: description.to_owned() });
        Ok(())
    }

    /// Adds a schema unless the share or this edit has it.
    pub(crate) fn need_schema(&mut self, name: &str) -> Result<(), AdminError> {
        let mut added = self.command.add_schemas.iter();
        if added.any(|schema| fold_name(&schema.name) == fold_name(name))
            || self.view.schema(self.id, name)?.is_some()
        {
            return Ok(());
        }
        self.put_schema(name, "")
    }

    /// Removes a schema with all that is in it.
    pub(crate) fn remove_schema(&mut self, name: &str) {
        self.command.remove_schemas.push(name.to_owned());
    }

    pub(crate) fn is_removed(&self, schema: &str, name: &str) -> bool {
        self.removed.contains(&(fold_name(schema), fold_name(name)))
    }

    pub(crate) fn remove_table(&mut self, schema: &str, name: &str) {
        let name = self.mark_removed(schema, name);
        self.command.remove_tables.push(name);
    }

    pub(crate) fn remove_volume(&mut self, schema: &str, name: &str) {
        let name = self.mark_removed(schema, name);
        self.command.remove_volumes.push(name);
    }

    fn mark_removed(&mut self, schema: &str, name: &str) -> TableName {
        self.removed.insert((fold_name(schema), fold_name(name)));
        TableName { schema: schema.to_owned(), table: name.to_owned() }
    }

    /// Removes a discovered table, whose name or source is now shared explicitly.
    fn displace(&mut self, schema: &str, name: &str) -> Result<(), AdminError> {
        let table = self.view.table(self.id, schema, name)?;
        if table.is_some_and(|table| table.discovered) && !self.is_removed(schema, name) {
            self.remove_table(schema, name);
        }
        Ok(())
    }

    /// Adds a table. Returns its terms, with the start version resolved.
    pub(crate) async fn add_table(
        &mut self,
        schema: &str,
        name: &str,
        table: &TableRef,
        options: &TableOptionsView,
        default_history: bool,
    ) -> Result<Terms, AdminError> {
        check_name(schema)?;
        check_name(name)?;
        let full_name = format!("{schema}.{name}");
        let mut table = with_format(self.view, requested(table)?)?;
        let about = |error: AdminError| error.about(&format!("table '{schema}.{name}'"));
        let mut terms = refuse_empty(options)
            .and_then(|()| Terms::new(options, default_history, table.is_delta()))
            .map_err(about)?;
        let Resolution { is_whole_view, consequence } =
            Box::pin(self.admin.resolve_view(self.caller, self.view, &mut table, &mut terms))
                .await?;
        self.consequences.extend(consequence);
        let mut terms = self
            .with_rule(&Terms::default(), terms, &OwnOptions::default(), table.is_delta())
            .map_err(about)?;
        let source = Source::find(self.view, schema, name, table)?;
        self.authorize(&full_name, &source.table, &Terms::default(), &terms).await?;
        may_list(self.caller, &source.table_ref.bucket, &source.table_ref.prefix).await?;
        let mut check = Box::pin(self.read(&source, None, options, &mut terms)).await?;
        self.sample(&source.table, &terms, &mut check).await;
        self.estimate(&full_name, &source.table, &terms).await;
        self.checks.push(check);
        let whole = self.view.schema(self.id, schema)?.and_then(|schema| schema.source);
        let discovered_as = whole
            .filter(|_| terms.options.view.is_none())
            .map(|whole| name_in(self.view, &whole, &source.table));
        let discovered_as = discovered_as.transpose()?.flatten();
        let replaced = self.view.table(self.id, schema, name)?;
        let displaced = discovered_as
            .as_ref()
            .map(|name| self.view.table(self.id, schema, name))
            .transpose()?
            .flatten();
        if let Some(old) =
            replaced.as_ref().filter(|old| old.restrictions().withholds_columns_or_rows())
            && lineage::is_same_table(&old.source, &source.table)
        {
            let was_closed = self.closure(&source, &Terms::of_table(old)).await?.is_some();
            terms.options.n_reopenings = old.options.n_reopenings + u64::from(was_closed);
        }
        let earlier =
            replaced.or(displaced.filter(|old| old.discovered)).or(self.waiting(schema, name)?);
        if let Some(old) = &earlier
            && lineage::restricts_discovery(old)
            && !terms.shares_everything()
        {
            // What the restriction of the table that it replaces has kept from being discovered stays withheld.
            terms.options.lineage = Some(lineage::inherited(self.view, old)?);
        }
        source.identify(&self.admin.sharing, &mut terms.options).await?;
        if let Some(old) = self.view.table(self.id, schema, name)? {
            mark_if_successor(&old, &source.table, &mut terms);
        }
        self.displace(schema, name)?;
        if let Some(discovered_as) = discovered_as {
            self.displace(schema, &discovered_as)?;
        }
        self.expose(full_name, &terms);
        let id = self.admin.new_uuid();
        let restricting =
            if is_whole_view { without_view(&terms.options) } else { terms.options.clone() };
        if needs_exemption(&restricting) {
            let table = SharedTable::new(id, schema, name, source.table.clone());
            self.note_unrestricted(table, &terms, earlier.as_ref())?;
        }
        self.command.add_tables.push(source.into_row(id, &terms));
        Ok(terms)
    }

    /// Changes the own options of a table, and returns its new terms.
    pub(crate) async fn alter_table(
        &mut self,
        table: &SharedTable,
        change: &TableOptionsView,
    ) -> Result<Terms, AdminError> {
        let (mut terms, mut check) = self.altered(table, change, Addressed::Itself).await?;
        if let Some(check) = check.as_mut().filter(|_| sets_filters(change)) {
            self.sample(&table.source, &terms, check).await;
        }
        let full_name = format!("{}.{}", table.schema, table.name);
        if check.is_some() || terms.history != table.history {
            self.estimate(&full_name, &table.source, &terms).await;
        }
        self.checks.extend(check);
        self.expose(full_name, &terms);
        self.note_unexempted(table, change, &terms);
        let mut source = table.source.clone();
        if terms.options.by_name && !table.options.by_name && !table.discovered {
            // It follows the name that it has now.
            source = self.renamed(source)?;
            if source != table.source {
                terms.options.lineage = Some(lineage::extended(self.view, table, Vec::new())?);
            }
        }
        if source == table.source {
            self.push_alteration(table, &terms);
        } else if terms != Terms::of_table(table) {
            // A new row would be bound to the bucket that has the name now.
            if let Some(bucket) = self.view.lost_bucket(table)? {
                let message = lost_bucket_message(&bucket, &table.schema, &table.name);
                return Err(AdminError::invalid(message));
            }
            self.remove_table(&table.schema, &table.name);
            let schema = table.schema.clone();
            let name = table.name.clone();
            let row = new_row(table.id, schema, name, source, &terms);
            self.command.add_tables.push(row);
        }
        Ok(terms)
    }

    /// Ties a Delta table that no longer follows its name to the table that it is now.
    async fn bind_to_table(
        &self,
        table: &SharedTable,
        options: &mut TableOptions,
    ) -> Result<(), AdminError> {
        let found = self.admin.sharing.validator.identify(&table.source, options).await;
        let numbering = match (table.delta_id(), found) {
            (Some(id), _) if options.numbering.iter().any(|known| known.table_id == id) => {
                return Ok(());
            }
            (Some(id), found) => {
                let own = found.ok().filter(|(found, _)| found == id);
                VersionNumbering {
                    table_id: id.to_owned(),
                    version: own.map_or(0, |(_, version)| version),
                }
            }
            (None, found) => {
                let (table_id, version) = found.map_err(of_storage)?;
                VersionNumbering { table_id, version }
            }
        };
        options.lineage.get_or_insert_default().table_id.clone_from(&numbering.table_id);
        options.numbering = Some(numbering);
        Ok(())
    }

    /// A table with the name that it has in the catalog now.
    fn renamed(&self, table: TableSource) -> Result<TableSource, AdminError> {
        Ok(current(self.view, &table)?.unwrap_or(table))
    }

    /// Warns of filters that no row passes, and of files that end a worker, as far as that is seen quickly.
    async fn sample(&mut self, table: &TableSource, terms: &Terms, check: &mut TableCheckView) {
        let options = &terms.options;
        let began = Instant::now();
        if self.sampling_left.is_zero() || !Restrictions::of(options).filters.withholds_rows() {
            return;
        }
        let absent = terms.view().absent_columns.unwrap_or_default();
        let first = self.admin.sharing.previews.preview(table, options.clone(), &absent, None, 1);
        match tokio::time::timeout(self.sampling_left, first).await {
            Ok(Ok(first)) if first.is_complete => check.warnings.push(Warning::new(
                Advice::NoRowsMatch,
                format!(
                    "no row of version {} passes the filter, so recipients get an empty table",
                    first.version
                ),
            )),
            Ok(Err(error @ lakeport_table_read::Error::Undecodable { .. })) => {
                let text = format!("recipients' queries will fail: {error}");
                check.warnings.push(Warning::new(Advice::ClientCannotRead, text));
            }
            _ => {}
        }
        self.sampling_left = self.sampling_left.saturating_sub(began.elapsed());
    }

    /// The table is read only if the change needs it, so that history can be turned off for a table that is closed or
    /// damaged.
    async fn altered(
        &mut self,
        table: &SharedTable,
        change: &TableOptionsView,
        addressed: Addressed,
    ) -> Result<(Terms, Option<TableCheckView>), AdminError> {
        let name = format!("{}.{}", table.schema, table.name);
        let mut old = Terms::of_table(table);
        // An older row is converted under the source that it was derived from.
        old.own(&base_of(
            table,
            self.view.schema(self.id, &table.schema)?.and_then(|schema| schema.source).as_ref(),
        ));
        let base = base_of(table, self.source_of(&table.schema)?.as_ref());
        let mut new =
            self.changed_terms(&name, &old, change, addressed, &base, table.source.is_delta())?;
        let is_by_rule = !sets_filters(change)
            && Restrictions::of(&new.options).filters != Restrictions::of(&old.options).filters;
        // A rule opens a closed table no more readily than the options of a source do.
        let by_rule = is_by_rule.then(|| new.change_from(&old));
        let (requested, requested_for) =
            by_rule.as_ref().map_or((change, addressed), |c| (c, Addressed::Implicitly));
        let followed = if old.options.by_name {
            table.source.clone()
        } else {
            self.renamed(table.source.clone())?
        };
        self.authorize(&name, &followed, &old, &new).await?;
        if old.options.by_name && !new.options.by_name && table.source.is_delta() {
            Box::pin(self.bind_to_table(table, &mut new.options)).await?;
        }
        let adds_location = new
            .options
            .allowed_locations
            .iter()
            .any(|l| !old.options.allowed_locations.contains(l));
        let is_read = sets_filters(change)
            || is_by_rule
            || change.start_version.is_some()
            || Rewrite::of(&new.options) != Rewrite::of(&old.options)
            || new.options.self_contained != old.options.self_contained
            || adds_location;
        if !is_read {
            return Ok((new, None));
        }
        let source = Source::of_shared(&self.admin.sharing, self.view, table).await?;
        let is_closed = self.stays_closed(table, &source, &old, &mut new, requested, requested_for);
        if is_closed.await? {
            return Ok((new, None));
        }
        let check = Box::pin(self.read(&source, Some(table), change, &mut new)).await?;
        Ok((new, Some(check)))
    }

    fn push_alteration(&mut self, table: &SharedTable, terms: &Terms) {
        if *terms != Terms::of_table(table) {
            self.command.alter_tables.push(AlterTable {
                schema: table.schema.clone(),
                table: table.name.clone(),
                history: terms.history,
                start_version: terms.start_version,
                description: table.description.clone(),
                options: Some(terms.options.clone()),
            });
        }
    }

    async fn authorize(
        &self,
        name: &str,
        table: &TableSource,
        old: &Terms,
        new: &Terms,
    ) -> Result<(), AdminError> {
        may_read_table(self.caller, self.view, name, table).await?;
        may_read_allowed(self.caller, name, &new.options).await?;
        may_read_successors(self.caller, self.view, table, &new.options).await?;
        if let TableSource::Delta { bucket, location, .. } = table {
            may_write(self.caller, bucket, location, &old.options, &new.options).await?;
        }
        Ok(())
    }

    pub(crate) async fn add_volume(
        &mut self,
        schema: &str,
        name: &str,
        bucket: &str,
        location: &str,
    ) -> Result<(), AdminError> {
        check_name(schema)?;
        check_name(name)?;
        let location = check_folder(bucket, location)?;
        may_read_folder(self.caller, &format!("volume '{schema}.{name}'"), bucket, location)
            .await?;
        if self.view.bucket(bucket)?.is_none() {
            return Err(AdminError::no_such("NoSuchBucket", "bucket", bucket));
        }
        self.displace(schema, name)?;
        let exposure =
            "recipients can list and read every object in the folder, including those added later";
        self.exposed.entry(exposure.to_owned()).or_default().push(format!("{schema}.{name}"));
        self.command.add_volumes.push(VolumeRow {
            volume_id: bytes_of(self.admin.new_uuid()),
            schema: schema.to_owned(),
            name: name.to_owned(),
            bucket: bucket.to_owned(),
            location: location.to_owned(),
            ..VolumeRow::default()
        });
        Ok(())
    }

    fn expose(&mut self, name: String, terms: &Terms) {
        if let Some(view) = terms.options.view.as_ref().map(report::definition) {
            let columns = view.columns.join(", ");
            let namespace = view.namespace;
            let table = view.table;
            let filter = view.row_filter.map(|text| format!(" where {text}")).unwrap_or_default();
            let note = format!("the view selects {columns} from {namespace}.{table}{filter}");
            self.exposed.entry(note).or_default().push(name.clone());
        }
        self.exposed.entry(terms.exposure()).or_default().push(name);
    }

    /// The command. With `based_on` it is refused unless the share still has that revision.
    pub(crate) fn command(&self, based_on: Option<u64>) -> command::Kind {
        let share_id = bytes_of(self.id);
        let update = self.command.clone();
        // No table may come between reading the rule, or the tables that it covers, and this command.
        let with_rule = self.existing.as_ref().filter(|s| s.rule.is_some() || self.changes_rule());
        let decided_on = self.existing.as_ref().filter(|_| self.admission.needs_basis);
        let based_on = based_on.or(with_rule.or(decided_on).map(|share| share.revision));
        match self.existing {
            Some(_) => command::Kind::UpdateShare(UpdateShare {
                share_id,
                based_on: based_on.and_then(basis_revision),
                ..update
            }),
            None => command::Kind::CreateShare(CreateShare {
                share_id,
                name: self.name.clone(),
                description: update.description,
                schemas: update.add_schemas,
                tables: update.add_tables,
                volumes: update.add_volumes,
                sources: update.set_sources,
                publishing: update.publishing,
                owner: update.owner,
                prunes_before_copy: update.prunes_before_copy.unwrap_or_default(),
                rule: update.rule,
                withhold: update.withhold,
                notice: update.notice.unwrap_or_default(),
            }),
        }
    }

    /// Refuses what is past a limit, before anything is proposed.
    fn validate(&self) -> Result<(), AdminError> {
        let update = &self.command;
        for (what, n, max) in [
            ("schemas", update.add_schemas.len(), SCHEMAS_PER_SHARE_MAX as usize),
            ("tables", update.add_tables.len(), TABLES_PER_SHARE_MAX as usize),
            ("volumes", update.add_volumes.len(), VOLUMES_PER_SHARE_MAX as usize),
            ("bytes", update.encoded_len() + self.name.len() + 64, COMMAND_BYTES_MAX),
        ] {
            if n > max {
                let message = format!(
                    "this change of share '{}' has {n} {what}; the limit is {max}",
                    self.name
                );
                let error = AdminError::limit_reached(&message);
                return Err(error.with_remedy("split it into several changes or shares"));
            }
        }
        if self.options().any(|options| options.never_rewrite)
            && !self.view.has_level(NEVER_REWRITE)?
        {
            let message = format!("`--rewrite never` needs feature level {NEVER_REWRITE}");
            let code = Code::FeatureLevelTooLow;
            return Err(AdminError::invalid(message).with_remedy(code.advice()).with_code(code));
        }
        let Some(after) = self.preview()? else {
            return Ok(());
        };
        let changed = after.limited_to(&self.command(None));
        publishing::validate(&changed, self.id)?;
        let tables = changed.tables(self.id, None, usize::MAX)?;
        if update.add_volumes.is_empty()
            && update.set_sources.is_empty()
            && update.publishing.is_none()
            && !tables.iter().any(exposure::may_overlap)
        {
            return Ok(());
        }
        let overlaps =
            exposure::new_overlaps(self.view, &after, self.id, exposure::Opens::UnfilteredFiles)?;
        overlaps.first().map_or(Ok(()), |first| Err(first.refusal()))
    }

    /// The state after this edit; `None` if it would be refused.
    fn preview(&self) -> Result<Option<ControlView>, AdminError> {
        let now = self.admin.gateway.clock().wall();
        exposure::preview(self.view, &self.command(None), now)
    }

    /// About this edit, and about the share as it would leave it.
    pub(crate) fn warnings(&self) -> Result<Vec<Warning>, AdminError> {
        let mut warnings = self.report().warnings;
        if let Some(after) = self.preview()? {
            warnings.extend(exposure::warnings(&after, self.id, &mut Vec::new())?);
            warnings.extend(state::control_warnings(&after, self.id)?);
        }
        Ok(warnings)
    }

    /// Completes and validates the command, and returns what the owner must confirm. Call it once, after all steps.
    pub(crate) fn finish(&mut self) -> Result<Vec<String>, AdminError> {
        self.withhold_unrestricted()?;
        self.remember_removed()?;
        self.update_withheld()?;
        self.validate()?;
        let mut all = std::mem::take(&mut self.consequences);
        if let Some(after) = self.preview()? {
            all.extend(consequences::of_change(self.view, &after, self.id)?);
        }
        Ok(all)
    }

    /// Applies a [finished](Self::finish) edit, and then discovers successors, and the tables of the sources that it affects.
    pub(crate) async fn commit(mut self, based_on: Option<u64>) -> Result<Report, AdminError> {
        Box::pin(self.prepare_rules()).await?;
        // This comes before the proposal, because one that ends in an error may have been applied too.
        // No node may refuse a table after the response has called it open.
        let needs_all_nodes = self.protects_files() || !self.reopened.is_empty();
        if needs_all_nodes && self.view.map()?.is_some_and(|map| map.nodes.len() > 1) {
            crate::request::wait_for_cluster_at_end();
        }
        self.admin.propose(self.command(based_on), &self.name).await?;
        let mut report = self.report();
        let schemas = self.schemas_to_discover()?;
        if self.options().any(|options| options.by_name) {
            // What fails is tried again in the background.
            let _ = Box::pin(self.admin.discovery.follow(self.id)).await;
        } else if self.command.set_sources.is_empty() && schemas.is_empty() {
            report.limited = Some(self.view.limited_to(&self.command(None)));
        }
        for schema in schemas {
            report.notes.extend(self.admin.discover(self.id, &schema).await.unwrap_or_else(
                |error| {
                    Some(format!(
                        "{schema}.*: its tables will be added in the background: {}",
                        error.body().message
                    ))
                },
            ));
        }
        Box::pin(self.estimate_sources(&mut report)).await;
        if self.existing.is_none() && self.pins() {
            Box::pin(self.admin.publish(self.caller, &self.name)).await?;
        }
        Ok(report)
    }

    /// Whether it sets delete protection or publishing, which every node must enforce by the time the caller relies on it.
    fn protects_files(&self) -> bool {
        self.command.publishing.is_some() || self.options().any(|options| options.delete_protection)
    }

    /// The options that it sets.
    fn options(&self) -> impl Iterator<Item = &TableOptions> {
        let added = self.command.add_tables.iter().map(|table| &table.options);
        let altered = self.command.alter_tables.iter().map(|table| &table.options);
        let sources = self.command.set_sources.iter().flat_map(|set| &set.source);
        let options = added.chain(altered).chain(sources.map(|source| &source.options));
        options.flatten()
    }

    pub(crate) fn report(&self) -> Report {
        let notes = self.exposed.iter();
        let notes = notes.map(|(exposure, names)| format!("{}: {exposure}", some_of(names)));
        let reopened = (!self.reopened.is_empty()).then(|| {
            let names = some_of(&self.reopened);
            format!(
                "{names}: was closed, and is open again with the columns that have these names now"
            )
        });
        let notes = notes.chain(reopened);
        let warnings = [
            (
                &self.left_closed,
                Advice::TableNotShared,
                "stays closed. `share info` prints the cause and the remedy",
            ),
            (
                &self.keeping_own,
                Advice::RestrictionKept,
                "keeps its own restrictions too. To change those, name it with --table SCHEMA/TABLE",
            ),
            (
                &self.overridden,
                Advice::RestrictionKept,
                "keeps the restrictions of the share's rule. Change the rule (`--rule`), or mark the table as exempt (`--exempt on`)",
            ),
        ];
        let warnings = warnings.into_iter().filter(|(names, ..)| !names.is_empty());
        let warnings =
            warnings.map(|(names, code, what)| Warning::new(code, what).about(some_of(names)));
        let warnings = warnings.chain(self.warnings.iter().cloned());
        Report {
            checks: self.checks.iter().map(|check| self.copies.with_refusal(check)).collect(),
            notes: notes.chain(self.copies.notes()).collect(),
            warnings: warnings.chain(self.copies.warnings(self.view)).collect(),
            limited: None,
        }
    }
}

/// Marks a table as a successor if recipients may hold version numbers of another one under its name.
fn mark_if_successor(old: &SharedTable, source: &TableSource, terms: &mut Terms) {
    let was_successor = old.options.lineage.as_ref().is_some_and(|l| l.is_successor);
    let is_other = match lineage::own_id(old) {
        Some(id) => Some(id) != lineage::known_id(source, &terms.options),
        None => !lineage::is_same_table(&old.source, source),
    };
    if (is_other || was_successor) && old.history && terms.history {
        terms.options.lineage.get_or_insert_default().is_successor = true;
    }
}

fn check_name(name: &str) -> Result<(), AdminError> {
    check_shared_name(name).map_err(|e| AdminError::invalid(format!("name '{name}': {e}")))
}

fn check_description(text: &str) -> Result<(), AdminError> {
    if text.len() > DESCRIPTION_BYTES_MAX {
        let message = format!(
            "the description has {} bytes; the limit is {DESCRIPTION_BYTES_MAX}",
            text.len()
        );
        return Err(AdminError::limit_reached(&message));
    }
    Ok(())
}
