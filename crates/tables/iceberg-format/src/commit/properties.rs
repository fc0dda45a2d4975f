//! Updates of the table's UUID, location, format version and properties.

use super::draft::{Draft, refused};
use crate::error::Error;
use crate::table::{check_format_version, remove_reserved, without_trailing_slash};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The master key of an encrypted table. With another key, its files can't be read.
const KEY_ID: &str = "encryption.key-id";

impl Draft<'_> {
    pub(super) fn assign_uuid(&mut self, uuid: Uuid) -> Result<(), Error> {
        if *self.table.uuid.get_or_insert(uuid) != uuid {
            return refused("assign-uuid", "the UUID of a table can't be changed");
        }
        Ok(())
    }

    pub(super) fn upgrade_format_version(&mut self, version: i32) -> Result<(), Error> {
        let version = check_format_version(version)?;
        let current = self.table.format_version;
        if version < current {
            let reason = format!("format version {current} can't be downgraded to {version}");
            return refused("upgrade-format-version", reason);
        }
        self.table.format_version = version;
        Ok(())
    }

    pub(super) fn set_location(&mut self, location: &str) -> Result<(), Error> {
        let location = without_trailing_slash(location);
        if location.is_empty() {
            return refused("set-location", "the location is empty");
        }
        location.clone_into(&mut self.table.location);
        Ok(())
    }

    pub(super) fn set_properties(&mut self, updates: &[(String, String)]) -> Result<(), Error> {
        let mut updates: BTreeMap<_, _> = updates.iter().cloned().collect();
        remove_reserved(&mut updates);
        if let Some(key) = updates.get(KEY_ID) {
            self.check_key_stays("set-properties", Some(key))?;
        }
        self.table.properties.extend(updates);
        Ok(())
    }

    pub(super) fn remove_properties(&mut self, names: &[String]) -> Result<(), Error> {
        if names.iter().any(|name| name == KEY_ID) {
            self.check_key_stays("remove-properties", None)?;
        }
        for name in names {
            self.table.properties.remove(name);
        }
        Ok(())
    }

    fn check_key_stays(&self, action: &'static str, key: Option<&String>) -> Result<(), Error> {
        match self.base {
            Some(base) if base.properties.get(KEY_ID) != key => {
                refused(action, format!("{KEY_ID} can only be set when the table is created"))
            }
            _ => Ok(()),
        }
    }
}

/// Checks that a table with an encryption key supports encryption.
pub(crate) fn check_encryption(
    properties: &BTreeMap<String, String>,
    format_version: u8,
) -> Result<(), Error> {
    if properties.contains_key(KEY_ID) && format_version < 3 {
        let reason = "encryption needs format version 3";
        return Err(Error::invalid(format!("properties.{KEY_ID}"), reason));
    }
    Ok(())
}
