//! Removes deleted values from a store's tables and write-ahead logs.

use super::Store;
use crate::columns::column;
use lakeport_kv::{Headroom, WriteBatch};
use rocksdb::{BottommostLevelCompaction, CompactOptions, FlushOptions};
use std::error::Error;
use std::fs::OpenOptions;
use std::io::ErrorKind;

/// No row has this key. Deleting it makes the next flush begin a new log.
const UNUSED_KEY: &[u8] = b"\xff\xff\xff\xffpurge";

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

fn wait_for(wait: &dyn Fn() -> bool, is_met: impl Fn() -> Outcome<bool>) -> Outcome {
    while !is_met()? {
        if !wait() {
            return Err(
                "a long read, such as a backup, or a failed compaction still keeps old rows".into(),
            );
        }
    }
    Ok(())
}

impl Store {
    fn number(&self, property: &str) -> Outcome<u64> {
        Ok(self
            .db
            .property_int_value(property)?
            .ok_or_else(|| format!("RocksDB has no property {property}"))?)
    }

    pub(crate) fn purge(&self, wait: &dyn Fn() -> bool) -> Outcome {
        self.check_headroom(Headroom::Enough)?;
        let sequence = self.db.latest_sequence_number();
        wait_for(wait, || {
            Ok(!(1..sequence).contains(&self.number("rocksdb.oldest-snapshot-sequence")?))
        })?;
        // Logs are recycled, so the current one has old records behind its end. The second switch is to an emptied one.
        for _ in 0..2 {
            self.switch_log()?;
            self.empty_obsolete_logs()?;
        }
        let old = self.db.live_files()?;
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        for family in &self.families {
            self.db.compact_range_cf_opt(
                &column(&self.db, *family)?,
                None::<&[u8]>,
                None::<&[u8]>,
                &options,
            );
        }
        self.condition.space.refresh();
        // A compaction reports no errors, and a scan keeps the tables that it reads.
        wait_for(wait, || {
            Ok(old
                .iter()
                .all(|file| !self.database.join(file.name.trim_start_matches('/')).exists()))
        })
    }

    fn switch_log(&self) -> Outcome {
        let mut batch = WriteBatch::new();
        let mut columns = Vec::new();
        for family in &self.families {
            batch.delete(*family, UNUSED_KEY);
            columns.push(column(&self.db, *family)?);
        }
        self.write(&batch, true)?;
        Ok(self.db.flush_cfs_opt(&Vec::from_iter(&columns), &FlushOptions::default())?)
    }

    /// RocksDB may take one of them into use at any time, so nothing is written meanwhile.
    fn empty_obsolete_logs(&self) -> Outcome {
        let _no_writes = self.writing.write();
        self.check_writable()?;
        let first_needed = self.number("rocksdb.min-log-number-to-keep")?;
        for entry in std::fs::read_dir(&self.database)? {
            let entry = entry?;
            let number = entry
                .file_name()
                .to_str()
                .and_then(|name| name.strip_suffix(".log")?.parse::<u64>().ok());
            if number.is_some_and(|number| number < first_needed) {
                match OpenOptions::new().write(true).truncate(true).open(entry.path()) {
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    file => file?.sync_all()?,
                }
            }
        }
        Ok(())
    }
}
