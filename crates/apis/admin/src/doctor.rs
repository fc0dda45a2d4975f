//! Runs the checks of `lakeport share doctor` from the server.
//!
//! The address that it calls is the configured endpoint, or else this node's own. Nothing in the request can choose it.

use crate::error::AdminError;
use crate::json::Body;
use crate::recipients::bytes_of;
use crate::router::Admin;
use crate::routes::Routes;
use crate::share_access::{authorize_on_share, may_read_share};
use axum::Json;
use axum::extract::{Path, State};
use bytes::Bytes;
use lakeport_admin_api::{self as api, DoctorReport, DoctorRequest};
use lakeport_catalog::SHARES_BASE;
use lakeport_doctor::{Options, Profile, TOKEN_DESCRIPTION, TOKEN_TTL, examine};
use lakeport_gateway::{Caller, issue_token};
use lakeport_metadata::Freshness;
use lakeport_proto::control::{CreateToken, RemoveToken, command};
use serde_json::json;
use std::time::Duration;

/// The response has no bytes until the end, and load balancers and the CLI wait five minutes for them.
const TIME_LIMIT: Duration = Duration::from_mins(4);

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(&api::RUN_DOCTOR, run)
}

async fn run(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<DoctorRequest>,
) -> Result<Json<DoctorReport>, AdminError> {
    authorize_on_share(&caller, &name).await?;
    let request = body.parse_or_default()?;
    let share = admin.share(&name).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    may_read_share(&caller, &view, &share).await?;
    let (endpoint, ca_file) = admin.gateway.own_endpoint(&view);
    let authorities = lakeport_http::read_authorities(ca_file);
    let authorities = authorities.map_err(|error| AdminError::internal(error.to_string()))?;
    let options = Options {
        authorities,
        insecure: false,
        share: None,
        tables: request.tables,
        time_limit: TIME_LIMIT,
    };
    let issued = issue_token(admin.gateway.random().as_ref());
    let profile = Profile::from_json(json!({
        "endpoint": format!("{endpoint}/_delta-sharing/v1"),
        "icebergEndpoint": format!("{endpoint}{SHARES_BASE}"),
        "bearerToken": issued.token.expose(),
    }));
    let profile = profile.map_err(AdminError::internal)?;
    let token_id = bytes_of(admin.new_uuid());
    let create = command::Kind::CreateToken(CreateToken {
        token_id: token_id.clone(),
        recipient_id: bytes_of(admin.new_uuid()),
        share_id: bytes_of(share.id),
        secret_hash: Bytes::copy_from_slice(&issued.hash),
        description: TOKEN_DESCRIPTION.to_owned(),
        created_by: caller.principal.name(),
        expires_ms: admin.gateway.clock().wall().plus(TOKEN_TTL).0,
    });
    // A task of its own removes the token also when the client disconnects.
    let checks = tokio::spawn(async move {
        let created = admin.propose(create, &name).await;
        let mut findings = Vec::new();
        if created.is_ok() {
            examine(&profile, &options, &mut |finding| findings.push(finding)).await;
        }
        let remove = command::Kind::RemoveToken(RemoveToken { token_id });
        let removed = admin.propose(remove, &name).await;
        created.and(removed).map(|_| Json(DoctorReport { findings }))
    });
    checks.await.map_err(|_| AdminError::internal("the checks ended unexpectedly"))?
}
