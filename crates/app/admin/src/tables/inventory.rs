//! One list of the tables and views that the caller may use.
//!
//! The catalog's entries come first, as its own listings select them ([`Usable`]). Then come the other Delta tables that the
//! caller may read over S3.

use super::search::{Candidate, Search};
use super::{folder_prefix, search_bucket, warehouse_id};
use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use axum::Json;
use axum::extract::State;
use lakeport_admin_api::{Inventory, InventoryItem, InventoryQuery, TableSearch};
use lakeport_gateway::{Caller, Context, Resource, Usable};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, TABLE_KINDS, TableLocations};
use lakeport_proto::control::{EntryKind, EntryRow, WarehouseRow};
use lakeport_types::{BucketName, ErrorClass, HasClass};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// A page ends after the step that reaches one of these.
const PAGE_ITEMS: usize = 5_000;
const PAGE_TIME: Duration = Duration::from_secs(1);
const ENTRIES_PER_STEP: usize = 1_000;
/// Tables whose files one step reads. At their time limits that takes less than the minute that load balancers wait.
const OPENED_PER_STEP: usize = 20;
/// Each covers about 20,000 objects outside tables.
const SEARCHES_PER_BUCKET: u32 = 25;
const PURPOSE: &str = "inventory page";

/// What is listed next. It is sealed in a page token, because it stands for the permissions that led there.
#[derive(Serialize, Deserialize)]
enum Step {
    /// The warehouse after this one.
    Warehouse(Option<String>),
    /// The child of a namespace after this one.
    Namespace(NamespaceRef, Option<String>),
    Tables(NamespaceRef, Option<String>),
    Views(NamespaceRef, Option<String>),
    Bucket(Option<String>),
    /// A search for Delta logs, with the number of full searches in its bucket so far.
    Folders(TableSearch, u32),
}

#[derive(Serialize, Deserialize)]
struct NamespaceRef {
    warehouse: String,
    id: Uuid,
    levels: Vec<String>,
}

impl NamespaceRef {
    fn new(warehouse: &WarehouseRow, levels: Vec<String>) -> Self {
        Self { warehouse: warehouse.name.clone(), id: warehouse_id(warehouse), levels }
    }
}

type Next = Result<Option<Step>, AdminError>;

/// A warehouse, and what the caller may use in it.
#[derive(Clone)]
struct Warehouse {
    row: Arc<WarehouseRow>,
    usable: Arc<Usable>,
}

/// The work on one page.
struct Walk {
    admin: Admin,
    caller: Caller,
    view: ControlView,
    query: InventoryQuery,
    search: Search,
    /// What the keys in the query's folder begin with.
    prefix: String,
    warehouses: HashMap<Uuid, Warehouse>,
    page: Inventory,
}

pub(super) async fn list(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<InventoryQuery>,
) -> Result<Json<Inventory>, AdminError> {
    let mut query = body.parse_or_default()?;
    validate(&query)?;
    let token = query.page_token.take();
    let sealer = admin.gateway.sealer();
    let purpose = format!("{PURPOSE} {} {}", to_json(&query)?, caller.principal.name());
    let open = |token: String| {
        serde_json::from_slice(sealer.open(&purpose, &hex::decode(token).ok()?).ok()?.expose()).ok()
    };
    let wrong_token = || AdminError::invalid("pageToken is not the nextPageToken of this list");
    let resumed: Option<Step> =
        token.map(|token| open(token).ok_or_else(wrong_token)).transpose()?;
    let mut walk = Walk {
        admin: admin.clone(),
        caller,
        view: admin.control(Freshness::Linearizable).await?,
        search: Search::of(&query)?,
        prefix: folder_prefix(query.folder.as_deref().unwrap_or_default().trim_matches('/')),
        query,
        warehouses: HashMap::new(),
        page: Inventory::default(),
    };
    let began = Instant::now();
    let mut next = if resumed.is_some() { resumed } else { Box::pin(walk.start()).await? };
    while let Some(step) = next.take() {
        next = Box::pin(walk.step(step)).await?;
        if walk.page.items.len() >= PAGE_ITEMS || began.elapsed() >= PAGE_TIME {
            break;
        }
        tokio::task::coop::consume_budget().await;
    }
    let token = next.as_ref().map(to_json).transpose()?;
    walk.page.next_page_token =
        token.map(|token| hex::encode(sealer.seal(&purpose, token.as_bytes())));
    Ok(Json(walk.page))
}

