//! Shares: create, list, show, change, remove.

use crate::error::AdminError;
use crate::json::{Body, print_time};
use crate::router::Admin;
use crate::routes::Routes;
use crate::share_access::{may_list, may_read_table};
use crate::table_check::Source;
use axum::Json;
use axum::extract::{Path, State};
use bytes::Bytes;
use http::StatusCode;
use lakeport_admin_api::{
    self as api, SchemaView, ShareChange, ShareList, ShareView, TableChange, TableCheckView,
    TableRef, TableView,
};
use lakeport_gateway::{Caller, Resource};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{
    ControlView, Share, SharedTable, TableSource, basis_revision, check_share_name,
    check_shared_name,
};
use lakeport_proto::control::{
    CreateShare, NewSchema, NewTable, RemoveShare, TableName, UpdateShare, command, outcome,
};
use uuid::Uuid;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::CREATE_SHARE, create)
        .on(&api::LIST_SHARES, list)
        .on(&api::GET_SHARE, get)
        .on(&api::UPDATE_SHARE, update)
        .on(&api::DELETE_SHARE, remove)
}

/// Shares read at once for a list.
const LIST_MAX: usize = 10_000;
/// Tables read at once for a share.
const TABLES_MAX: usize = 10_000;

async fn create(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<ShareView>,
) -> Result<(StatusCode, Json<ShareView>), AdminError> {
    caller.authorize(&Resource::Server).await?;
    let asked = body.parse()?;
    check_share_name(&asked.name)
        .map_err(|e| AdminError::invalid(format!("share name '{}': {e}", asked.name)))?;
    let mut schemas = Vec::new();
    let mut changes = Vec::new();
    for schema in asked.schemas {
        schemas.push(NewSchema {
            name: schema.name.clone(),
            description: schema.description,
        });
        let name = schema.name;
        changes.extend(schema.tables.into_iter().map(|table| TableChange {
            schema: name.clone(),
            table,
        }));
    }
    let (tables, checks) = admin.check_tables(&caller, &changes).await?;
    let id = admin.new_uuid();
    let command = command::Kind::CreateShare(CreateShare {
        share_id: Bytes::copy_from_slice(id.as_bytes()),
        name: asked.name.clone(),
        description: asked.description,
        schemas,
        tables,
        ..CreateShare::default()
    });
    admin.propose(command, &asked.name).await?;
    let mut view = admin.share_view(&asked.name).await?;
    view.checks = checks;
    Ok((StatusCode::CREATED, Json(view)))
}

async fn list(State(admin): State<Admin>, caller: Caller) -> Result<Json<ShareList>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let mut shares = Vec::new();
    for share in view.shares(None, LIST_MAX)? {
        shares.push(whole(&view, &share)?);
    }
    Ok(Json(ShareList { shares }))
}

async fn get(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<ShareView>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    admin.share_view(&name).await.map(Json)
}

async fn update(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<ShareChange>,
) -> Result<Json<ShareView>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let change = body.parse()?;
    let share = admin.share(&name).await?;
    let (add_tables, checks) = admin.check_tables(&caller, &change.add).await?;
    let mut add_schemas: Vec<NewSchema> = Vec::new();
    let view = admin.control(Freshness::Linearizable).await?;
    for added in &change.add {
        let is_new = view.schema(share.id, &added.schema)?.is_none();
        if is_new
            && !add_schemas
                .iter()
                .any(|s| s.name.eq_ignore_ascii_case(&added.schema))
        {
            add_schemas.push(NewSchema {
                name: added.schema.clone(),
                description: String::new(),
            });
        }
    }
    let remove_tables = change
        .remove
        .iter()
        .map(|r| table_name(r))
        .collect::<Result<_, _>>()?;
    let command = command::Kind::UpdateShare(UpdateShare {
        share_id: Bytes::copy_from_slice(share.id.as_bytes()),
        based_on: change.based_on.and_then(basis_revision),
        set_description: change.description.is_some(),
        description: change.description.unwrap_or_default(),
        remove_tables,
        add_schemas,
        add_tables,
        ..UpdateShare::default()
    });
    admin.propose(command, &name).await?;
    let mut view = admin.share_view(&name).await?;
    view.checks = checks;
    Ok(Json(view))
}

