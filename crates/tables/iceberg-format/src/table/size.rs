use super::TableMetadata;
use crate::json::{Object, allocation};

impl TableMetadata {
    /// The bytes of memory that it takes, including the parts that it shares with its copies.
    pub fn memory_bytes(&self) -> usize {
        let statistics = self.statistics.iter().chain(&self.partition_statistics);
        let parts = (self.schemas.iter().map(|schema| schema.json()))
            .chain(self.specs.iter().map(|spec| spec.json()))
            .chain(self.sort_orders.iter().map(|order| order.json()))
            .chain(self.snapshots.iter().map(|snapshot| snapshot.json()))
            .chain(self.refs.values().map(|reference| reference.json()))
            .chain(self.snapshot_log.iter().map(|entry| &*entry.json))
            .chain(self.metadata_log.iter().map(|entry| &*entry.json))
            .chain(statistics.map(|file| file.json()))
            .chain(self.encryption_keys.iter().map(|key| key.json()))
            .chain([&self.other]);
        let texts = self.properties.iter().flat_map(|(name, value)| [name, value]);
        let texts = texts.chain(self.refs.keys());
        let texts = texts.map(|text| size_of::<String>() + allocation(text.len()));
        parts.map(Object::memory_bytes).chain(texts).sum()
    }
}
