//! What is to be done to tables, and who says so.
//!
//! The server says it for all tables, a warehouse for its own, a table for itself: each in one line of the
//! same name, such as `enabled maxSnapshotAgeHours=72`. It stands in a setting, in a property of the
//! warehouse, and in one of the table. What the nearest leaves open the next one says. Unless somebody has
//! said so nothing is done: what has expired does not come back.

use crate::said::{of_line, of_table};
use lakeport_iceberg_format::TableMetadata;
use lakeport_metadata::control::{ControlView, ReadError};
use lakeport_proto::control::WarehouseRow;
use lakeport_settings::maintenance::{Job, JobConfig, Number, status};
use serde_json::{Map, Value, json};

/// Who has said something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Level {
    Table,
    Warehouse,
    Server,
    Nobody,
}

impl Level {
    fn name(self) -> &'static str {
        match self {
            Self::Table => "table",
            Self::Warehouse => "warehouse",
            Self::Server => "server",
            Self::Nobody => "default",
        }
    }
}

/// What holds for a table, or for those tables of a warehouse that say nothing themselves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Config {
    job: Job,
    is_enabled: (bool, Level),
    /// All that the job goes by, in its order.
    numbers: Vec<(Number, u64, Level)>,
}

impl Config {
    /// What holds now.
    ///
    /// # Errors
    /// The setting of the server can't be read.
    pub(crate) fn of(
        job: Job,
        view: &ControlView,
        warehouse: &WarehouseRow,
        table: Option<&TableMetadata>,
    ) -> Result<Self, ReadError> {
        let mut properties = warehouse.properties.iter();
        let of_warehouse = properties.find(|p| p.name == job.setting());
        let of_server = view.setting_value(job.setting())?;
        let said = [
            (Level::Server, of_line(job, of_server.as_deref())),
            (Level::Warehouse, of_line(job, of_warehouse.map(|p| p.value.as_str()))),
            (Level::Table, table.map_or_else(JobConfig::default, |table| of_table(job, table))),
        ];
        Ok(Self::new(job, said))
    }

    /// `said`: the nearest last, which has the last word.
    fn new(job: Job, said: [(Level, JobConfig); 3]) -> Self {
        let numbers = job.numbers().iter();
        let mut config = Self {
            job,
            is_enabled: (false, Level::Nobody),
            numbers: numbers.map(|(n, own)| (*n, *own, Level::Nobody)).collect(),
        };
        for (level, said) in said {
            if let Some(is_enabled) = said.is_enabled {
                config.is_enabled = (is_enabled, level);
            }
            for (number, value, by) in &mut config.numbers {
                if let Some(said) = said.numbers.get(number) {
                    (*value, *by) = (*said, level);
                }
            }
        }
        config
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled.0
    }

    /// A number that the job goes by.
    pub(crate) fn get(&self, number: Number) -> u64 {
        let found = self.numbers.iter().find(|(known, ..)| *known == number);
        found.map_or(*number.range().start(), |(_, value, _)| *value)
    }

    /// Milliseconds between two runs.
    pub(crate) fn interval_ms(&self) -> u64 {
        self.get(Number::Interval).saturating_mul(60_000)
    }

    /// As clients get it, with who has said what.
    pub(crate) fn rendered(&self) -> Value {
        let (mut settings, mut set_by) = (Map::new(), Map::new());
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
    fn the_nearest_has_the_last_word() {
        let job = Job::Files;
        let said = |line| JobConfig::parse(job, line).unwrap();
        let config = Config::new(
            job,
            [
                (Level::Server, said("enabled unreferencedDays=7 interval=5")),
                (Level::Warehouse, said("noncurrentDays=2 interval=6")),
                (Level::Table, said("disabled interval=7")),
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
        let nobody = levels.map(|level| (level, JobConfig::default()));
        let nobody = Config::new(job, nobody);
        assert!(!nobody.is_enabled());
        assert_eq!(nobody.get(Number::NoncurrentDays), 10);
        assert_eq!(nobody.interval_ms(), 24 * 60 * 60_000);
    }
}
