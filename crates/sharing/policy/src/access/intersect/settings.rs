//! The settings that decide who is admitted, or for how long. The others are sent at once.

use super::Result;
use super::{Merge, Side, common, key_of, name_in};
use lakeport_metadata::control::replicated::tag;
use lakeport_proto::control::SettingRow;
use lakeport_settings::{self as settings, Setting};
use std::time::Duration;

impl Merge<'_> {
    fn text<T>(&self, side: Side, setting: &Setting<T>) -> Result<String> {
        let row = self.get::<SettingRow>(side, &key_of(tag::SETTING, setting.name))?;
        let set = row.and_then(|row| row.current).filter(|value| value.is_set);
        Ok(set.map_or_else(|| setting.default.to_owned(), |set| set.value))
    }

    pub(super) fn value<T>(&self, side: Side, setting: &Setting<T>) -> Result<T> {
        Ok(setting.parse(&self.text(side, setting)?).unwrap_or_else(|_| setting.default_value()))
    }

    pub(super) fn setting(&mut self, key: &[u8]) -> Result<()> {
        self.keep_lower(key, &settings::BLOCK_PUBLIC_ACCESS, |is_on| !is_on)?;
        self.keep_lower(key, &settings::ICEBERG_OAUTH, |is_on| is_on)?;
        self.keep_lower(key, &settings::SHARING_URL_EXPIRY, |time| time)?;
        self.keep_lower(key, &settings::SHARING_OAUTH_TOKEN_EXPIRY, |time| time)?;
        self.keep_lower(key, &settings::SHARING_MAX_TOKEN_LIFETIME, |time| {
            time.unwrap_or(Duration::MAX)
        })?;
        self.keep_common(key, &settings::SHARING_SELF_ROTATION)?;
        self.keep_common(key, &settings::CORS_ORIGINS)
    }

    fn keep_lower<T, W: Ord>(
        &mut self,
        key: &[u8],
        setting: &Setting<T>,
        width: impl Fn(T) -> W,
    ) -> Result<()> {
        if name_in(key) == setting.name
            && width(self.value(Side::Old, setting)?) < width(self.value(Side::New, setting)?)
        {
            self.put_setting(key, self.text(Side::Old, setting)?)?;
        }
        Ok(())
    }

    fn keep_common(&mut self, key: &[u8], setting: &Setting<Vec<String>>) -> Result<()> {
        if name_in(key) != setting.name {
            return Ok(());
        }
        let old = self.value(Side::Old, setting)?;
        let new = self.value(Side::New, setting)?;
        match common(&old, &new, |wide, narrow| wide == "*" || wide == narrow) {
            both if both == new => Ok(()),
            both if both.is_empty() => self.put_setting(key, "off".to_owned()),
            both => self.put_setting(key, both.join(",")),
        }
    }

    fn put_setting(&mut self, key: &[u8], value: String) -> Result<()> {
        let (old, new) = self.both::<SettingRow>(key)?;
        let mut row = new.or(old).unwrap_or_default();
        let current = row.current.get_or_insert_default();
        (current.is_set, current.value) = (true, value);
        self.put_named(key, &row, false)
    }
}
