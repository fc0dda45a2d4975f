//! Finds the table, view or namespace that a request names, and authorises an action on it.

use crate::error::AdminError;
use crate::router::Admin;
use lakeport_admin_api::{TableTarget, TargetKind};
use lakeport_gateway::{Caller, Context, Examined, Resource};
use lakeport_iam::Action;
use lakeport_metadata::control::{ControlView, TABLE_KINDS, TableLocations, entry_path};
use lakeport_object::{BucketHandle, ListObjects, Versioning};
use lakeport_proto::control::{EntryKind, EntryRow};
use lakeport_types::ErrorClass;
use uuid::Uuid;

/// Rows that a scan reads at once.
pub(super) const BATCH: usize = 1_000;

pub(crate) enum Target {
    Entry(Entry),
    Namespace(Namespace),
    Unknown(Unknown),
}

#[derive(Clone)]
pub(crate) struct Entry {
    pub(crate) warehouse: String,
    pub(crate) row: Box<EntryRow>,
}

pub(crate) struct Namespace {
    pub(crate) warehouse: String,
    pub(crate) levels: Vec<String>,
}

/// A name that the catalog does not have. It may be the folder of a Delta table, or name something that was dropped.
#[derive(Default)]
pub(crate) struct Unknown {
    /// The warehouse or bucket.
    pub(crate) bucket: String,
    /// The folder that it would be, if it was given as a path.
    pub(crate) folder: Option<String>,
    /// The levels of its namespace, followed by its name if it may be a table. Empty for a URL and for a UUID.
    pub(crate) names: Vec<String>,
    pub(crate) uuid: Option<Uuid>,
}

pub(crate) fn warehouse_id(view: &ControlView, name: &str) -> Result<Option<Uuid>, AdminError> {
    Ok(view.warehouse(name)?.and_then(|row| Uuid::from_slice(&row.warehouse_id).ok()))
}

fn split_levels(parts: &[&str]) -> Vec<String> {
    parts.iter().flat_map(|part| part.split('.')).map(str::to_owned).collect()
}

impl Target {
    pub(crate) fn find(view: &ControlView, given: &TableTarget) -> Result<Self, AdminError> {
        if given.warehouse.is_empty() {
            return Self::at_path(view, &given.path);
        }
        let uuid = given.id.as_deref().map(Uuid::parse_str).transpose();
        let uuid = uuid.map_err(|_| AdminError::invalid("the table's id is not a UUID"))?;
        let warehouse = &given.warehouse;
        let found = match (uuid, &given.table) {
            (Some(uuid), _) => Entry::by_uuid(view, warehouse, uuid)?.map(Self::Entry),
            (None, Some(name)) => {
                Entry::by_name(view, warehouse, &given.namespace, name)?.map(Self::Entry)
            }
            (None, None) => Self::namespace(view, warehouse, &given.namespace)?,
        };
        let names = given.namespace.iter().chain(&given.table).filter(|_| uuid.is_none());
        let names = names.cloned().collect();
        let unknown = Unknown { bucket: warehouse.clone(), folder: None, names, uuid };
        Ok(found.unwrap_or(Self::Unknown(unknown)))
    }

