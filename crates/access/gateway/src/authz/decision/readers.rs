//! What somebody can do with one table, and why.
//!
//! The data of a table is read as files, so reading it means being allowed to get those, by whatever rule. The decision is
//! asked twice: for every file and every request, and for the most favourable one. If the two differ, access is limited.

use super::simulation::{Rule, Simulated, Simulation};
use super::table_rights::warehouse_at;
use crate::authz::resource::{Breadth, Context, Resource, S3_ARN};
use lakeport_iam::{Action, Effect, Resources};
use lakeport_metadata::control::{ControlView, ReadError, TableGrant, TableLocations};
use lakeport_proto::control::{EntryKind, EntryRow};
use uuid::Uuid;

/// The actions on a table, and those on a view, that are neither reading nor writing.
const ON_TABLE: &[Action] = &[
    Action::GetTable,
    Action::RenameTable,
    Action::DeleteTable,
    Action::GetTablePolicy,
    Action::PutTablePolicy,
    Action::PutTableEncryption,
    Action::PutTableMaintenanceConfiguration,
];
const ON_VIEW: &[Action] = &[Action::RenameView, Action::DeleteView];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Extent {
    None,
    /// Only with some requests, or for some files.
    Limited,
    Full,
}

/// Something that limited access depends on.
#[derive(Clone, Debug, PartialEq)]
pub struct Limit {
    pub text: String,
    /// Where the condition is written, if it is one.
    pub rule: Option<Rule>,
}

/// What somebody can do in one respect: reading or writing.
#[derive(Clone, Debug)]
pub struct Ability {
    pub extent: Extent,
    /// Empty if the extent is none.
    pub allowed_by: Vec<Rule>,
    /// Those with a Deny that applies to every request.
    pub denied_by: Vec<Rule>,
    /// Empty unless the extent is limited.
    pub limits: Vec<Limit>,
}

/// A table or view of the catalog, or a Delta table that is only a location.
#[derive(Clone, Debug)]
pub struct Examined {
    entry: Option<Entry>,
    bucket: String,
    /// All of its files; none for a view.
    files: Vec<Resource>,
    /// The parts of those that other tables have added as their locations.
    borrowed: Vec<Resource>,
    /// The tables that have some of its files too.
    neighbours: Vec<Entry>,
    is_versioned: bool,
}

#[derive(Clone, Debug)]
struct Entry {
    warehouse: String,
    row: EntryRow,
}

/// One question to the decision.
struct Probe {
    action: Action,
    resource: Resource,
    context: Context,
}

impl Entry {
    fn probe(&self, action: Action, base: &Context) -> Probe {
        let (resource, context) = Resource::of_entry(&self.warehouse, &self.row, base);
        Probe { action, resource, context }
    }

    fn is_reached_by(&self, grant: &TableGrant) -> bool {
        grant.warehouse == self.warehouse
            && (grant.table_uuid == self.row.uuid
                || !grant.namespace.is_empty() && self.row.levels.starts_with(&grant.namespace))
    }
}

impl Examined {
    /// `is_versioned` says whether the objects of the table's bucket may have version IDs.
    pub fn entry(
        view: &ControlView,
        warehouse: &str,
        row: &EntryRow,
        is_versioned: bool,
    ) -> Result<Self, ReadError> {
        let locations = TableLocations::of(row);
        let mut examined = Self {
            entry: Some(Entry { warehouse: warehouse.to_owned(), row: row.clone() }),
            ..Self::location(&locations, is_versioned)
        };
        if row.kind() == EntryKind::EntryView {
            examined.files.clear();
        } else if let Some(id) = warehouse_at(view, locations.bucket())? {
            examined.add_neighbours(view, id, &locations, row)?;
        }
        Ok(examined)
    }

    /// A Delta table that is not registered.
    pub fn location(locations: &TableLocations, is_versioned: bool) -> Self {
        Self {
            entry: None,
            bucket: locations.bucket().to_owned(),
            files: Resource::of_files(locations),
            borrowed: Vec::new(),
            neighbours: Vec::new(),
            is_versioned,
        }
    }