async fn remove(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let share = admin.share(&name).await?;
    let command = command::Kind::RemoveShare(RemoveShare {
        share_id: Bytes::copy_from_slice(share.id.as_bytes()),
        based_on: None,
    });
    admin.propose(command, &name).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn table_name(text: &str) -> Result<TableName, AdminError> {
    let (schema, table) = text
        .split_once('/')
        .filter(|(schema, table)| !schema.is_empty() && !table.is_empty())
        .ok_or_else(|| AdminError::invalid(format!("'{text}': expected SCHEMA/TABLE")))?;
    Ok(TableName {
        schema: schema.to_owned(),
        table: table.to_owned(),
    })
}

impl Admin {
    /// A share by name, read at its source.
    pub(crate) async fn share(&self, name: &str) -> Result<Share, AdminError> {
        let view = self.control(Freshness::Linearizable).await?;
        view.share(name)?.ok_or_else(|| {
            AdminError::no_such("NoSuchShare", "share", name)
                .with_remedy("`lakeport table share list ALIAS` lists the shares")
        })
    }

    async fn share_view(&self, name: &str) -> Result<ShareView, AdminError> {
        let share = self.share(name).await?;
        let view = self.control(Freshness::Linearizable).await?;
        whole(&view, &share)
    }

    /// Runs a command of the control plane; a refusal is an error about `subject`.
    pub(crate) async fn propose(
        &self,
        command: command::Kind,
        subject: &str,
    ) -> Result<outcome::Kind, AdminError> {
        match self.gateway.metadata().propose_control(command).await? {
            outcome::Kind::Refused(refused) => Err(AdminError::refused(&refused, subject)),
            outcome => Ok(outcome),
        }
    }

    /// Checks that the caller may share these tables and that they can be read.
    async fn check_tables(
        &self,
        caller: &Caller,
        changes: &[TableChange],
    ) -> Result<(Vec<NewTable>, Vec<TableCheckView>), AdminError> {
        let mut tables = Vec::with_capacity(changes.len());
        let mut checks = Vec::with_capacity(changes.len());
        let view = self.control(Freshness::Linearizable).await?;
        for change in changes {
            for name in [&change.schema, &change.table.name] {
                check_shared_name(name)
                    .map_err(|e| AdminError::invalid(format!("name '{name}': {e}")))?;
            }
            let source = Source::find(&view, change)?;
            let name = format!("{}.{}", change.schema, change.table.name);
            may_read_table(caller, &view, &name, &source.shared()).await?;
            let place = source.place();
            may_list(caller, &place.bucket, &place.prefix).await?;
            checks.push(source.check(&self.tables, change).await?);
            tables.push(NewTable {
                table_id: Bytes::copy_from_slice(self.new_uuid().as_bytes()),
                schema: change.schema.clone(),
                name: change.table.name.clone(),
                history: true,
                source: Some(source.into_row()),
                ..NewTable::default()
            });
        }
        Ok((tables, checks))
    }

    pub(crate) fn new_uuid(&self) -> Uuid {
        Uuid::from_bytes(self.gateway.random().uuid_bytes())
    }
}

/// A share with all that is in it.
fn whole(view: &ControlView, share: &Share) -> Result<ShareView, AdminError> {
    let mut schemas = Vec::new();
    for schema in view.schemas(share.id, None, TABLES_MAX)? {
        let tables = view.tables_of_schema(share.id, &schema.name, None, TABLES_MAX)?;
        schemas.push(SchemaView {
            name: schema.name,
            description: schema.description,
            tables: tables
                .into_iter()
                .map(|table| table_view(view, table))
                .collect::<Result<_, _>>()?,
        });
    }
    Ok(ShareView {
        id: share.id.to_string(),
        name: share.name.clone(),
        description: share.description.clone(),
        schemas,
        created_at: print_time(share.created),
        updated_at: print_time(share.updated),
        revision: share.revision,
        checks: Vec::new(),
    })
}

fn table_view(view: &ControlView, table: SharedTable) -> Result<TableView, AdminError> {
    let mut removed = false;
    let source = match table.source {
        TableSource::Delta { bucket, location } => TableRef::Delta { bucket, location },
        TableSource::Uniform(mut source) => {
            match view.shared_entry(&source)? {
                Some((_, entry)) => (source.namespace, source.table) = (entry.levels, entry.name),
                None => removed = true,
            }
            TableRef::Uniform {
                warehouse: source.warehouse,
                namespace: source.namespace.join("."),
                table: source.table,
                leave_out_columns: source.leave_out_columns,
            }
        }
    };
    Ok(TableView {
        id: table.id.to_string(),
        name: table.name,
        source,
        removed,
    })
}