    /// Reads a path as the name of a table, then as that of a namespace, and then as a folder.
    pub(crate) fn at_path(view: &ControlView, path: &str) -> Result<Self, AdminError> {
        let url = ["s3://", "s3a://"].iter().find_map(|scheme| path.strip_prefix(scheme));
        let whole = url.unwrap_or(path).trim_end_matches('/');
        let (bucket, folder) = whole.split_once('/').unwrap_or((whole, ""));
        if bucket.is_empty() || bucket.contains(':') {
            return Err(AdminError::invalid(format!("'{path}' is not a table or a namespace"))
                .with_remedy("write WAREHOUSE/NAMESPACE[/TABLE], or s3://BUCKET/PATH"));
        }
        let mut unknown = Unknown {
            bucket: bucket.to_owned(),
            folder: Some(folder.to_owned()),
            ..Unknown::default()
        };
        let parts: Vec<&str> = folder.split('/').collect();
        if let (None, false, [outer @ .., name]) = (url, folder.is_empty(), &parts[..]) {
            unknown.names = split_levels(outer);
            if let Some(entry) = Entry::by_name(view, bucket, &unknown.names, name)? {
                return Ok(Self::Entry(entry));
            }
            if let Some(namespace) = Self::namespace(view, bucket, &split_levels(&parts))? {
                return Ok(namespace);
            }
            if outer.is_empty() {
                unknown.uuid = name.parse().ok();
                unknown.names = split_levels(&parts);
            } else {
                unknown.names.push((*name).to_owned());
            }
        }
        let found = match unknown.uuid {
            Some(uuid) => Entry::by_uuid(view, bucket, uuid)?,
            None => Entry::holding(view, bucket, folder)?
                .filter(|entry| TableLocations::of(&entry.row).current() == folder),
        };
        Ok(found.map_or(Self::Unknown(unknown), Self::Entry))
    }

    fn namespace(
        view: &ControlView,
        warehouse: &str,
        levels: &[String],
    ) -> Result<Option<Self>, AdminError> {
        let Some(id) = warehouse_id(view, warehouse)?.filter(|_| !levels.is_empty()) else {
            return Ok(None);
        };
        let warehouse = warehouse.to_owned();
        let found = view.namespace(id, levels)?;
        Ok(found.map(|row| Self::Namespace(Namespace { warehouse, levels: row.levels })))
    }

    /// For a namespace, it must be allowed on every table in and below it. As in the catalog, only those who could
    /// perform it on a table of that name learn that there is none.
    pub(super) async fn authorize(
        &self,
        admin: &Admin,
        caller: &Caller,
        action: Action,
    ) -> Result<(), AdminError> {
        let context = caller.context();
        let (resource, context) = match self {
            Self::Entry(entry) => entry.as_table().resource(&context),
            Self::Namespace(Namespace { warehouse, levels }) => {
                let who = &caller.principal;
                let all =
                    admin.gateway.authorize_throughout(who, action, &context, warehouse, levels);
                return all.await.map_err(|denied| {
                    AdminError::from(denied).with_remedy(format!(
                        "ask an administrator for {action} on every table of the namespace and of those below it, with no \
                         Deny that could apply to one of them; or name a single table"
                    ))
                });
            }
            Self::Unknown(unknown) => unknown.resource(&context),
        };
        Ok(caller.authorize_in(action, &resource, &context).await?)
    }

    pub(super) fn to_api(&self) -> (TableTarget, TargetKind) {
        match self {
            Self::Entry(entry) => entry.to_api(),
            Self::Namespace(namespace) => (namespace.to_api(), TargetKind::Namespace),
            Self::Unknown(Unknown { bucket, uuid: Some(uuid), .. }) => {
                let target = TableTarget {
                    path: format!("{bucket}/{uuid}"),
                    warehouse: bucket.clone(),
                    id: Some(uuid.to_string()),
                    ..TableTarget::default()
                };
                (target, TargetKind::Dropped)
            }
            Self::Unknown(Unknown { bucket, names, .. }) => {
                let namespace = Namespace { warehouse: bucket.clone(), levels: names.clone() };
                (namespace.to_api(), TargetKind::Dropped)
            }
        }
    }
}

impl Entry {
    pub(crate) fn new(warehouse: &str, row: EntryRow) -> Self {
        Self { warehouse: warehouse.to_owned(), row: Box::new(row) }
    }

    fn by_name(
        view: &ControlView,
        warehouse: &str,
        levels: &[String],
        name: &str,
    ) -> Result<Option<Self>, AdminError> {
        let Some(id) = warehouse_id(view, warehouse)?.filter(|_| !levels.is_empty()) else {
            return Ok(None);
        };
        Ok(view.entry(id, levels, name)?.map(|row| Self::new(warehouse, row)))
    }

