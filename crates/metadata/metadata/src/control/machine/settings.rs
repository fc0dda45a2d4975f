use super::change::{Applied, Area, Change, Stop, check_basis, done};
use super::check;
use crate::control::keys as key;
use crate::control::limits::{SETTING_BYTES_MAX, SETTING_HISTORY, SETTINGS_MAX};
use crate::control::names::check_setting_key;
use lakeport_proto::control::{SetSetting, SettingRow, SettingValue};

/// Sets a setting, or sets it back to its default. What a key and its value mean is checked by the
/// proposer.
pub(super) fn set_setting(change: &mut Change<'_>, command: SetSetting) -> Applied {
    let row: Option<SettingRow> =
        change.lookup("setting", &key::name(key::SETTING, &command.key))?;
    let current = row.and_then(|r| r.current);
    check_basis(command.based_on.as_ref(), current.as_ref().map(|c| c.revision), "the setting")?;
    let is_set = !command.unset;
    if !is_set && !command.value.is_empty() {
        return Err(check::invalid("a setting can be set or reset to its default, not both"));
    }
    if let Some(current) = current
        && current.is_set == is_set
        && current.value == command.value
    {
        return Ok(done(current.revision));
    }
    let value = SettingValue {
        is_set,
        value: command.value,
        source: command.source,
        changed_by: command.changed_by,
        ..SettingValue::default()
    };
    let revision = put_value(change, &command.key, value)?;
    Ok(done(revision))
}

/// Makes `value` the current one and keeps the former ones.
pub(super) fn put_value(
    change: &mut Change<'_>,
    name: &str,
    mut value: SettingValue,
) -> Result<u64, Stop> {
    check::named("setting", name, check_setting_key(name))?;
    check::at_most("the value", value.value.len(), SETTING_BYTES_MAX)?;
    check::present("the source", &value.source)?;
    check::label("the principal", &value.changed_by)?;
    let row_key = key::name(key::SETTING, name);
    let row: Option<SettingRow> = change.lookup("setting", &row_key)?;
    if row.is_none() {
        change.grow(|c| &mut c.n_settings, SETTINGS_MAX, "settings")?;
    }
    let mut row = row.unwrap_or_default();
    name.clone_into(&mut row.key);
    value.changed_ms = change.now_ms();
    value.revision = change.revise(Area::Settings);
    let revision = value.revision;
    if let Some(former) = row.current.replace(value) {
        row.history.insert(0, former);
        row.history.truncate(SETTING_HISTORY);
    }
    change.put(&row_key, &row);
    Ok(revision)
}
