//! Updates of statistics files, partition statistics files and encryption keys.

use super::draft::{Draft, refused};
use crate::error::Error;
use crate::growth::TableLimit;
use crate::snapshot::{EncryptionKey, StatisticsFile};

impl Draft<'_> {
    pub(super) fn set_statistics(&mut self, file: &StatisticsFile) -> Result<(), Error> {
        self.check_described("set-statistics", file)?;
        replace(&mut self.table.statistics, file);
        Ok(())
    }

    pub(super) fn remove_statistics(&mut self, snapshot_id: i64) -> Result<(), Error> {
        self.table.statistics.retain(|f| f.snapshot_id != snapshot_id);
        Ok(())
    }

    pub(super) fn set_partition_statistics(&mut self, file: &StatisticsFile) -> Result<(), Error> {
        self.check_described("set-partition-statistics", file)?;
        replace(&mut self.table.partition_statistics, file);
        Ok(())
    }

    pub(super) fn remove_partition_statistics(&mut self, snapshot_id: i64) -> Result<(), Error> {
        let files = &mut self.table.partition_statistics;
        files.retain(|f| f.snapshot_id != snapshot_id);
        Ok(())
    }

    /// Statistics are removed with their snapshot, so those of an unknown snapshot would stay for ever.
    fn check_described(&self, action: &'static str, file: &StatisticsFile) -> Result<(), Error> {
        if self.snapshot_positions.contains_key(&file.snapshot_id) {
            return Ok(());
        }
        refused(action, format!("snapshot {} does not exist", file.snapshot_id))
    }

    pub(super) fn add_encryption_key(&mut self, key: &EncryptionKey) -> Result<(), Error> {
        const ACTION: &str = "add-encryption-key";
        if self.table.format_version < 3 {
            return refused(ACTION, "encryption needs format version 3");
        }
        let keys = &mut self.table.encryption_keys;
        match keys.iter().find(|k| k.id == key.id) {
            Some(same) if same == key => {}
            Some(_) => return refused(ACTION, format!("key {:?} already exists", key.id)),
            None => {
                TableLimit::KEYS.check_room(ACTION, keys.len())?;
                self.removed_keys.remove(&key.id);
                keys.push(key.clone());
            }
        }
        Ok(())
    }

    pub(super) fn remove_encryption_key(&mut self, id: &str) -> Result<(), Error> {
        let keys = &mut self.table.encryption_keys;
        let removed = keys.extract_if(.., |k| *k.id == *id);
        self.removed_keys.extend(removed.map(|k| k.id));
        Ok(())
    }
}

fn replace(files: &mut Vec<StatisticsFile>, file: &StatisticsFile) {
    let is_there = files.iter().filter(|f| f.snapshot_id == file.snapshot_id).eq([file]);
    if !is_there {
        files.retain(|f| f.snapshot_id != file.snapshot_id);
        files.push(file.clone());
    }
}