    pub(crate) fn by_uuid(
        view: &ControlView,
        warehouse: &str,
        uuid: Uuid,
    ) -> Result<Option<Self>, AdminError> {
        let Some(id) = warehouse_id(view, warehouse)? else {
            return Ok(None);
        };
        Ok(view.entry_by_uuid(id, uuid)?.map(|row| Self::new(warehouse, row)))
    }

    /// The table or view whose location is a key, or holds it.
    pub(crate) fn holding(
        view: &ControlView,
        bucket: &str,
        key: &str,
    ) -> Result<Option<Self>, AdminError> {
        let url = format!("s3://{bucket}/{key}");
        if let Some((warehouse, row)) = view.delta_entry_at(&url)? {
            return Ok(Some(Self::new(&warehouse.name, row)));
        }
        let Some(id) = warehouse_id(view, bucket)? else {
            return Ok(None);
        };
        Ok(view.entry_at(id, &url)?.map(|row| Self::new(bucket, row)))
    }

    pub(crate) fn is_view(&self) -> bool {
        self.row.kind() == EntryKind::EntryView
    }

    pub(crate) fn path(&self) -> String {
        entry_path(&self.warehouse, &self.row)
    }

    pub(crate) fn resource(&self, context: &Context) -> (Resource, Context) {
        Resource::of_entry(&self.warehouse, &self.row, context)
    }

    /// What the permissions to grant and to list readers are decided on. A view takes those of a table with its name.
    pub(super) fn as_table(&self) -> Self {
        let row = EntryRow { kind: EntryKind::EntryTable.into(), ..(*self.row).clone() };
        Self::new(&self.warehouse, row)
    }

    pub(super) fn to_api(&self) -> (TableTarget, TargetKind) {
        let target = TableTarget {
            path: self.path(),
            warehouse: self.warehouse.clone(),
            namespace: self.row.levels.clone(),
            table: Some(self.row.name.clone()),
            id: Uuid::from_slice(&self.row.uuid).ok().map(|uuid| uuid.to_string()),
        };
        let kind = match self.row.kind() {
            EntryKind::EntryView => TargetKind::View,
            EntryKind::EntryDelta => TargetKind::Delta,
            _ => TargetKind::Iceberg,
        };
        (target, kind)
    }

    pub(super) async fn examine(
        &self,
        admin: &Admin,
        view: &ControlView,
    ) -> Result<Examined, AdminError> {
        let is_versioned = is_versioned(admin, TableLocations::of(&self.row).bucket()).await?;
        Ok(Examined::entry(view, &self.warehouse, &self.row, is_versioned)?)
    }
}

impl Namespace {
    fn to_api(&self) -> TableTarget {
        TableTarget {
            path: format!("{}/{}", self.warehouse, self.levels.join(".")),
            warehouse: self.warehouse.clone(),
            namespace: self.levels.clone(),
            ..TableTarget::default()
        }
    }

    pub(super) fn tables<'a>(&self, view: &'a ControlView) -> Result<TablesBelow<'a>, AdminError> {
        Ok(TablesBelow {
            view,
            warehouse: self.warehouse.clone(),
            id: warehouse_id(view, &self.warehouse)?.unwrap_or_default(),
            namespaces: vec![self.levels.clone()],
            after: None,
        })
    }
}

/// Reads the tables of a namespace and of those below it, a batch at a time.
pub(super) struct TablesBelow<'a> {
    view: &'a ControlView,
    warehouse: String,
    id: Uuid,
    /// Those that are left. The last one is being read.
    namespaces: Vec<Vec<String>>,
    after: Option<String>,
}

