//! The keyed hashes by which a record of erased changes names filters and files.

use crate::source_file::SourceFile;
use lakeport_proto::control::ShareHistory;
use lakeport_sharing_policy::Policy;
use lakeport_sharing_policy::filter::Condition;
use lakeport_table_read::{Error, FileAction, TableRef};
use serde_json::{Value, json};

/// Hashes with the secret of the share history, which replicas have too and no rotation changes.
#[derive(Clone, Copy)]
pub struct ErasureKeys([u8; 32]);

impl ErasureKeys {
    pub fn new(history: Option<ShareHistory>) -> Self {
        let history = history.unwrap_or_default();
        let secret = [history.order_key_low, history.order_key_high].map(u64::to_le_bytes);
        Self(blake3::derive_key("lakeport erased changes", secret.as_flattened()))
    }

    /// Returns the first `N` bytes, up to 32, of a value's hash.
    pub fn hash<const N: usize>(&self, value: &Value) -> [u8; N] {
        let hash = blake3::keyed_hash(&self.0, value.to_string().as_bytes());
        std::array::from_fn(|at| hash.as_bytes()[at])
    }

    pub(super) fn of_conditions(&self, policy: &Policy, conditions: &[Condition]) -> Vec<u64> {
        let key_of = |condition| u64::from_le_bytes(self.hash(&policy.meaning_of(condition)));
        conditions.iter().map(key_of).collect()
    }

    /// Names a file of a commit. A file whose deletion vector the commit replaced has other rows in the change data feed than in a
    /// stream, and so has two keys.
    pub(super) fn of_file(
        &self,
        table: &TableRef,
        version: u64,
        action: FileAction,
        file: &SourceFile,
    ) -> Result<u64, Error> {
        let action = match action {
            FileAction::Add => "add",
            FileAction::Remove => "remove",
            FileAction::Cdc => "cdc",
        };
        let named = json!([version, action, file.locate(table)?, file.only.is_some()]);
        Ok(u64::from_le_bytes(self.hash(&named)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_another_key_in_each_commit_action_and_store() {
        let keys = ErasureKeys::new(None);
        let table = TableRef::new("lake", "orders");
        let file = SourceFile { path: "part-0.parquet".to_owned(), ..SourceFile::default() };
        let key = |keys: ErasureKeys, version, action| {
            keys.of_file(&table, version, action, &file).unwrap()
        };
        let other = ErasureKeys::new(Some(ShareHistory { order_key_low: 1, ..Default::default() }));
        let added = key(keys, 3, FileAction::Add);
        let text = br#"[3,"add",["lake","orders/part-0.parquet"],false]"#;
        let stored =
            blake3::keyed_hash(&blake3::derive_key("lakeport erased changes", &[0; 16]), text);
        assert_eq!(added.to_le_bytes(), stored.as_bytes()[..8]);
        assert_ne!(added, key(keys, 4, FileAction::Add));
        assert_ne!(added, key(keys, 3, FileAction::Remove));
        assert_ne!(added, key(other, 3, FileAction::Add));
    }
}