fn to_json(value: &impl Serialize) -> Result<String, AdminError> {
    serde_json::to_string(value).map_err(|error| AdminError::internal(error.to_string()))
}

fn validate(query: &InventoryQuery) -> Result<(), AdminError> {
    let has_namespace = !query.namespace.is_empty();
    let places = [query.location.is_some(), query.folder.is_some(), has_namespace];
    let problem = match places.into_iter().filter(|is_given| *is_given).count() {
        2.. => "only one of location, folder and namespace may be given",
        1 if query.bucket.is_none() => "location, folder and namespace need a bucket",
        _ if !has_namespace && (query.shallow || query.table.is_some()) => {
            "shallow and table need a namespace"
        }
        _ => return Ok(()),
    };
    Err(AdminError::invalid(problem))
}

impl Walk {
    async fn start(&mut self) -> Next {
        let Some(bucket) = self.query.bucket.clone() else {
            let is_listed = self.discovers(Action::ListWarehouses, None).await?;
            return Ok(Some(if is_listed { Step::Warehouse(None) } else { Step::Bucket(None) }));
        };
        if let Some(folder) = self.query.location.clone() {
            let found = self.entry_at(&bucket, folder.trim_end_matches('/'))?;
            return self.add_one(found).await;
        }
        if self.query.namespace.is_empty() {
            return Ok(Some(Step::Warehouse(None)));
        }
        let Some(warehouse) = self.view.warehouse(&bucket)? else {
            return Ok(None);
        };
        let namespace = NamespaceRef::new(&warehouse, self.query.namespace.clone());
        if let Some(name) = &self.query.table {
            let row = self.view.entry(namespace.id, &namespace.levels, name)?;
            return self.add_one(row.map(|row| (warehouse, row))).await;
        }
        let is_listed = self.view.namespace(namespace.id, &namespace.levels)?.is_some()
            && self.discovers(Action::ListTables, Some(&namespace)).await?;
        // It would tell that the namespace exists.
        self.page.denied &= is_listed;
        Ok(is_listed.then(|| {
            self.add_container("namespace", &namespace);
            Step::Tables(namespace, None)
        }))
    }

    async fn step(&mut self, step: Step) -> Next {
        match step {
            Step::Warehouse(after) => self.warehouse(after).await,
            Step::Namespace(parent, after) => self.namespace(parent, after).await,
            Step::Tables(namespace, after) => {
                Ok(Some(match self.entries(&namespace, Action::ListTables, after).await? {
                    None => Step::Views(namespace, None),
                    last => Step::Tables(namespace, last),
                }))
            }
            Step::Views(namespace, after) => {
                Ok(match self.entries(&namespace, Action::ListViews, after).await? {
                    None if self.query.shallow => None,
                    None => Some(Step::Namespace(namespace, None)),
                    last => Some(Step::Views(namespace, last)),
                })
            }
            Step::Bucket(after) => self.bucket(after).await,
            Step::Folders(search, n_before) => self.folders(search, n_before).await,
        }
    }

    fn add_container(&mut self, kind: &str, namespace: &NamespaceRef) {
        self.page.items.push(InventoryItem {
            kind: kind.to_owned(),
            bucket: namespace.warehouse.clone(),
            path: namespace.levels.clone(),
            ..InventoryItem::default()
        });
    }

    async fn add(&mut self, candidates: &[Candidate]) {
        self.search.add(&self.admin, &self.caller, &self.view, candidates, &mut self.page).await;
    }

