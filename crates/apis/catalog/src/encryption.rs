//! The routes for the KMS key of a warehouse or table. The engine gives that key to every new
//! object there.

use crate::api::{CatalogApi, Warehouse};
use crate::change::{Plan, Request, decide};
use crate::error::{Error, Kind};
use crate::request::CatalogRequest;
use crate::rights::{Name, On};
use crate::tables::answer::json;
use crate::tables::validated::change;
use crate::warehouses::{check_revision, with_revision};
use async_trait::async_trait;
use axum::response::Response;
use lakeport_metadata::control::{ControlView, basis_revision};
use lakeport_object::{ServerWriteError, Sse};
use lakeport_proto::control::command::Kind as Command;
use lakeport_proto::control::entry_change::Change;
use lakeport_proto::control::{SetKmsKey, UpdateWarehouse};
use lakeport_types::{ErrorClass, HasClass};
use serde_json::{Value, json as object};
use std::time::Duration;

/// Other nodes use control state that is at most this old when they write objects.
const PROPAGATION: Duration = Duration::from_secs(1);

/// `GET /warehouses/{warehouse}/encryption`
pub(crate) async fn get_warehouse(req: CatalogRequest) -> Result<Response, Error> {
    let row = warehouse(&req).await?.row;
    Ok(with_revision(&row, encryption_response(&row.kms_key, "")))
}

/// `PUT /warehouses/{warehouse}/encryption`
pub(crate) async fn put_warehouse(req: CatalogRequest) -> Result<Response, Error> {
    let warehouse = warehouse(&req).await?;
    set_warehouse(&req, warehouse, validated_key(&req).await?).await
}

/// `DELETE /warehouses/{warehouse}/encryption`
pub(crate) async fn delete_warehouse(req: CatalogRequest) -> Result<Response, Error> {
    set_warehouse(&req, warehouse(&req).await?, String::new()).await
}

/// `GET …/tables/{table}/encryption`
pub(crate) async fn get_table(req: CatalogRequest) -> Result<Response, Error> {
    let (view, warehouse, levels) = req.namespace().await?;
    let name = Name::table(&levels, req.param("table"));
    let row = req.entry(&view, &warehouse, &name, req.action).await?;
    Ok(encryption_response(&row.kms_key, &warehouse.row.kms_key))
}

/// `PUT …/tables/{table}/encryption`
pub(crate) async fn put_table(req: CatalogRequest) -> Result<Response, Error> {
    // Authorise first, so that only a caller who may set a key learns which keys exist.
    let (view, warehouse, levels) = req.namespace().await?;
    let name = Name::table(&levels, req.param("table"));
    req.entry(&view, &warehouse, &name, req.action).await?;
    drop(view);
    set_table(&req, validated_key(&req).await?).await
}

/// `DELETE …/tables/{table}/encryption`
pub(crate) async fn delete_table(req: CatalogRequest) -> Result<Response, Error> {
    set_table(&req, String::new()).await
}

async fn warehouse(req: &CatalogRequest) -> Result<Warehouse, Error> {
    let name = req.param("warehouse");
    req.may(req.action, On::Warehouse(name)).await?;
    Warehouse::find(&req.api.view().await?, name)
}

async fn set_warehouse(
    req: &CatalogRequest,
    warehouse: Warehouse,
    key: String,
) -> Result<Response, Error> {
    let based_on = basis_revision(check_revision(req, &warehouse.row)?);
    if key != warehouse.row.kms_key {
        let command = Command::UpdateWarehouse(UpdateWarehouse {
            warehouse_id: warehouse.row.warehouse_id,
            based_on,
            kms_key: Some(key.clone()),
            ..UpdateWarehouse::default()
        });
        if let Err(error) = decide(&req.api, command).await {
            if based_on.is_some() && error.kind == Kind::CommitFailed {
                check_revision(req, &self::warehouse(req).await?.row)?;
            }
            return Err(error);
        }
    }
    propagate(&req.api).await;
    Ok(encryption_response(&key, ""))
}

async fn set_table(req: &CatalogRequest, key: String) -> Result<Response, Error> {
    let (_, warehouse, levels) = req.namespace().await?;
    let request = SetTableKey {
        req,
        warehouse: &warehouse,
        name: Name::table(&levels, req.param("table")),
        key: &key,
    };
    let principal = req.principal();
    let once = req.once.as_ref();
    let changed = req.api.change(&warehouse, &principal, once, &request);
    changed.await?;
    propagate(&req.api).await;
    Ok(encryption_response(&key, &warehouse.row.kms_key))
}

struct SetTableKey<'a> {
    req: &'a CatalogRequest,
    warehouse: &'a Warehouse,
    name: Name<'a>,
    key: &'a str,
}

#[async_trait]
impl Request for SetTableKey<'_> {
    type Validated = ();

    async fn validate(&self, view: &ControlView) -> Result<Plan<()>, Error> {
        let req = self.req;
        let name = &self.name;
        let row = req.entry(view, self.warehouse, name, req.action).await?;
        let is_change = row.kms_key != self.key;
        let set = Change::KmsKey(SetKmsKey { uuid: row.uuid, kms_key: self.key.to_owned() });
        Ok(Plan {
            files: Vec::new(),
            changes: is_change.then(|| change(name, set)).into_iter().collect(),
            validated: (),
        })
    }
}

/// Returns when every node applies the change.
async fn propagate(api: &CatalogApi) {
    let is_alone = api.view().await.is_ok_and(|view| {
        let map = view.map().ok().flatten();
        map.is_some_and(|map| map.nodes.len() == 1)
    });
    if !is_alone {
        tokio::time::sleep(PROPAGATION).await;
    }
}

/// Returns the name of the requested key, after checking that objects can be written with it.
async fn validated_key(req: &CatalogRequest) -> Result<String, Error> {
    let sse = parse(&req.body)?;
    let probed = req.api.engine.probe_encryption(&sse).await;
    probed.map_err(|error| match error.class() {
        ErrorClass::Unavailable | ErrorClass::Throttled => {
            Error::new(Kind::NotNow, error.to_string())
        }
        _ => Error::invalid(error.to_string()),
    })?;
    Ok(sse.kms_key_name().unwrap_or_default().to_owned())
}

/// `AES256` stands for the default master key.
fn parse(body: &[u8]) -> Result<Sse, Error> {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let wanted = &body["encryptionConfiguration"];
    match (wanted["sseAlgorithm"].as_str(), &wanted["kmsKeyArn"]) {
        (Some("AES256"), Value::Null) => Ok(Sse::Kms(String::new())),
        (Some("aws:kms"), Value::String(key)) if !key.is_empty() => Ok(Sse::Kms(key.clone())),
        _ => Err(Error::malformed(
            "encryptionConfiguration must have the sseAlgorithm aws:kms and a kmsKeyArn, or AES256 and no key",
        )),
    }
}

fn encryption_response(own: &str, of_warehouse: &str) -> Response {
    let key = [own, of_warehouse].into_iter().find(|key| !key.is_empty());
    let configuration = key.map(|key| object!({ "sseAlgorithm": "aws:kms", "kmsKeyArn": key }));
    json(&object!({
        "encryptionConfiguration": configuration,
        "inherited": own.is_empty() && key.is_some(),
    }))
}

impl From<ServerWriteError> for Error {
    fn from(error: ServerWriteError) -> Self {
        match error {
            ServerWriteError::Refused(why) => Self::new(Kind::Forbidden, why),
            ServerWriteError::Engine(error) => Self::of_file(&error, "the metadata file"),
        }
    }
}