impl TablesBelow<'_> {
    /// Returns an empty batch at the end.
    pub(super) fn next_batch(&mut self) -> Result<Vec<Entry>, AdminError> {
        while let Some(levels) = self.namespaces.pop() {
            let after = self.after.take();
            let rows = self.view.entries_of_kinds(
                self.id,
                &levels,
                &TABLE_KINDS,
                after.as_deref(),
                BATCH,
            )?;
            if let Some(last) = rows.last() {
                self.after = Some(last.name.clone());
                self.namespaces.push(levels);
                return Ok(rows.into_iter().map(|row| Entry::new(&self.warehouse, row)).collect());
            }
            let inner = self.view.namespaces(self.id, &levels, None, usize::MAX)?;
            self.namespaces.extend(inner.into_iter().rev().map(|row| row.levels));
        }
        Ok(Vec::new())
    }
}

impl Unknown {
    fn resource(&self, context: &Context) -> (Resource, Context) {
        let uuid = self.uuid.unwrap_or_default();
        let (table_name, namespace) = match &self.names[..] {
            _ if self.uuid.is_some() => (None, None),
            [] => (None, None),
            [level] => (None, Some(vec![level.clone()])),
            [levels @ .., name] => (Some(name.clone()), Some(levels.to_vec())),
        };
        let context = Context { table_name, namespace, ..context.clone() };
        (Resource::Table { warehouse: self.bucket.clone(), uuid }, context)
    }

    /// Its URL, if it is the folder of a Delta table.
    pub(crate) async fn delta_url(&self, admin: &Admin) -> Result<Option<String>, AdminError> {
        let (Some(folder), Some(bucket)) = (&self.folder, bucket(admin, &self.bucket).await?)
        else {
            return Ok(None);
        };
        let log = format!("{folder}/_delta_log/").trim_start_matches('/').to_owned();
        let found = admin.engine.list_objects(&ListObjects::new(&bucket, log, 1)).await?;
        let url = format!("s3://{}/{folder}", self.bucket);
        Ok((!found.objects.is_empty()).then(|| url.trim_end_matches('/').to_owned()))
    }

    pub(crate) fn missing(&self) -> AdminError {
        let rest = match (&self.folder, self.uuid) {
            (Some(folder), _) => folder.clone(),
            (None, Some(uuid)) => uuid.to_string(),
            (None, None) => self.names.join("/"),
        };
        if rest.is_empty() {
            return AdminError::invalid(format!("'{}' is not a table or a namespace", self.bucket))
                .with_remedy(
                    "name a namespace or a table in it. For a whole warehouse, attach a policy",
                );
        }
        AdminError::no_such("NoSuchTable", "table or namespace", &format!("{}/{rest}", self.bucket))
            .with_remedy("`lakeport table list ALIAS` lists the tables")
    }

    /// The error for an action that needs a name in the catalog.
    pub(crate) async fn not_in_catalog(&self, admin: &Admin) -> AdminError {
        match self.delta_url(admin).await {
            Ok(Some(url)) => {
                let message = format!("the Delta table at {url} is not registered in a warehouse");
                AdminError::new(ErrorClass::NotFound, "NoSuchTable", message).with_remedy(format!(
                    "give it a name first: `lakeport table register ALIAS/WAREHOUSE/NAMESPACE/TABLE --location {}`",
                    lakeport_diagnostics::shell_word(&url)
                ))
            }
            Ok(None) => self.missing(),
            Err(error) => error,
        }
    }
}

async fn bucket(admin: &Admin, name: &str) -> Result<Option<BucketHandle>, AdminError> {
    match crate::buckets::find(admin, name).await {
        Err(error) if error.body().code == "NoSuchBucket" => Ok(None),
        found => found.map(Some),
    }
}

pub(super) async fn is_versioned(admin: &Admin, name: &str) -> Result<bool, AdminError> {
    Ok(bucket(admin, name).await?.is_some_and(|one| one.versioning != Versioning::Unversioned))
}
