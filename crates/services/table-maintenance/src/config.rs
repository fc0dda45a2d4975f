//! Resolves the effective configuration of a maintenance job.
//!
//! A job is configured by one line, such as `enabled maxSnapshotAgeHours=72`, which has the same
//! name as a server setting, a warehouse property and a table property. Each value comes from the
//! most specific level that sets it. Jobs are disabled by default, because expiry can't be undone.

use crate::delta_entries::own_line;
use crate::job_config::{of_line, of_table};
use lakeport_iceberg_format::TableMetadata;
use lakeport_metadata::control::{ControlView, ReadError};
use lakeport_proto::control::{EntryRow, WarehouseRow};
use lakeport_settings::maintenance::{Job, JobConfig, Number, status};
use lakeport_table_write::ScheduledRun;
use serde_json::{Map, Value, json};

/// The level that a value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Level {
    Table,
    Warehouse,
    Server,
    Default,
}

impl Level {
    fn name(self) -> &'static str {
        match self {
            Self::Table => "table",
            Self::Warehouse => "warehouse",
            Self::Server => "server",
            Self::Default => "default",
        }
    }
}

/// The effective configuration for a table, or the one that a warehouse's tables inherit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Config {
    job: Job,
    is_enabled: (bool, Level),
    /// All numeric settings of the job, in the order of [`Job::numbers`].
    numbers: Vec<(Number, u64, Level)>,
    /// Only for a run that is a step of an erasure.
    pub(crate) erasure: Option<crate::erase::Erasure>,
}

impl Config {
    /// Resolves the configuration of `table`, or of the warehouse if that is `None`.
    pub(crate) fn of(
        job: Job,
        view: &ControlView,
        warehouse: &WarehouseRow,
        table: Option<&TableMetadata>,
    ) -> Result<Self, ReadError> {
        let own = table.map_or_else(JobConfig::default, |table| of_table(job, table));
        Self::inheriting(job, view, warehouse, own)
    }

    /// Resolves the configuration of a Delta entry's compaction.
    pub(crate) fn of_delta(
        view: &ControlView,
        warehouse: &WarehouseRow,
        entry: &EntryRow,
    ) -> Result<Self, ReadError> {
        let job = Job::Compaction;
        let mut config = Self::inheriting(job, view, warehouse, of_line(job, own_line(entry)))?;
        for (number, value, level) in &mut config.numbers {
            if (*number, *level) == (Number::TargetFileSizeMb, Level::Default) {
                *value = ScheduledRun::TARGET_BYTES >> 20;
            }
        }
        Ok(config)
    }

    /// Returns the target file size, unless it is the default.
    pub(crate) fn chosen_target_bytes(&self) -> Option<u64> {
        self.numbers.iter().find_map(|(number, mb, level)| {
            (*number == Number::TargetFileSizeMb && *level != Level::Default).then_some(mb << 20)
        })
    }

    fn inheriting(
        job: Job,
        view: &ControlView,
        warehouse: &WarehouseRow,
        own: JobConfig,
    ) -> Result<Self, ReadError> {
        let mut properties = warehouse.properties.iter();
        let of_warehouse = properties.find(|p| p.name == job.setting());
        let of_server = view.setting_value(job.setting())?;
        let layers = [
            (Level::Server, of_line(job, of_server.as_deref())),
            (Level::Warehouse, of_line(job, of_warehouse.map(|p| p.value.as_str()))),
            (Level::Table, own),
        ];
        Ok(Self::new(job, layers))
    }

    /// Later entries of `layers` override earlier ones.
    fn new(job: Job, layers: [(Level, JobConfig); 3]) -> Self {
        let numbers = job.numbers().iter();
        let mut config = Self {
            erasure: None,
            job,
            is_enabled: (false, Level::Default),
            numbers: numbers.map(|(n, own)| (*n, *own, Level::Default)).collect(),
        };
        for (level, layer) in layers {
            if let Some(is_enabled) = layer.is_enabled {
                config.is_enabled = (is_enabled, level);
            }
            for (number, value, by) in &mut config.numbers {
                if let Some(set) = layer.numbers.get(number) {
                    (*value, *by) = (*set, level);
                }
            }
        }
        config
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled.0
    }

    /// Returns a numeric setting, or the minimum of its range if the job has no such setting.
    pub(crate) fn get(&self, number: Number) -> u64 {
        let found = self.numbers.iter().find(|(known, ..)| *known == number);
        found.map_or(*number.range().start(), |(_, value, _)| *value)
    }

    pub(crate) fn interval_ms(&self) -> u64 {
        self.get(Number::Interval).saturating_mul(60_000)
    }

    /// Renders the configuration for clients, with the level that set each value.
    pub(crate) fn rendered(&self) -> Value {
        let mut settings = Map::new();
        let mut set_by = Map::new();
        let (is_enabled, level) = self.is_enabled;
        set_by.insert("status".to_owned(), level.name().into());
        for (number, value, level) in &self.numbers {
            settings.insert(number.name().to_owned(), (*value).into());
            set_by.insert(number.name().to_owned(), level.name().into());
        }
        json!({
            "status": status(is_enabled),
            "settings": {self.job.name(): settings},
            "setBy": set_by,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_level_wins() {
        let job = Job::Files;
        let parse = |line| JobConfig::parse(job, line).unwrap();
        let config = Config::new(
            job,
            [
                (Level::Server, parse("enabled unreferencedDays=7 interval=5")),
                (Level::Warehouse, parse("noncurrentDays=2 interval=6")),
                (Level::Table, parse("disabled interval=7")),
            ],
        );
        assert!(!config.is_enabled());
        assert_eq!(config.interval_ms(), 7 * 60_000);
        let expected = json!({
            "status": "disabled",
            "settings": {"icebergUnreferencedFileRemoval":
                {"unreferencedDays": 7, "noncurrentDays": 2, "interval": 7}},
            "setBy": {"status": "table", "unreferencedDays": "server", "noncurrentDays": "warehouse",
                "interval": "table"},
        });
        assert_eq!(config.rendered(), expected);
        let levels = [Level::Server, Level::Warehouse, Level::Table];
        let defaults = levels.map(|level| (level, JobConfig::default()));
        let defaults = Config::new(job, defaults);
        assert!(!defaults.is_enabled());
        assert_eq!(defaults.get(Number::NoncurrentDays), 10);
        assert_eq!(defaults.interval_ms(), 24 * 60 * 60_000);
    }
}
