//! Names replicated rows for operators, from their keys.

use super::ControlView;
use super::keys as key;
use super::read_error::ReadError;

/// The names in a key, which NULs and other small numbers separate.
fn path(rest: &[u8]) -> String {
    let names = rest.split(|byte| *byte < b' ').filter(|name| !name.is_empty());
    names.map(String::from_utf8_lossy).collect::<Vec<_>>().join("/")
}

impl ControlView {
    /// Such as `user alice`. The row need not exist in this store. `None` for an index or bookkeeping row.
    pub fn name_of_row(&self, row_key: &[u8]) -> Result<Option<String>, ReadError> {
        let Some((tag, name)) = row_key.split_first() else {
            return Ok(None);
        };
        let name = path(name);
        let (id, rest) = key::split_uuid(row_key);
        let or_id = |name: Option<String>| name.unwrap_or_else(|| id.to_string());
        let share = || self.share_by_id(id).map(|row| or_id(row.map(|row| row.name)));
        let recipient = || self.recipient(id).map(|row| or_id(row.and_then(|row| row.name)));
        let warehouse = || self.warehouse_by_id(id).map(|row| or_id(row.map(|row| row.name)));
        Ok(Some(match *tag {
            key::SETTING => format!("setting {name}"),
            key::SEALED_SECRET => format!("secret {name}"),
            key::USER => format!("user {name}"),
            key::GROUP => format!("group {name}"),
            key::ACCESS_KEY => format!("access key {name}"),
            key::POLICY => format!("policy {name}"),
            key::IDENTITY_PROVIDER => format!("identity provider {name}"),
            key::BUCKET_ACCESS => format!("policy of bucket {name}"),
            key::SHARE => format!("share {}", share()?),
            key::SHARE_NAME => format!("share {name}"),
            key::SCHEMA => format!("schema {}/{}", share()?, path(rest)),
            key::TABLE => format!("shared table {}/{}", share()?, path(rest)),
            key::WITHHELD_TABLE => format!("withheld table of share {}", share()?),
            key::FORMER_TABLE => format!("former table {}/{}", share()?, path(rest)),
            key::VOLUME => format!("volume {}/{}", share()?, path(rest)),
            key::PUBLICATION => format!("publication of shared table {id}"),
            key::RECIPIENT => format!("recipient {}", recipient()?),
            key::RECIPIENT_NAME => format!("recipient {name}"),
            key::GRANT => format!("grant to recipient {}", recipient()?),
            key::TOKEN => format!("token {id}"),
            key::WAREHOUSE => format!("warehouse {}", warehouse()?),
            key::WAREHOUSE_NAME => format!("warehouse {name}"),
            key::NAMESPACE => format!("namespace {}/{}", warehouse()?, path(rest)),
            key::ENTRY => format!("table {}/{}", warehouse()?, path(rest)),
            key::RETAINED_TABLE => format!("dropped table in warehouse {}", warehouse()?),
            _ => return Ok(None),
        }))
    }
}
