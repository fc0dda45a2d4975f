//! Lists and changes the settings that `lakeport_settings` declares.

use crate::error::AdminError;
use crate::json::{Body, print_time};
use crate::request::confirm;
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::{Path, State};
use http::StatusCode;
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, Resource};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_proto::control::{SetSetting, command};
use lakeport_settings::ENCRYPTION_DEFAULT;
use lakeport_settings::changes::{deletion, effective_value};
use lakeport_types::ErrorClass;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(&api::LIST_SETTINGS, list).on(&api::PUT_SETTING, put)
}

async fn list(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<api::SettingList>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let mut settings = Vec::new();
    for declared in lakeport_settings::ALL {
        let found = view.setting(declared.name())?;
        let current = found.map(|setting| setting.current);
        settings.push(api::Setting {
            key: declared.name().to_owned(),
            meaning: declared.description(),
            value: current.as_ref().and_then(|c| c.value.clone()),
            changed_by: current.as_ref().map(|c| c.changed_by.clone()),
            changed_at: current.as_ref().map(|c| print_time(c.changed)),
            revision: current.as_ref().map_or(0, |c| c.revision),
            overridden_by: admin.overrides.get(declared.name()).cloned(),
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
    let Some(declared) = lakeport_settings::find(&key) else {
        return Err(AdminError::new(
            ErrorClass::NotFound,
            "NoSuchSetting",
            format!("there is no setting '{key}'"),
        )
        .with_remedy("`lakeport admin config list ALIAS` lists the settings"));
    };
    let new = body.parse()?;
    let value = new.value.map(|text| declared.validate(&text)).transpose();
    let value = value.map_err(|e| AdminError::invalid(format!("{key}: {e}")))?;
    if let Some(value) = value.as_ref().filter(|_| key == ENCRYPTION_DEFAULT.name()) {
        crate::kms::check_default(&admin, value).await?;
    }
    confirm_deletion(&admin, &caller, &key, value.as_deref()).await?;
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

/// Requires a confirmation if the new value keeps less data than the present one.
async fn confirm_deletion(
    admin: &Admin,
    caller: &Caller,
    key: &str,
    value: Option<&str>,
) -> Result<(), AdminError> {
    let stored = admin.control(Freshness::Linearizable).await?.setting_value(key)?;
    let old = effective_value(key, stored.as_deref());
    let Some(loss) = deletion(key, &old, &effective_value(key, value)) else {
        return Ok(());
    };
    // The description has the present value.
    if caller.allows_also(Action::ConfigGet, &Resource::Server).await? {
        confirm(format!("{loss}."))
    } else {
        confirm(format!("this change of {key} deletes data."))
    }
}
