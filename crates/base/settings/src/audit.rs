//! Values of the `audit.*` settings.

use crate::parse;
use lakeport_types::BucketName;
use std::fmt;

/// Less holds too few segments to drop the oldest gradually; more makes a node's list of segments large.
const SIZES: std::ops::RangeInclusive<u64> = (64 << 10)..=(256 << 30);
/// As the catalog allows for names.
const NAME_BYTES_MAX: usize = 250;

/// The Iceberg table that receives audit records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditTable {
    pub warehouse: String,
    /// Its namespace, of one level.
    pub namespace: String,
    pub name: String,
}

impl fmt::Display for AuditTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.warehouse, self.namespace, self.name)
    }
}

pub(crate) fn max_size(text: &str) -> Result<u64, String> {
    let size = Some(parse::size(text)?).filter(|size| SIZES.contains(size));
    size.ok_or_else(|| "expected a size from 64KiB to 256GiB, such as 500MB".to_owned())
}

/// The extension is required, so that the setting can't make the server append to a file that something executes.
pub(crate) fn file(text: &str) -> Result<Option<String>, String> {
    let is_path =
        text.starts_with('/') && text.ends_with(".jsonl") && !text.contains(char::is_control);
    match text {
        "off" => Ok(None),
        _ if is_path || text == "stdout" => Ok(Some(text.to_owned())),
        _ => Err(
            "expected off, stdout, or an absolute path that ends in .jsonl, such as /var/log/lakeport/audit.jsonl"
                .to_owned(),
        ),
    }
}

pub(crate) fn table(text: &str) -> Result<Option<AuditTable>, String> {
    if text == "off" {
        return Ok(None);
    }
    let [warehouse, namespace, name] = text.split('/').collect::<Vec<_>>()[..] else {
        return Err(
            "expected off, or WAREHOUSE/NAMESPACE/TABLE such as system/access/audit".to_owned()
        );
    };
    BucketName::new(warehouse).map_err(|error| format!("warehouse '{warehouse}': {error}"))?;
    for part in [namespace, name] {
        let is_plain = part.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
        if !is_plain || !(1..=NAME_BYTES_MAX).contains(&part.len()) {
            return Err(format!("'{part}': use letters, digits and underscores"));
        }
    }
    Ok(Some(AuditTable {
        warehouse: warehouse.to_owned(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values() {
        assert_eq!(max_size("64KiB"), Ok(65_536));
        assert!(max_size("1KiB").is_err() && max_size("0").is_err());
        assert!(file("/var/log/a-{node}.jsonl").unwrap().is_some());
        for bad in ["", "a.jsonl", "/root/.bashrc", "/a\n.jsonl"] {
            assert!(file(bad).is_err(), "{bad}");
        }
        assert_eq!(table("sys/a/b").unwrap().unwrap().to_string(), "sys/a/b");
        for bad in ["", "sys/a", "sys/a/b/c", "S/a/b", "sys//b", "sys/a b/c"] {
            assert!(table(bad).is_err(), "{bad}");
        }
    }
}
