//! Runs the checks of `lakeport share doctor` from the server.
//!
//! The address that it calls is the configured endpoint, or else this node's own. Nothing in the request can choose it.

mod mirrors;
mod partitions;

use crate::error::AdminError;
use crate::json::Body;
use crate::recipients::bytes_of;
use crate::router::Admin;
use crate::routes::Routes;
use crate::share_access::{authorize_on_share, may_read_share};
use axum::Json;
use axum::extract::{Path, State};
use bytes::Bytes;
use lakeport_admin_api::{self as api, CheckResult, DoctorReport, DoctorRequest, Finding};
use lakeport_catalog::SHARES_BASE;
use lakeport_diagnostics::{Code, shell_word};
use lakeport_doctor::{Options, Profile, TOKEN_DESCRIPTION, TOKEN_TTL, examine};
use lakeport_gateway::{Caller, issue_token};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{Recipient, Share, SharedTable};
use lakeport_proto::control::{CreateToken, IssueToken, RemoveToken, TokenSettings, command};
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
    let tables = partitions::tables(&view, &share, &request.tables)?;
    let mut for_owner = Box::pin(partitions::check(&admin.sharing.reader, &tables)).await;
    let snapshot = admin.mirrors.try_read().await;
    for_owner.extend(mirrors::check(snapshot.as_deref(), &view, &share, &request.tables)?);
    if request.only_partitions {
        return Ok(Json(DoctorReport { findings: for_owner }));
    }
    let mut recipient = match &request.recipient {
        Some(name) => Some(granted(&admin, &caller, &share, name).await?),
        None => None,
    };
    let remote = recipient.take_if(|r| r.endpoint.is_some() || !r.allowed_addresses.is_empty());
    let mut findings = Vec::from_iter(remote.map(|recipient| not_from_here(&share, recipient)));
    let (endpoint, ca_file) = admin.gateway.own_endpoint(&view);
    let authorities = lakeport_http::read_authorities(ca_file);
    let authorities = authorities.map_err(|error| AdminError::internal(error.to_string()))?;
    let options = Options {
        authorities,
        insecure: false,
        share: Some(share.name.clone()),
        tables: request.tables,
        time_limit: TIME_LIMIT,
    };
    let issued = issue_token(admin.gateway.random().as_ref());
    let profile = Profile::from_json(json!({
        "endpoint": format!("{endpoint}/_delta-sharing/v1"),
        "icebergEndpoint": format!("{endpoint}{SHARES_BASE}"),
        "bearerToken": issued.token.expose(),
    }));
    let profile =
        profile.map_err(AdminError::internal)?.temporary().of_recipient(recipient.is_some());
    let token_id = bytes_of(admin.new_token_id(TOKEN_DESCRIPTION, Some(TOKEN_TTL)));
    let token = CreateToken {
        token_id: token_id.clone(),
        recipient_id: bytes_of(admin.new_uuid()),
        share_id: bytes_of(share.id),
        secret_hash: Bytes::copy_from_slice(&issued.hash),
        description: TOKEN_DESCRIPTION.to_owned(),
        created_by: caller.principal.name(),
        expires_ms: admin.gateway.clock().wall().plus(TOKEN_TTL).0,
    };
    let create = match recipient {
        None => command::Kind::CreateToken(token),
        Some(recipient) => command::Kind::IssueToken(IssueToken {
            token: Some(CreateToken {
                recipient_id: bytes_of(recipient.id),
                share_id: Bytes::new(),
                ..token
            }),
            settings: Some(TokenSettings::default()),
            recipient_revision: recipient.revision,
            ..IssueToken::default()
        }),
    };
    // A task of its own removes the token also when the client disconnects.
    let checks = tokio::spawn(async move {
        let created = admin.propose(create, &name).await;
        if created.is_ok() {
            examine(&profile, &options, &mut |finding| findings.push(finding)).await;
        }
        findings.extend(for_owner);
        let remove = command::Kind::RemoveToken(RemoveToken { token_id });
        let removed = admin.propose(remove, &name).await;
        created.and(removed).map(|_| Json(DoctorReport { findings }))
    });
    checks.await.map_err(|_| AdminError::internal("the checks ended unexpectedly"))?
}

/// Whether a table is among `wanted`, which are given as `SCHEMA/TABLE`. An empty list selects all.
fn is_wanted(table: &SharedTable, wanted: &[String]) -> bool {
    let path = format!("{}/{}", table.schema, table.name).to_lowercase();
    wanted.is_empty() || wanted.iter().any(|name| name.to_lowercase() == path)
}

/// A recipient of the share for which the caller may create tokens.
async fn granted(
    admin: &Admin,
    caller: &Caller,
    share: &Share,
    name: &str,
) -> Result<Recipient, AdminError> {
    let (view, recipient) = admin.recipient_to_issue_for(caller, name).await?;
    if view.is_granted(recipient.id, share.id)? {
        return Ok(recipient);
    }
    let share = share.name.as_str();
    let grant =
        format!("lakeport recipient grant ALIAS/{} {}", shell_word(name), shell_word(share));
    Err(AdminError::invalid(format!("recipient '{name}' can't read share '{share}'"))
        .with_remedy(format!("`{grant}` allows it"))
        .with_code(Code::ShareNotGranted { recipient: name, share }))
}

/// The server is outside a recipient's address ranges, and must not call an endpoint that was chosen for it.
fn not_from_here(share: &Share, recipient: Recipient) -> Finding {
    let name = recipient.name.unwrap_or_default();
    Finding {
        check: "token".to_owned(),
        result: CheckResult::Skipped,
        message: "it has its own endpoint or address ranges, so the server checks with a token of the share".to_owned(),
        remedy: Some(format!(
            "run `lakeport share doctor ALIAS/{} --recipient {}` from an address that it may use",
            shell_word(&share.name),
            shell_word(&name)
        )),
        subject: name,
        diagnostics: Vec::new(),
    }
}