    fn add_neighbours(
        &mut self,
        view: &ControlView,
        warehouse: Uuid,
        locations: &TableLocations,
        own: &EntryRow,
    ) -> Result<(), ReadError> {
        let bucket = locations.bucket();
        let mut rows = Vec::new();
        for (key, kind) in locations.iter() {
            let url = format!("s3://{bucket}/{key}");
            if !kind.is_owned() {
                rows.extend(view.entry_at(warehouse, &url)?);
            }
            for added in view.added_locations_overlapping(warehouse, &url)? {
                let inner = TableLocations::single(&added.location);
                if added.table.as_bytes()[..] == own.uuid[..] {
                    continue;
                }
                if locations.kind_of(inner.current()).is_some() {
                    let key = inner.current().to_owned();
                    self.borrowed.push(Resource::folder(bucket, &key));
                    self.borrowed.push(Resource::Object { bucket: bucket.to_owned(), key });
                }
                rows.extend(view.entry_by_uuid(warehouse, added.table)?);
            }
        }
        let entry = |row| Entry { warehouse: bucket.to_owned(), row };
        self.neighbours = rows.into_iter().map(entry).collect();
        Ok(())
    }

    fn kind(&self) -> EntryKind {
        self.entry.as_ref().map_or(EntryKind::EntryDelta, |entry| entry.row.kind())
    }

    fn on_entry(&self, action: Action, base: &Context) -> Vec<Probe> {
        self.entry.iter().map(|entry| entry.probe(action, base)).collect()
    }
}

fn on_files(files: &[Resource], action: Action, base: &Context) -> Vec<Probe> {
    let context = Context { over_s3: true, ..base.clone() };
    let probe =
        |file: &Resource| Probe { action, resource: file.clone(), context: context.clone() };
    files.iter().map(probe).collect()
}

fn limit(text: &str) -> Limit {
    Limit { text: text.to_owned(), rule: None }
}