    /// Answers a lookup. The response is the same whether the entry is missing or not usable.
    async fn add_one(&mut self, found: Option<(WarehouseRow, EntryRow)>) -> Next {
        if let Some((warehouse, row)) = found
            && let Some(warehouse) = self.open(warehouse_id(&warehouse))?
            && warehouse.usable.includes(&row)
            && self.search.has_name(&row.levels, &row.name)
        {
            self.add(&[Candidate::Entry(warehouse.row, Box::new(row))]).await;
        }
        Ok(None)
    }

    /// Returns `None` if the warehouse was deleted since the previous page.
    fn open(&mut self, id: Uuid) -> Result<Option<Warehouse>, AdminError> {
        if !self.warehouses.contains_key(&id)
            && let Some(row) = self.view.warehouse_by_id(id)?
        {
            let usable =
                Usable::new(&self.view, &self.caller.principal, &self.caller.context(), &row)?;
            self.warehouses.insert(id, Warehouse { row: Arc::new(row), usable: Arc::new(usable) });
        }
        Ok(self.warehouses.get(&id).cloned())
    }

    /// The table of the catalog whose location is exactly this folder.
    fn entry_at(
        &self,
        bucket: &str,
        folder: &str,
    ) -> Result<Option<(WarehouseRow, EntryRow)>, AdminError> {
        let url = format!("s3://{bucket}/{folder}");
        let mut found = self.view.delta_entry_at(&url)?;
        if found.is_none()
            && let Some(warehouse) = self.view.warehouse(bucket)?
        {
            let row = self.view.entry_at(warehouse_id(&warehouse), &url)?;
            found = row.map(|row| (warehouse, row));
        }
        Ok(found.filter(|(_, row)| {
            row.kind() != EntryKind::EntryView && TableLocations::of(row).current() == folder
        }))
    }

    /// The resource and context of a listing in a namespace, or of the list of warehouses.
    fn listing(&self, namespace: Option<&NamespaceRef>) -> (Resource, Context) {
        let resource = namespace
            .map_or(Resource::Warehouses, |within| Resource::Warehouse(within.warehouse.clone()));
        let levels = namespace.map(|within| within.levels.clone());
        (resource, Context { namespace: levels, ..self.caller.context() })
    }

    /// Whether the catalog would answer this listing.
    async fn discovers(
        &mut self,
        action: Action,
        namespace: Option<&NamespaceRef>,
    ) -> Result<bool, AdminError> {
        let (resource, context) = self.listing(namespace);
        if self.allows(action, &resource, &context).await? {
            return Ok(true);
        }
        self.page.denied = true;
        let principal = &self.caller.principal;
        Ok(self.admin.gateway.allows_discovery(principal, action, &resource, &context).await?)
    }

    /// As [`Self::discovers`], without its read of the control state. [`Usable`] returns rows only for a listing that is
    /// allowed or leads to something usable, so only a Deny is left to check.
    async fn may_show(
        &mut self,
        action: Action,
        namespace: &NamespaceRef,
    ) -> Result<bool, AdminError> {
        let (resource, context) = self.listing(Some(namespace));
        let is_denied = self.denies(action, &resource, &context).await?;
        self.page.denied |= is_denied;
        Ok(!is_denied)
    }

    async fn allows(
        &self,
        action: Action,
        resource: &Resource,
        context: &Context,
    ) -> Result<bool, AdminError> {
        Ok(self.admin.gateway.allows(&self.caller.principal, action, resource, context).await?)
    }

    async fn denies(
        &self,
        action: Action,
        resource: &Resource,
        context: &Context,
    ) -> Result<bool, AdminError> {
        Ok(self.admin.gateway.denies(&self.caller.principal, action, resource, context).await?)
    }

    /// Whether all of a warehouse is wanted. Otherwise only its Delta tables in the query's bucket and folder are.
    fn is_whole(&self, warehouse: &str) -> bool {
        self.query.folder.is_none()
            && self.query.bucket.as_ref().is_none_or(|bucket| bucket == warehouse)
    }

    fn is_in_folder(&self, row: &EntryRow) -> bool {
        let locations = TableLocations::of(row);
        self.query.bucket.as_deref() == Some(locations.bucket())
            && folder_prefix(locations.current()).starts_with(&self.prefix)
    }

