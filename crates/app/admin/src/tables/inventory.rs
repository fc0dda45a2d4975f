//! One list of the catalog and of the Delta tables in buckets. It has what the caller could find by the lists of those APIs.

use super::search_bucket;
use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use axum::Json;
use axum::extract::State;
use lakeport_admin_api::{Inventory, InventoryItem, InventoryQuery, TableSearch};
use lakeport_gateway::{Caller, Context, Resource};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::EntryKind;
use lakeport_types::{BucketName, ErrorClass, HasClass};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// A page ends after the step that reaches one of these.
const PAGE_ITEMS: usize = 5_000;
const PAGE_TIME: Duration = Duration::from_secs(1);
const ENTRIES_PER_STEP: usize = 1_000;
/// Each covers about 20,000 objects outside tables.
const SEARCHES_PER_BUCKET: u32 = 25;
const PURPOSE: &str = "inventory page";

/// What is listed next. It is sealed in a page token, because it stands for the permissions that led there.
#[derive(Serialize, Deserialize)]
enum Step {
    /// The one after this.
    Warehouse(Option<String>),
    /// The child of a namespace after this one.
    Namespace(NamespaceRef, Option<String>),
    Tables(NamespaceRef, Option<String>),
    Views(NamespaceRef, Option<String>),
    Bucket(Option<String>),
    /// With the number of searches in this bucket so far.
    Delta(TableSearch, u32),
}

#[derive(Serialize, Deserialize)]
struct NamespaceRef {
    warehouse: String,
    id: Uuid,
    levels: Vec<String>,
}

type Next = Result<Option<Step>, AdminError>;

struct Walk {
    admin: Admin,
    caller: Caller,
    view: ControlView,
    only: Option<String>,
    page: Inventory,
}

pub(super) async fn list(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<InventoryQuery>,
) -> Result<Json<Inventory>, AdminError> {
    let query = body.parse_or_default()?;
    let sealer = admin.gateway.sealer();
    let purpose = format!("{PURPOSE} {:?} {}", query.bucket, caller.principal.name());
    let open = |token: String| {
        serde_json::from_slice(sealer.open(&purpose, &hex::decode(token).ok()?).ok()?.expose()).ok()
    };
    let first = query.page_token.map_or(Some(Step::Warehouse(None)), open);
    let mut next =
        Some(first.ok_or_else(|| {
            AdminError::invalid("pageToken is not the nextPageToken of this list")
        })?);
    let view = admin.control(Freshness::Linearizable).await?;
    let began = Instant::now();
    let mut walk =
        Walk { admin: admin.clone(), caller, view, only: query.bucket, page: Inventory::default() };
    if let Some(folder) = query.location {
        walk.table_at(&folder).await?;
        return Ok(Json(walk.page));
    }
    while let Some(step) = next.take() {
        next = walk.step(step).await?;
        if walk.page.items.len() >= PAGE_ITEMS || began.elapsed() >= PAGE_TIME {
            break;
        }
        tokio::task::yield_now().await;
    }
    let token = next
        .map(|step| serde_json::to_vec(&step))
        .transpose()
        .map_err(|error| AdminError::internal(error.to_string()))?;
    walk.page.next_page_token = token.map(|token| hex::encode(sealer.seal(&purpose, &token)));
    Ok(Json(walk.page))
}

impl Walk {
    async fn step(&mut self, step: Step) -> Next {
        match step {
            Step::Warehouse(after) => self.warehouse(after).await,
            Step::Namespace(parent, after) => self.namespace(parent, after).await,
            Step::Tables(namespace_ref, after) => {
                Ok(Some(match self.entries(&namespace_ref, EntryKind::EntryTable, after).await? {
                    None => Step::Views(namespace_ref, None),
                    last => Step::Tables(namespace_ref, last),
                }))
            }
            Step::Views(namespace_ref, after) => {
                Ok(Some(match self.entries(&namespace_ref, EntryKind::EntryView, after).await? {
                    None => Step::Namespace(namespace_ref, None),
                    last => Step::Views(namespace_ref, last),
                }))
            }
            Step::Bucket(after) => self.bucket(after).await,
            Step::Delta(search, n_before) => self.delta(search, n_before).await,
        }
    }

    fn add(&mut self, kind: &str, bucket: &str, path: Vec<String>) {
        self.page.items.push(InventoryItem {
            kind: kind.to_owned(),
            bucket: bucket.to_owned(),
            path,
        });
    }

    async fn may(
        &mut self,
        action: Action,
        resource: Resource,
        context: Context,
    ) -> Result<bool, AdminError> {
        let is_allowed =
            self.admin.gateway.allows(&self.caller.principal, action, &resource, &context).await?;
        self.page.denied |= !is_allowed;
        Ok(is_allowed)
    }

    async fn may_in(
        &mut self,
        action: Action,
        namespace_ref: &NamespaceRef,
    ) -> Result<bool, AdminError> {
        let context =
            Context { namespace: Some(namespace_ref.levels.clone()), ..self.caller.context() };
        self.may(action, Resource::Warehouse(namespace_ref.warehouse.clone()), context).await
    }

