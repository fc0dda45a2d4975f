use super::TableMetadata;
use crate::commit::check_encryption;
use crate::error::Error;
use crate::json::Json;
use crate::limits::CLOCK_SKEW_MS;
use crate::schema::check_new;

impl TableMetadata {
    /// Reads the metadata file of a table that is being registered. It must satisfy what commits enforce: otherwise
    /// clients can't load it, or assign field ids that old files use. Only schema evolution is not checked: other
    /// catalogs leave that to clients and sometimes record a wrong `schema-id` for a snapshot, and such a table can be
    /// repaired here.
    pub fn parse_foreign(text: &[u8]) -> Result<Self, Error> {
        let json = Json::parse_object(text)?;
        let last_column_id = json.find("last-column-id")?;
        let last_partition_id = json.find("last-partition-id")?;
        let table = Self::read(json)?;
        let columns = table.schemas.iter().map(|s| s.column_id_max());
        check_last("last-column-id", last_column_id, columns.max())?;
        let fields = table.specs.iter().flat_map(|s| s.fields());
        let fields = fields.map(|field| field.id);
        check_last("last-partition-id", last_partition_id, fields.max())?;
        for (at, schema) in table.schemas.iter().enumerate() {
            let checked = check_new(schema, table.format_version);
            checked.map_err(|e| e.within(format_args!("schemas[{at}]")))?;
        }
        table.check_versions()?;
        check_encryption(&table.properties, table.format_version)?;
        table.check_row_ids()?;
        table.check_logs()?;
        Ok(table)
    }

    /// Checks that `next-row-id` is above all assigned row ids.
    fn check_row_ids(&self) -> Result<(), Error> {
        let taken = self.snapshots.iter();
        let taken = taken.filter_map(|s| s.first_row_id?.checked_add(s.added_rows?));
        match taken.max() {
            Some(next) if self.format_version >= 3 && next > self.next_row_id => {
                let reason = format!(
                    "{} is less than {next}, up to which row ids are already assigned",
                    self.next_row_id
                );
                Err(Error::invalid("next-row-id", reason))
            }
            _ => Ok(()),
        }
    }

    /// Checks that the logs are in chronological order. Java does not load a table where one goes back by more than a
    /// minute.
    fn check_logs(&self) -> Result<(), Error> {
        let heads = self.snapshot_log.iter().map(|e| e.timestamp_ms).collect();
        let files = self.metadata_log.iter().map(|e| e.timestamp_ms).collect();
        let logs: [(&str, Vec<i64>); 2] = [("snapshot-log", heads), ("metadata-log", files)];
        for (name, mut times) in logs {
            times.push(self.last_updated_ms);
            let goes_back = |pair: &[i64]| pair[1] < pair[0].saturating_sub(CLOCK_SKEW_MS);
            if times.windows(2).any(goes_back) {
                return Err(Error::invalid(
                    name,
                    "its timestamps are out of order by more than a minute",
                ));
            }
        }
        Ok(())
    }
}

/// Checks a table's last assigned id against the ids in use. Tables of format version 1 may not have it.
fn check_last(name: &str, last: Option<i32>, highest: Option<i32>) -> Result<(), Error> {
    match (last, highest) {
        (Some(last), Some(highest)) if last < highest => {
            let reason = format!("{last} is less than {highest}, which is in use");
            Err(Error::invalid(name, reason))
        }
        _ => Ok(()),
    }
}