    async fn warehouse(&mut self, after: Option<String>) -> Next {
        let after = after.as_deref();
        let found = if let Some(bucket) = &self.query.bucket {
            let folder = format!("s3://{bucket}/{}", self.prefix);
            if !self.view.delta_entries_within(&folder, 1)?.is_empty() {
                self.view.warehouses(after, 1)?.pop()
            } else if after.is_none() && self.is_whole(bucket) {
                self.view.warehouse(bucket)?
            } else {
                None
            }
        } else {
            let context = self.caller.context();
            Usable::warehouses(&self.view, &self.caller.principal, &context, after, 1)?.pop()
        };
        let Some(row) = found else {
            return Ok(Some(Step::Bucket(None)));
        };
        let top = NamespaceRef::new(&row, Vec::new());
        if self.query.bucket.is_none() && !self.search.is_selective() {
            self.add_container("warehouse", &top);
        }
        Ok(Some(if self.discovers(Action::ListNamespaces, Some(&top)).await? {
            Step::Namespace(top, None)
        } else {
            Step::Warehouse(Some(row.name))
        }))
    }

    async fn namespace(&mut self, mut parent: NamespaceRef, after: Option<String>) -> Next {
        if let Some(warehouse) = self.open(parent.id)?
            && let Some(child) =
                warehouse.usable.namespaces(&parent.levels, after.as_deref(), 1)?.pop()
            && self.may_show(Action::ListNamespaces, &parent).await?
        {
            let child = NamespaceRef { levels: child.levels, ..parent };
            if self.is_whole(&child.warehouse) && !self.search.is_selective() {
                self.add_container("namespace", &child);
            }
            return Ok(Some(Step::Tables(child, None)));
        }
        Ok(match parent.levels.pop() {
            None => Some(Step::Warehouse(Some(parent.warehouse))),
            Some(_) if parent.levels.len() < self.query.namespace.len() => None,
            done => Some(Step::Namespace(parent, done)),
        })
    }

    /// Adds some tables or views of a namespace. Returns the last name if there may be more.
    async fn entries(
        &mut self,
        namespace: &NamespaceRef,
        listing: Action,
        after: Option<String>,
    ) -> Result<Option<String>, AdminError> {
        let is_whole = self.is_whole(&namespace.warehouse);
        let kinds: &[EntryKind] = match (listing == Action::ListViews, is_whole) {
            (true, true) => &[EntryKind::EntryView],
            (true, false) => return Ok(None),
            (false, true) => &TABLE_KINDS,
            (false, false) => &[EntryKind::EntryDelta],
        };
        let Some(warehouse) = self.open(namespace.id)? else {
            return Ok(None);
        };
        if !self.page.denied && listing == Action::ListTables {
            let tables = Resource::Tables(namespace.warehouse.clone());
            let (_, context) = self.listing(Some(namespace));
            self.page.denied = !self.allows(Action::GetTable, &tables, &context).await?;
        }
        let n_kept_max =
            if self.search.opens_tables() { OPENED_PER_STEP } else { ENTRIES_PER_STEP };
        let keeps_all = is_whole && !self.search.selects_names();
        let n_read = if keeps_all { n_kept_max } else { ENTRIES_PER_STEP };
        let mut rows =
            warehouse.usable.entries(&namespace.levels, kinds, after.as_deref(), n_read)?;
        if rows.is_empty() || !self.may_show(listing, namespace).await? {
            return Ok(None);
        }
        let last_read = rows.get(n_read - 1).map(|row| row.name.clone());
        rows.retain(|row| {
            (is_whole || self.is_in_folder(row)) && self.search.has_name(&row.levels, &row.name)
        });
        rows.truncate(n_kept_max);
        let last = rows.get(n_kept_max - 1).map(|row| row.name.clone()).or(last_read);
        let entry = |row| Candidate::Entry(Arc::clone(&warehouse.row), Box::new(row));
        let candidates: Vec<_> = rows.into_iter().map(entry).collect();
        self.add(&candidates).await;
        Ok(last)
    }

