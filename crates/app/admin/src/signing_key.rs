//! The key that signs URLs of shared files, and its exchange for a new one.

use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::State;
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, Resource, signing_key_has_ended, signing_key_purpose};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::SigningKey;
use lakeport_proto::control::{
    AddSigningKey, RemoveSigningKey, SetSigningKeyState, SigningKeyState, command,
};
use std::time::Duration;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(&api::ROTATE_SIGNING_KEY, rotate)
}

/// Until every node that answers knows what was committed before: none goes by control state that was
/// confirmed more than 800 ms ago.
const KNOWN_AFTER: Duration = Duration::from_secs(1);

/// Makes a new key, lets it sign once all nodes know it, and removes those that no URL needs any more. Cut off
/// half way, the next call goes on with the key that was made, unless somebody may have that too.
async fn rotate(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<api::SigningKeyRotation>,
) -> Result<Json<api::SigningKeyRotated>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let spec = body.parse_or_default()?;
    // First, since there is room for so many: those that no URL needs any more.
    remove_former(&admin, spec.end_urls).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let keys = view.signing_keys()?;
    let added = keys.iter().find(|key| key.state == SigningKeyState::SigningKeyAdded);
    let number = match added {
        Some(key) if !spec.end_urls => key.number,
        _ => {
            // Who may have the old key may have one that was made before, too.
            if let Some(key) = added {
                remove(&admin, key).await?;
            }
            add(&admin, view.next_signing_key()).await?
        }
    };
    tokio::time::sleep(KNOWN_AFTER).await;
    let sign = command::Kind::SetSigningKeyState(SetSigningKeyState {
        number,
        state: SigningKeyState::SigningKeySigning.into(),
        based_on: None,
    });
    admin.propose(sign, &number.to_string()).await?;
    // Then every node signs with it. URLs made a moment ago must not be void before they are used, either.
    tokio::time::sleep(KNOWN_AFTER).await;
    let former_keys = remove_former(&admin, spec.end_urls).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let key = view.signing_key(number)?;
    let signing_key = key.map(|key| key.access_key_id).unwrap_or_default();
    tracing::info!(
        signing_key,
        ended = spec.end_urls,
        "rotated the key that signs the URLs of shared files"
    );
    Ok(Json(api::SigningKeyRotated { signing_key, former_keys }))
}

async fn add(admin: &Admin, number: u64) -> Result<u64, AdminError> {
    let mut secret = [0; 32];
    admin.gateway.random().fill(&mut secret);
    let sealer = admin.gateway.sealer();
    let sealed = sealer.sealed(&signing_key_purpose(number), &secret);
    let command = command::Kind::AddSigningKey(AddSigningKey { number, secret: Some(sealed) });
    admin.propose(command, &number.to_string()).await?;
    Ok(number)
}

/// Removes former keys whose URLs have all ended, or all of them. Gives those that are left.
async fn remove_former(admin: &Admin, all: bool) -> Result<Vec<String>, AdminError> {
    let view = admin.control(Freshness::Linearizable).await?;
    let now = view.cluster_time();
    let mut left = Vec::new();
    for key in view.signing_keys()? {
        if key.state != SigningKeyState::SigningKeyRetired {
            continue;
        }
        if !all && !now.is_ok_and(|now| signing_key_has_ended(&key, now)) {
            left.push(key.access_key_id);
            continue;
        }
        remove(admin, &key).await?;
    }
    Ok(left)
}

async fn remove(admin: &Admin, key: &SigningKey) -> Result<(), AdminError> {
    let remove =
        command::Kind::RemoveSigningKey(RemoveSigningKey { number: key.number, based_on: None });
    admin.propose(remove, &key.access_key_id).await.map(drop)
}
