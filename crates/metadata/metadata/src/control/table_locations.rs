//! The locations in which a table of the catalog has files. All are in one bucket: for an Iceberg table, that of its
//! warehouse.

use lakeport_proto::control::{EntryRow, TableLocationKind};
use uuid::Uuid;

/// URI schemes that clients use for this store.
const SCHEMES: [&str; 3] = ["s3://", "s3a://", "s3n://"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LocationKind {
    /// Where new files go.
    Current,
    /// The table's location before it moved.
    Previous,
    /// Added by its owner. The table reads files there, and never writes or deletes any.
    Added,
}

impl LocationKind {
    /// Whether the files there belong to the table.
    pub fn is_owned(self) -> bool {
        self != Self::Added
    }
}

/// All locations of a table, as key prefixes without a trailing slash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TableLocations {
    bucket: String,
    /// The current one first.
    all: Vec<Location>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Location {
    key: String,
    kind: LocationKind,
    /// A single object instead of a folder.
    is_file: bool,
}

impl Location {
    fn holds(&self, key: &str) -> bool {
        match key.strip_prefix(&self.key) {
            Some(rest) if self.is_file => rest.is_empty(),
            Some(rest) => rest.starts_with('/') || self.key.is_empty(),
            None => false,
        }
    }
}

impl TableLocations {
    pub fn of(entry: &EntryRow) -> Self {
        let mut locations = Self::single(entry.facts.as_ref().map_or("", |f| &f.location));
        for further in &entry.locations {
            let (kind, is_file) = match further.kind() {
                TableLocationKind::LocationPrevious => (LocationKind::Previous, false),
                TableLocationKind::LocationAddedFolder => (LocationKind::Added, false),
                TableLocationKind::LocationAddedFile => (LocationKind::Added, true),
                TableLocationKind::Unspecified => continue,
            };
            locations.push(&further.location, kind, is_file);
        }
        locations
    }

    /// Only a current location, such as `s3://lake/orders`.
    pub fn single(location: &str) -> Self {
        let locations =
            Self { bucket: split_uri(location).unwrap_or_default().0.to_owned(), all: Vec::new() };
        locations.with(location, LocationKind::Current)
    }

    /// These and one more folder (`s3://…`). One in another bucket is ignored.
    #[must_use]
    pub fn with(mut self, location: &str, kind: LocationKind) -> Self {
        self.push(location, kind, false);
        self
    }

    fn push(&mut self, location: &str, kind: LocationKind, is_file: bool) {
        if let Some(key) = self.in_bucket(location) {
            let key = key.trim_end_matches('/').to_owned();
            self.all.push(Location { key, kind, is_file });
        }
    }

    /// The bucket of all locations.
    pub fn bucket(&self) -> &str {
        &self.bucket
    }

    /// The key prefix of the current location.
    pub fn current(&self) -> &str {
        self.all.first().map_or("", |location| &location.key)
    }

    /// Every location, the current one first.
    pub fn iter(&self) -> impl Iterator<Item = (&str, LocationKind)> {
        self.all.iter().map(|l| (l.key.as_str(), l.kind))
    }

    /// Whether a location is a single object instead of a folder.
    pub fn is_file(&self, location: &str) -> bool {
        self.all.iter().any(|l| l.is_file && l.key == location)
    }

    /// The current and previous locations, without those that are inside another.
    pub fn owned(&self) -> Vec<&str> {
        let owned = self.iter().filter(|(_, kind)| kind.is_owned());
        outermost(&owned.map(|(key, _)| key).collect::<Vec<_>>())
    }

    /// Whether a folder is one of the current and previous locations, or inside one.
    pub fn owns_folder(&self, folder: &str) -> bool {
        let mut all = self.iter();
        all.any(|(own, kind)| kind.is_owned() && is_within(folder, own))
    }

    /// The kind of the location that holds an object, compared by whole path segments. An owned one comes first.
    pub fn kind_of(&self, key: &str) -> Option<LocationKind> {
        let holding = self.all.iter().filter(|l| l.holds(key));
        holding.map(|l| l.kind).min_by_key(|kind| !kind.is_owned())
    }

    /// The key of a file by its URI, which is not decoded. `None` unless it is in one of the locations, and for keys with
    /// `.` or `..` segments, which some readers would resolve to another object.
    pub fn key_of<'a>(&self, uri: &'a str) -> Option<&'a str> {
        let key = self.in_bucket(uri)?;
        let is_plain = !key.contains('\0') && !key.split('/').any(|s| matches!(s, "." | ".."));
        (is_plain && self.kind_of(key).is_some()).then_some(key)
    }

    /// The locations that hold an object.
    pub(crate) fn holding(&self, key: &str) -> impl Iterator<Item = &str> {
        let holding = self.all.iter().filter(move |l| l.holds(key));
        holding.map(|l| l.key.as_str())
    }

    /// The key in a URI of this bucket.
    pub(crate) fn in_bucket<'a>(&self, uri: &'a str) -> Option<&'a str> {
        let (bucket, key) = split_uri(uri)?;
        (bucket == self.bucket).then_some(key)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddedLocation {
    pub table: Uuid,
    /// `s3://…`, without a trailing slash.
    pub location: String,
}

impl AddedLocation {
    /// Whether a key of the warehouse's bucket is this location or inside it.
    pub fn covers(&self, key: &str) -> bool {
        split_uri(&self.location).is_some_and(|(_, added)| is_within(key, added))
    }
}

/// A table or view as the command line names it after the alias: `WAREHOUSE/NAMESPACE/TABLE`.
pub fn entry_path(warehouse: &str, entry: &EntryRow) -> String {
    format!("{warehouse}/{}/{}", entry.levels.join("."), entry.name)
}

/// The [`entry_path`] of an Iceberg table or a view, which lies in the bucket of its warehouse.
pub fn table_path(entry: &EntryRow) -> String {
    entry_path(TableLocations::of(entry).bucket(), entry)
}

pub(crate) fn split_uri(uri: &str) -> Option<(&str, &str)> {
    let rest = SCHEMES.iter().find_map(|scheme| uri.strip_prefix(scheme))?;
    Some(rest.split_once('/').unwrap_or((rest, "")))
}

/// Whether `path` is `folder` or inside it, by whole segments.
pub(crate) fn is_within(path: &str, folder: &str) -> bool {
    let rest = path.strip_prefix(folder);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The folders that are inside no other one, each once, in their order.
pub(crate) fn outermost<'a>(folders: &[&'a str]) -> Vec<&'a str> {
    let mut outermost: Vec<&str> = Vec::new();
    for folder in folders {
        if !outermost.iter().any(|outer| is_within(folder, outer)) {
            outermost.retain(|inner| !is_within(inner, folder));
            outermost.push(folder);
        }
    }
    outermost
}