    async fn bucket(&mut self, after: Option<String>) -> Next {
        let context = self.caller.context();
        let bucket = if let Some(name) = &self.query.bucket {
            after.is_none().then(|| name.clone())
        } else if self.denies(Action::ListAllMyBuckets, &Resource::Server, &context).await? {
            self.page.denied = true;
            None
        } else {
            match self.view.buckets("", after.as_deref(), 1)?.pop() {
                Some(row) if !row.is_visible() || BucketName::is_internal(&row.name) => {
                    return Ok(Some(Step::Bucket(Some(row.name))));
                }
                row => row.map(|row| row.name),
            }
        };
        let Some(bucket) = bucket else {
            return Ok(None);
        };
        let has_all = self.may_read(&bucket, self.prefix.trim_end_matches('/')).await?;
        self.page.denied |= !has_all;
        let some = Resource::some_object(&bucket, &self.prefix);
        Ok(Some(if has_all || self.allows(Action::GetObject, &some, &context).await? {
            Step::Folders(TableSearch { bucket, page_token: None }, 0)
        } else {
            Step::Bucket(Some(bucket))
        }))
    }

    /// Whether the caller may list a folder and read all of it, as the readers of a Delta table do.
    async fn may_read(&self, bucket: &str, folder: &str) -> Result<bool, AdminError> {
        let context = self.caller.context();
        let listing = Context { prefix: Some(folder_prefix(folder)), ..context.clone() };
        let whole = Resource::Bucket(bucket.to_owned());
        Ok(self.allows(Action::GetObject, &Resource::folder(bucket, folder), &context).await?
            && (self.allows(Action::ListBucket, &whole, &listing).await?
                || !self.denies(Action::ListBucket, &whole, &listing).await?
                    && self.allows(Action::ListBucket, &whole, &context).await?))
    }

    /// Whether a folder is a Delta table of the catalog that the caller sees by its name, or is denied.
    async fn is_left_to_catalog(&mut self, bucket: &str, folder: &str) -> Result<bool, AdminError> {
        let found = self.entry_at(bucket, folder)?;
        let Some((warehouse, row)) = found.filter(|(_, row)| row.kind() == EntryKind::EntryDelta)
        else {
            return Ok(false);
        };
        if self.open(warehouse_id(&warehouse))?.is_some_and(|open| open.usable.includes(&row)) {
            return Ok(true);
        }
        let uuid = Uuid::from_slice(&row.uuid).unwrap_or_default();
        let table = Resource::Table { warehouse: warehouse.name, uuid };
        let context = Context {
            namespace: Some(row.levels),
            table_name: Some(row.name),
            ..self.caller.context()
        };
        self.denies(Action::GetTable, &table, &context).await
    }

    async fn folders(&mut self, search: TableSearch, n_before: u32) -> Next {
        let bucket = &search.bucket;
        let done = Some(Step::Bucket(Some(bucket.clone())));
        let n_max = if self.search.opens_tables() { OPENED_PER_STEP } else { PAGE_ITEMS };
        let mut n_named = 0;
        let is_enough = |location: &str| {
            n_named += usize::from(self.search.has_folder_name(bucket, location));
            n_named == n_max
        };
        let is_only = self.query.bucket.is_some();
        let found = match search_bucket(&self.admin, &search, &self.prefix, is_enough).await {
            Err(error) if error.class() == ErrorClass::NotFound && !is_only => return Ok(done),
            found => found?,
        };
        let mut candidates = Vec::new();
        for location in found.locations {
            if self.search.has_folder_name(bucket, &location)
                && !self.is_left_to_catalog(bucket, &location).await?
                && self.may_read(bucket, &location).await?
            {
                candidates.push(Candidate::Folder { bucket: bucket.clone(), location });
            }
        }
        self.add(&candidates).await;
        let n_searches = n_before + u32::from(n_named < n_max);
        Ok(match found.next_page_token {
            None => done,
            Some(_) if !is_only && n_searches >= SEARCHES_PER_BUCKET => {
                self.page.incomplete.push(search.bucket);
                done
            }
            page_token => Some(Step::Folders(TableSearch { page_token, ..search }, n_searches)),
        })
    }
}
