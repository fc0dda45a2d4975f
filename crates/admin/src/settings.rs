//! Settings that may change while the store runs.

use crate::cluster::{REDUCED_REDUNDANCY_SETTING, STANDARD_SETTING, parse_geometry};
use crate::error::AdminError;
use crate::json::{Body, print_time};
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::{Path, State};
use http::StatusCode;
use lakeport_admin_api as api;
use lakeport_catalog::{COMPACTION_SETTING, FILES_SETTING, SNAPSHOTS_SETTING, parse_maintenance};
use lakeport_gateway::{Caller, Gateway, Resource, SHARING_ENDPOINT_SETTING};
use lakeport_heal::Upkeep;
use lakeport_metadata::Freshness;
use lakeport_proto::control::{SetSetting, command};
use lakeport_types::ErrorClass;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::LIST_SETTINGS, list)
        .on(&api::PUT_SETTING, put)
}

/// Gives a value as it is stored, or says what is wrong with it.
type Check = fn(&str) -> Result<String, String>;

/// Every setting there is: name, what it means, and how a value is checked.
const SETTINGS: [(&str, &str, Check); 15] = [
    (
        SHARING_ENDPOINT_SETTING,
        "scheme://host[:port] that recipients use, in profiles and file URLs (default: the address of the request)",
        Gateway::parse_endpoint,
    ),
    (
        Gateway::URL_LIFE_SETTING,
        "Lifetime of file URLs, 1m to 7d (default: 1h)",
        |value| Gateway::parse_url_life(value).map(|_| value.to_owned()),
    ),
    (
        Gateway::URL_MODE_SETTING,
        "Host in file URLs: balanced (the endpoint) or direct (a node that holds the file) (default: balanced)",
        |value| Gateway::parse_url_mode(value).map(|_| value.to_owned()),
    ),
    (
        Gateway::OAUTH_SETTING,
        "Whether the Iceberg catalog issues OAuth2 bearer tokens for access keys: on or off (default: on)",
        |value| Gateway::parse_oauth(value).map(|_| value.to_owned()),
    ),
    (
        lakeport_catalog::SEPARATOR_SETTING,
        "Separator of namespace levels for Iceberg clients, such as %2E for proxies that reject %1F \
         (default: %1F)",
        |value| lakeport_catalog::parse_separator(value).map(|_| value.to_owned()),
    ),
    (
        COMPACTION_SETTING,
        "Compaction of Iceberg tables, such as: enabled targetFileSizeMB=512 interval=60 (default: disabled)",
        |value| parse_maintenance(COMPACTION_SETTING, value),
    ),
    (
        SNAPSHOTS_SETTING,
        "Snapshot expiry of Iceberg tables, such as: enabled maxSnapshotAgeHours=120 minSnapshotsToKeep=1 \
         (default: disabled)",
        |value| parse_maintenance(SNAPSHOTS_SETTING, value),
    ),
    (
        FILES_SETTING,
        "Orphan file removal for Iceberg tables, such as: enabled unreferencedDays=3 noncurrentDays=10 \
         (default: disabled)",
        |value| parse_maintenance(FILES_SETTING, value),
    ),
    (
        Upkeep::GRACE_SETTING,
        "Delay before the space of deleted objects is reclaimed, 1m to 7d; shorter on full drives (default: 1h)",
        |value| Upkeep::parse_grace(value).map(|_| value.to_owned()),
    ),
    (
        Upkeep::SPEED_SETTING,
        "Bytes per second that each node may write for heal and rebalance, and read for scrub, verify and manual \
         heal, such as 100MB; 0 is unlimited (default: 0)",
        |value| Upkeep::check_speed(value).map(|()| value.to_owned()),
    ),
    (
        Upkeep::REBALANCE_SETTING,
        "Whether shards, voters and leaders are rebalanced across drives and nodes: on or off (default: on)",
        |value| Upkeep::check_rebalance(value).map(|()| value.to_owned()),
    ),
    (
        Upkeep::SCRUB_SETTING,
        "Time within which the scrub reads every shard, 1d to 366d, or off (default: 30d)",
        |value| Upkeep::check_scrub(value).map(|()| value.to_owned()),
    ),
    (
        Upkeep::ORPHANS_SETTING,
        "Interval of the search for shards left by failed uploads, 1m to 30d (default: 6h)",
        |value| Upkeep::check_orphans(value).map(|()| value.to_owned()),
    ),
    (
        STANDARD_SETTING,
        "Data and parity shards of new objects, such as 12+4; `admin cluster expand` applies it \
         (default: chosen from the number of nodes and drives)",
        |value| parse_geometry(value).map(|geometry| geometry.to_string()),
    ),
    (
        REDUCED_REDUNDANCY_SETTING,
        "Data and parity shards of REDUCED_REDUNDANCY objects, such as 14+2 (default: as storage.standard)",
        |value| parse_geometry(value).map(|geometry| geometry.to_string()),
    ),
];

async fn list(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<api::SettingList>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let mut settings = Vec::new();
    for (key, meaning, _) in SETTINGS {
        let found = view.setting(key)?;
        let current = found.map(|setting| setting.current);
        settings.push(api::Setting {
            key: key.to_owned(),
            meaning: meaning.to_owned(),
            value: current.as_ref().and_then(|c| c.value.clone()),
            changed_by: current.as_ref().map(|c| c.changed_by.clone()),
            changed_at: current.as_ref().map(|c| print_time(c.changed)),
        });
    }
    Ok(Json(api::SettingList { settings }))
}

async fn put(
    State(admin): State<Admin>,
    caller: Caller,
    Path(key): Path<String>,
    body: Body<api::SettingValue>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let Some((_, _, check)) = SETTINGS.iter().find(|(name, _, _)| *name == key) else {
        return Err(AdminError::new(
            ErrorClass::NotFound,
            "NoSuchSetting",
            format!("there is no setting '{key}'"),
        )
        .with_remedy("`lakeport admin config list ALIAS` lists the settings"));
    };
    let new = body.parse()?;
    let value = new.value.as_deref().map(check).transpose();
    let value = value.map_err(|e| AdminError::invalid(format!("{key}: {e}")))?;
    let command = command::Kind::SetSetting(SetSetting {
        key: key.clone(),
        unset: value.is_none(),
        value: value.unwrap_or_default(),
        source: "admin".to_owned(),
        changed_by: caller.principal.name(),
        based_on: None,
    });
    admin.propose(command, &key).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lives_of_urls() {
        let (_, _, check) = SETTINGS[1];
        for good in ["1m", "1h", "12h", "1d12h", "7d"] {
            assert!(check(good).is_ok(), "{good}");
        }
        for bad in ["", "0", "59s", "8d", "forever", "-1h", "3600"] {
            assert!(check(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn ways_to_the_holder() {
        let (_, _, check) = SETTINGS[2];
        assert!(check("balanced").is_ok() && check("direct").is_ok());
        assert!(check("").is_err() && check("Direct").is_err());
    }

    #[test]
    fn endpoints_are_stored_as_clients_name_them() {
        let (_, _, check) = SETTINGS[0];
        let stored = check("https://Lake.example.net:443/");
        assert_eq!(stored.as_deref(), Ok("https://lake.example.net"));
        assert!(check("lake.example.net").is_err());
    }
}