impl Simulation<'_> {
    /// Finds out how much of a table's data somebody can read, or whether they can load a view.
    pub fn reading(&mut self, who: &Simulated, table: &Examined) -> Result<Ability, ReadError> {
        let base = self.context();
        if table.kind() == EntryKind::EntryView {
            let probes = table.on_entry(Action::GetView, &base);
            let extent = self.extent(who, &probes)?;
            return self.with_reasons(who, table, "read", extent, &probes, None);
        }
        let mut probes = on_files(&table.files, Action::GetObject, &base);
        let mut extent = self.extent(who, &probes)?;
        let mut how = None;
        if extent == Extent::None {
            let version_id = Some(if table.is_versioned { "any" } else { "null" }.to_owned());
            let of_version = Context { version_id, ..base.clone() };
            let versions = on_files(&table.files, Action::GetObjectVersion, &of_version);
            let borrowed = on_files(&table.borrowed, Action::GetObject, &base);
            if self.extent(who, &versions)? != Extent::None {
                (extent, probes) = (Extent::Limited, versions);
                how = Some("can read files only by their version IDs");
            } else if self.extent(who, &borrowed)? != Extent::None {
                extent = Extent::Limited;
            }
        }
        probes.extend(table.on_entry(Action::GetTableData, &base));
        let mut ability = self.with_reasons(who, table, "read", extent, &probes, how)?;
        if extent != Extent::None && ability.allowed_by.is_empty() {
            let through = |other: &Entry| other.probe(Action::GetTableData, &base);
            let probes = Vec::from_iter(table.neighbours.iter().map(through));
            let how = Some("can read only the files that another table has too");
            ability = self.with_reasons(who, table, "read", extent, &probes, how)?;
        }
        if extent == Extent::Limited && ability.limits.is_empty() {
            ability.limits.push(limit("can read only some of the table's files"));
        }
        Ok(ability)
    }

    /// Finds out whether somebody can change a table's data, or a view.
    pub fn writing(&mut self, who: &Simulated, table: &Examined) -> Result<Ability, ReadError> {
        let base = self.context();
        let current = &table.files[..table.files.len().min(1)];
        let mut probes = match table.kind() {
            EntryKind::EntryView => table.on_entry(Action::UpdateView, &base),
            _ => on_files(current, Action::PutObject, &base),
        };
        let mut extent = self.extent(who, &probes)?;
        let mut how = None;
        if table.kind() == EntryKind::EntryTable {
            let commits = table.on_entry(Action::UpdateTable, &base);
            // A new file is no part of the table before a commit, and replacing one takes the right to delete it.
            let deletes = on_files(current, Action::DeleteObject, &base);
            (extent, how) = match (self.extent(who, &commits)?, extent) {
                (Extent::None, Extent::None) => (Extent::None, None),
                (Extent::None, _) if self.extent(who, &deletes)? == Extent::None => {
                    (Extent::None, None)
                }
                (Extent::None, _) => (Extent::Limited, Some("can replace files, but can't commit")),
                (_, Extent::None) => (Extent::Limited, Some("can commit, but can't write files")),
                (to_commit, to_put) => (to_commit.min(to_put), None),
            };
            probes.extend(commits);
        }
        if table.kind() != EntryKind::EntryView {
            probes.extend(table.on_entry(Action::PutTableData, &base));
        }
        self.with_reasons(who, table, "write", extent, &probes, how)
    }

    /// Lists the other actions that somebody may perform on a table or view, at least with some requests.
    pub fn other_actions(
        &mut self,
        who: &Simulated,
        table: &Examined,
    ) -> Result<Vec<Action>, ReadError> {
        let mut allowed = Vec::new();
        for &action in if table.kind() == EntryKind::EntryView { ON_VIEW } else { ON_TABLE } {
            let probes = table.on_entry(action, &self.context());
            if self.allows_some(who, &probes)? {
                allowed.push(action);
            }
        }
        Ok(allowed)
    }

    /// Whether somebody can load a table or view from the catalog, at least with some requests.
    pub fn can_load(&mut self, who: &Simulated, table: &Examined) -> Result<bool, ReadError> {
        let action =
            if table.kind() == EntryKind::EntryView { Action::GetView } else { Action::GetTable };
        self.allows_some(who, &table.on_entry(action, &self.context()))
    }

    fn allows_some(&mut self, who: &Simulated, probes: &[Probe]) -> Result<bool, ReadError> {
        for Probe { action, resource, context } in probes {
            let best = Context { breadth: Breadth::SomeRequest, ..context.clone() };
            if self.allows(who, *action, resource, &best)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn extent(&mut self, who: &Simulated, probes: &[Probe]) -> Result<Extent, ReadError> {
        if !self.allows_some(who, probes)? {
            return Ok(Extent::None);
        }
        for Probe { action, resource, context } in probes {
            if !self.allows(who, *action, resource, context)? {
                return Ok(Extent::Limited);
            }
        }
        Ok(Extent::Full)
    }

    /// Names the statements behind an extent that the decision has found. `how` is a limit that no statement spells out.
    fn with_reasons(
        &mut self,
        who: &Simulated,
        table: &Examined,
        verb: &str,
        extent: Extent,
        probes: &[Probe],
        how: Option<&str>,
    ) -> Result<Ability, ReadError> {
        let is_allowed = extent != Extent::None;
        let mut ability = Ability {
            extent,
            allowed_by: Vec::from_iter(
                (is_allowed && who.principal.acts_for_root()).then_some(Rule::Root),
            ),
            denied_by: Vec::new(),
            limits: Vec::from_iter(how.filter(|_| extent == Extent::Limited).map(limit)),
        };
        let entries = || table.entry.iter().chain(&table.neighbours);
        let bucket = (!table.files.is_empty()).then_some(table.bucket.as_str());
        let rules =
            self.rules(who, bucket, |grant| entries().any(|one| one.is_reached_by(grant)))?;
        for Probe { action, resource, context } in probes {
            let context = context.of(&who.principal);
            let arn = match resource {
                Resource::Folder { bucket, prefix } => format!("{S3_ARN}{bucket}/{prefix}"),
                _ => resource.arn(),
            };
            let resources = match resource {
                Resource::Folder { .. } => Resources::Below(&arn),
                _ => Resources::One(&arn),
            };
            let applies = |rule: &Rule| *rule != Rule::BucketPolicy || resource.bucket().is_some();
            for (rule, policy) in rules.iter().filter(|(rule, _)| applies(rule)) {
                for statement in policy.applying(action.as_str(), resources, &context) {
                    let is_certain = statement.conditions.is_empty();
                    let can = match statement.effect {
                        Effect::Allow if is_allowed => {
                            add(&mut ability.allowed_by, rule.clone());
                            "can"
                        }
                        Effect::Deny if is_certain => {
                            add(&mut ability.denied_by, rule.clone());
                            continue;
                        }
                        Effect::Deny => "can't",
                        Effect::Allow => continue,
                    };
                    if extent == Extent::Limited && !is_certain {
                        let text =
                            format!("{can} {verb} if {}", statement.conditions.join(" and "));
                        add(&mut ability.limits, Limit { text, rule: Some(rule.clone()) });
                    }
                }
            }
        }
        Ok(ability)
    }
}

fn add<T: PartialEq>(list: &mut Vec<T>, item: T) {
    if !list.contains(&item) {
        list.push(item);
    }
}