    async fn table_at(&mut self, folder: &str) -> Result<(), AdminError> {
        let warehouse =
            self.only.clone().ok_or_else(|| AdminError::invalid("location needs a bucket"))?;
        let id = self
            .view
            .warehouse(&warehouse)?
            .and_then(|row| Uuid::from_slice(&row.warehouse_id).ok());
        let Some(id) = id else { return Ok(()) };
        let path = format!("{warehouse}/{}", folder.trim_end_matches('/'));
        let found = self.view.entry_at(id, &format!("s3://{path}"))?.filter(|row| {
            let location = row.facts.as_ref().and_then(|facts| facts.location.split_once("://"));
            row.kind() == EntryKind::EntryTable
                && location.is_some_and(|(_, own)| own.trim_end_matches('/') == path)
        });
        let Some(row) = found else { return Ok(()) };
        let namespace_ref = NamespaceRef { warehouse, id, levels: row.levels };
        if self.may_in(Action::ListTables, &namespace_ref).await? {
            self.add(
                "iceberg",
                &namespace_ref.warehouse,
                [namespace_ref.levels, vec![row.name]].concat(),
            );
        }
        // It would tell that a table is there.
        self.page.denied = false;
        Ok(())
    }

    async fn warehouse(&mut self, after: Option<String>) -> Next {
        let is_listed = self.only.is_none()
            && self
                .may(Action::ListWarehouses, Resource::Warehouses, self.caller.context())
                .await?;
        let found = match &self.only {
            Some(name) if after.is_none() => self.view.warehouse(name)?,
            _ if is_listed => self.view.warehouses(after.as_deref(), 1)?.pop(),
            _ => None,
        };
        let Some(row) = found else {
            return Ok(Some(Step::Bucket(None)));
        };
        if is_listed {
            self.add("warehouse", &row.name, Vec::new());
        }
        let id = Uuid::from_slice(&row.warehouse_id)
            .map_err(|error| AdminError::internal(error.to_string()))?;
        Ok(Some(Step::Namespace(
            NamespaceRef { warehouse: row.name, id, levels: Vec::new() },
            None,
        )))
    }

    async fn namespace(&mut self, mut namespace_ref: NamespaceRef, after: Option<String>) -> Next {
        if self.may_in(Action::ListNamespaces, &namespace_ref).await?
            && let Some(child) = self
                .view
                .namespaces(namespace_ref.id, &namespace_ref.levels, after.as_deref(), 1)?
                .pop()
        {
            self.add("namespace", &namespace_ref.warehouse, child.levels.clone());
            return Ok(Some(Step::Tables(
                NamespaceRef { levels: child.levels, ..namespace_ref },
                None,
            )));
        }
        Ok(Some(match namespace_ref.levels.pop() {
            None => Step::Warehouse(Some(namespace_ref.warehouse)),
            done => Step::Namespace(namespace_ref, done),
        }))
    }

    /// Returns the last name if there may be more.
    async fn entries(
        &mut self,
        namespace_ref: &NamespaceRef,
        kind: EntryKind,
        after: Option<String>,
    ) -> Result<Option<String>, AdminError> {
        let (action, word) = match kind {
            EntryKind::EntryView => (Action::ListViews, "view"),
            _ => (Action::ListTables, "iceberg"),
        };
        if !self.may_in(action, namespace_ref).await? {
            return Ok(None);
        }
        let rows = self.view.entries(
            namespace_ref.id,
            &namespace_ref.levels,
            kind,
            after.as_deref(),
            ENTRIES_PER_STEP,
        )?;
        let last = rows.get(ENTRIES_PER_STEP - 1).map(|row| row.name.clone());
        for mut row in rows {
            row.levels.push(row.name);
            self.add(word, &namespace_ref.warehouse, row.levels);
        }
        Ok(last)
    }

    async fn bucket(&mut self, after: Option<String>) -> Next {
        let search = |bucket| Step::Delta(TableSearch { bucket, page_token: None }, 0);
        if let Some(name) = &self.only {
            return Ok(after.is_none().then(|| search(name.clone())));
        }
        if !self.may(Action::ListAllMyBuckets, Resource::Server, self.caller.context()).await? {
            return Ok(None);
        }
        Ok(self.view.buckets("", after.as_deref(), 1)?.pop().map(|bucket| {
            if bucket.is_visible() && !BucketName::is_internal(&bucket.name) {
                search(bucket.name)
            } else {
                Step::Bucket(Some(bucket.name))
            }
        }))
    }

    async fn delta(&mut self, search: TableSearch, n_before: u32) -> Next {
        let bucket = search.bucket.clone();
        let done = Some(Step::Bucket(Some(search.bucket.clone())));
        let context = Context { prefix: Some(String::new()), ..self.caller.context() };
        if !self.may(Action::ListBucket, Resource::Bucket(bucket.clone()), context).await? {
            return Ok(done);
        }
        let found = match search_bucket(&self.admin, &search).await {
            Err(error) if error.class() == ErrorClass::NotFound && self.only.is_none() => {
                return Ok(done);
            }
            found => found?,
        };
        // The log of a table at the bucket's root can span searches.
        let is_repeat = search.page_token.as_deref().and_then(super::table_of) == Some("");
        for location in
            found.locations.iter().filter(|location| !(is_repeat && location.is_empty()))
        {
            self.add("delta", &bucket, location.split_terminator('/').map(str::to_owned).collect());
        }
        Ok(match found.next_page_token {
            None => done,
            Some(_) if self.only.is_none() && n_before + 1 >= SEARCHES_PER_BUCKET => {
                self.page.incomplete.push(bucket);
                done
            }
            page_token => Some(Step::Delta(TableSearch { bucket, page_token }, n_before + 1)),
        })
    }
}
