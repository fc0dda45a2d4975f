//! Finds and reads a table before it is shared: a wrong name is said to the person who typed it.

use crate::error::AdminError;
use lakeport_admin_api::{TableChange, TableCheckView, TableRef};
use lakeport_metadata::control::{ControlView, IcebergSource, SHARED_BY_UUID, TableSource};
use lakeport_proto::control::{DeltaSource, new_table};
use lakeport_tables::{At, CatalogTable, Error, IcebergState, TableReader, TableRef as Place};
use lakeport_types::{ErrorClass, HasClass};
use std::sync::Arc;

/// A table that is to be shared.
pub(crate) enum Source {
    Delta(Place),
    Iceberg {
        source: IcebergSource,
        place: Place,
        state: Box<IcebergState>,
    },
}

impl Source {
    /// Finds out where a table lies. Whether a Delta table is there is seen when it is read.
    pub(crate) fn find(view: &ControlView, change: &TableChange) -> Result<Self, AdminError> {
        let mut source = match &change.table.source {
            TableRef::Delta { bucket, location } => {
                return Ok(Self::Delta(Place::new(bucket, location)));
            }
            TableRef::Uniform {
                warehouse,
                namespace,
                table,
                leave_out_columns,
            } => IcebergSource {
                warehouse: warehouse.clone(),
                namespace: namespace.split('.').map(str::to_owned).collect(),
                table: table.clone(),
                uuid: None,
                leave_out_columns: *leave_out_columns,
                // It is the table that has the name now, however new.
                shared_revision: u64::MAX,
            },
            TableRef::Other(source_type) => {
                let message =
                    format!("unknown sourceType '{source_type}': expected 'delta' or 'uniform'");
                return Err(AdminError::invalid(message));
            }
        };
        let name = source.to_string();
        let absent = || Error::NotATable {
            table: name.clone(),
        };
        let found = CatalogTable::find(view, &source)
            .and_then(|table| table.ok_or_else(absent)?.state(At::Latest));
        let found = found.and_then(|state| Ok((state.place()?, state)));
        let (place, state) = found.map_err(|error| unreadable(change, &name, &error))?;
        // A node of an older version would read past it. Once there is none, the store finds it out itself.
        let cluster = view.cluster()?;
        let is_known = cluster.is_some_and(|cluster| cluster.feature_level >= SHARED_BY_UUID);
        source.uuid = is_known.then_some(state.uuid);
        Ok(Self::Iceberg {
            place,
            state: Box::new(state),
            source,
        })
    }

    /// Where its files are.
    pub(crate) fn place(&self) -> &Place {
        match self {
            Self::Delta(place) | Self::Iceberg { place, .. } => place,
        }
    }

    /// Opens the latest version and looks at its files as a query would, and says for whom it is
    /// readable.
    pub(crate) async fn check(
        &self,
        reader: &Arc<TableReader>,
        change: &TableChange,
    ) -> Result<TableCheckView, AdminError> {
        let report = match self {
            Self::Delta(place) => reader.check(place).await,
            Self::Iceberg { state, .. } => reader.check_iceberg(state).await,
        };
        let place = format!("s3://{}", self.place());
        let report = report.map_err(|error| unreadable(change, &place, &error))?;
        Ok(TableCheckView {
            table: name_of(change),
            version: report.version,
            parquet_clients: report.readable_as_parquet,
            delta_clients: report.readable_as_delta,
            warnings: report.warnings,
        })
    }

    /// As a share would have it now.
    pub(crate) fn shared(&self) -> TableSource {
        match self {
            Self::Delta(place) => TableSource::Delta {
                bucket: place.bucket.clone(),
                location: place.prefix.clone(),
            },
            Self::Iceberg { source, .. } => TableSource::Uniform(source.clone()),
        }
    }

    /// As it stands in a share.
    pub(crate) fn into_row(self) -> new_table::Source {
        match self {
            Self::Delta(place) => new_table::Source::Delta(DeltaSource {
                bucket: place.bucket,
                location: place.prefix,
            }),
            Self::Iceberg { source, .. } => new_table::Source::Uniform(source.into()),
        }
    }
}

fn name_of(change: &TableChange) -> String {
    format!("{}.{}", change.schema, change.table.name)
}

fn unreadable(change: &TableChange, place: &str, error: &Error) -> AdminError {
    let name = name_of(change);
    let message = format!("table '{name}' at {place} can't be read: {error}");
    match error.class() {
        ErrorClass::Unavailable | ErrorClass::Throttled => {
            AdminError::new(ErrorClass::Unavailable, "Unavailable", message)
        }
        ErrorClass::NotFound => AdminError::new(ErrorClass::NotFound, "NoSuchTable", message)
            .with_remedy(match change.table.source {
                TableRef::Delta { .. } => {
                    "the spec is NAME:delta:BUCKET:PATH, where PATH contains the _delta_log folder"
                }
                TableRef::Uniform { .. } | TableRef::Other(_) => {
                    "the spec is NAME:uniform:WAREHOUSE:NAMESPACE:TABLE, with the names used in the catalog"
                }
            }),
        class => {
            let refusal = AdminError::new(class, "TableUnreadable", message);
            match error {
                Error::UnreadableColumns { .. } => refusal.with_remedy(format!(
                    "to share it without these columns, use \"{}:readable\"",
                    change.table.spec()
                )),
                _ => refusal,
            }
        }
    }
}
