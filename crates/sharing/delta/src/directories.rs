//! Directory access: temporary S3 credentials for the folder of a Delta table or for a volume.

use crate::api::recipient_of;
use crate::api::{FoundTable, SharingApi};
use crate::error::forbidden;
use crate::error::{Error, json};
use crate::wire::read_body;
use axum::body::Body;
use axum::response::Response;
use http::{HeaderValue, StatusCode, header};
use lakeport_gateway::{Caller, Directory, SharedAsset, VendError, audit};
use lakeport_metadata::control::ControlView;
use lakeport_table_read::At;
use lakeport_types::{ErrorClass, HasClass};
use serde::Deserialize;
use serde_json::Value;
use uuid::Uuid;

/// Largest body of a request for credentials: it holds one location.
const BODY_MAX: usize = 16 * 1024;
/// Clients want a region, and this store has none.
const REGION: &str = "us-east-1";

#[derive(Default, Deserialize)]
struct CredentialsRequest {
    location: Option<String>,
}

/// `POST …/temporary-table-credentials`
pub(crate) async fn table_credentials(
    api: &SharingApi,
    caller: &Caller,
    found: &FoundTable,
    body: Body,
) -> Result<Response, Error> {
    let request: CredentialsRequest = match &read_body(body, BODY_MAX).await?[..] {
        [] => CredentialsRequest::default(),
        body => serde_json::from_slice(body)
            .map_err(|error| Error::malformed(format!("the request body is not valid: {error}")))?,
    };
    let identities = &api.pipeline.history.versions.identities;
    identities.check_latest(&found.table).await.map_err(|error| found.explain(error))?;
    let directory = Directory::of_table(&found.table).ok_or_else(|| {
        forbidden(
            "this table is not shared with directory access: read it with a query, or ask its \
             provider, who can allow it for a Delta table that is shared whole and with its history",
        )
    })?;
    check_overlap(&found.view, found.share.id, &directory)?;
    let location = match request.location.filter(|location| !location.is_empty()) {
        None => directory.uri(),
        Some(wanted) => directory.location_of(&wanted).ok_or_else(|| {
            Error::parameter(
                "'location' must be the table's location or one of its auxiliary locations",
            )
        })?,
    };
    let asset = SharedAsset {
        share: found.share.id,
        id: found.table.id,
        generation: found.table.generation,
    };
    let mut credentials = api.credentials(caller, &found.view, asset).await?;
    // The credentials open every file, also those of a table that can't be opened here.
    if let Ok(source) = api.open(&found.table, At::Latest).await
        && let Ok(view) = source.view(None).await
    {
        view.audit_columns();
    }
    audit::all_columns_visible();
    credentials["location"] = location.into();
    Ok(secret(&serde_json::json!({ "credentials": credentials })))
}

/// `POST …/temporary-volume-credentials`
pub(crate) async fn volume_credentials(
    api: &SharingApi,
    caller: &Caller,
    share: &str,
    schema: &str,
    name: &str,
) -> Result<Response, Error> {
    let (found, volume) = api.volume(caller, share, schema, name).await?;
    let directory = Directory::of_volume(&volume);
    if found.view.is_ahead_of_data(volume.generation) {
        return Err(lakeport_gateway::AuthError::StaleStandby.into());
    }
    if found.view.has_lost_bucket(&volume)? {
        return Err(forbidden(
            "the bucket of this folder was deleted: ask its provider to remove it from the share and share it again",
        ));
    }
    check_overlap(&found.view, found.share.id, &directory)?;
    let asset = SharedAsset { share: found.share.id, id: volume.id, generation: volume.generation };
    let mut credentials = api.credentials(caller, &found.view, asset).await?;
    audit::all_columns_visible();
    credentials["location"] = directory.uri().into();
    Ok(secret(&credentials))
}

/// Commands refuse such a share, but a table can move later, and earlier releases checked less.
fn check_overlap(view: &ControlView, share: Uuid, directory: &Directory) -> Result<(), Error> {
    let mut opened = directory.auxiliary.clone();
    opened.push(directory.uri());
    match view.filtered_table_in(share, &opened)? {
        None => Ok(()),
        Some(_) => Err(forbidden(
            "this folder overlaps a table that is shared with a column list, a filter or rewritten files: ask its \
             provider, whose `lakeport share info` has the remedy",
        )),
    }
}

fn secret(body: &Value) -> Response {
    let mut response = json(StatusCode::OK, body);
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

impl SharingApi {
    /// The protocol has no field for a store other than AWS, so `endpoint` and the two after it are ours.
    async fn credentials(
        &self,
        caller: &Caller,
        view: &ControlView,
        asset: SharedAsset,
    ) -> Result<Value, Error> {
        let recipient = recipient_of(caller)?;
        let context = caller.context();
        let vended = self.gateway.vend_directory(recipient, &context, asset).await;
        let credentials = vended.map_err(|error: VendError| match error.class() {
            ErrorClass::Forbidden => forbidden(error.to_string()),
            _ => {
                tracing::warn!(%error, "failed to issue directory credentials");
                Error::internal(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "credentials can't be issued now, try again",
                )
            }
        })?;
        Ok(serde_json::json!({
            "awsTempCredentials": {
                "accessKeyId": credentials.access_key,
                "secretAccessKey": credentials.secret_key.expose(),
                "sessionToken": credentials.session_token.expose(),
            },
            "expirationTime": credentials.expires.0,
            "endpoint": caller.endpoint(view),
            "region": REGION,
            "pathStyleAccess": true,
        }))
    }
}
