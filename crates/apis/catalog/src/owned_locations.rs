//! The locations that a table owns: the current one, and those that it had before. Commits may name
//! paths in these only.

use crate::error::Error;
use crate::location::Location;
use crate::tables::validated::location_of;
use lakeport_iceberg_format::TableUpdate;
use lakeport_proto::control::{EntryRow, TableLocationKind};
use std::collections::BTreeMap;

pub(crate) struct OwnedLocations {
    pub(crate) current: Location,
    previous: Vec<Location>,
}

impl OwnedLocations {
    pub(crate) fn of(row: &EntryRow) -> Result<Self, Error> {
        let previous = row.locations.iter();
        let previous = previous.filter(|l| l.kind() == TableLocationKind::LocationPrevious);
        Ok(Self {
            current: location_of(row)?,
            previous: previous.map(|l| Location::parse(&l.location)).collect::<Result<_, _>>()?,
        })
    }

    /// Returns the locations that the table owns after `updates` are applied. Fails if they set a
    /// location that is not a folder of the warehouse.
    pub(crate) fn after(row: &EntryRow, updates: &[TableUpdate]) -> Result<Self, Error> {
        let mut locations = Self::of(row)?;
        let last = updates.iter().rev().find_map(|update| match update {
            TableUpdate::SetLocation(location) => Some(location),
            _ => None,
        });
        if let Some(location) = last {
            let location = Location::parse(location)?;
            location.check_warehouse(locations.current.bucket())?;
            let before = std::mem::replace(&mut locations.current, location);
            locations.previous.push(before);
        }
        Ok(locations)
    }

    /// Whether `folder` is an owned location or is inside one.
    pub(crate) fn own(&self, folder: &Location) -> bool {
        folder.is_in(&self.current) || self.previous.iter().any(|own| folder.is_in(own))
    }

    /// Returns the location that contains `path`. If none does, this is the current location, whose
    /// [`Location::inside`] then rejects the path.
    pub(crate) fn holding(&self, path: &str) -> &Location {
        let mut all = std::iter::once(&self.current).chain(&self.previous);
        let holding = all.find(|location| location.inside(path).is_ok());
        holding.unwrap_or(&self.current)
    }

    /// Returns the location that new metadata files are written to.
    pub(crate) fn for_metadata(&self, properties: &BTreeMap<String, String>) -> &Location {
        let path = properties.get("write.metadata.path");
        path.map_or(&self.current, |path| self.holding(path))
    }

    /// Like [`Location::inside`], for any of the owned locations.
    pub(crate) fn inside(&self, path: &str) -> Result<Location, Error> {
        self.holding(path).inside(path)
    }

    /// Checks that every path in `updates` is inside an owned location.
    pub(crate) fn check_updates(&self, updates: &[TableUpdate]) -> Result<(), Error> {
        let others = updates.iter().filter(|u| !matches!(u, TableUpdate::SetLocation(_)));
        let mut paths = others.flat_map(TableUpdate::locations);
        paths.try_for_each(|path| self.inside(path).map(drop))
    }
}
