//! Validated locations of tables and their files.
//!
//! If two readers interpret a path differently, one of them may end up outside the table. A
//! location therefore has one canonical form, and ambiguous ones (`..`, `//`, a query) are rejected
//! and never normalised.

use crate::error::Error;
use lakeport_iceberg_format::TableUpdate;
use lakeport_metadata::control::limits::CATALOG_LOCATION_BYTES_MAX;
use lakeport_types::BucketName;

/// The schemes that clients use for this store. The server writes the first.
const SCHEMES: [&str; 3] = ["s3://", "s3a://", "s3n://"];

/// The most bytes that a metadata file's name adds to the location of its table.
const FILE_NAME_BYTES_MAX: usize = 128;

/// Returns the key of `path` verbatim, if the path is in `bucket`.
pub fn key_in<'a>(bucket: &str, path: &'a str) -> Option<&'a str> {
    let rest = SCHEMES.iter().find_map(|s| path.strip_prefix(s))?;
    rest.strip_prefix(bucket)?.strip_prefix('/')
}

/// Splits `path` into its bucket and key, without validating them.
pub(crate) fn bucket_and_key(path: &str) -> Option<(&str, &str)> {
    let rest = SCHEMES.iter().find_map(|s| path.strip_prefix(s))?;
    rest.split_once('/')
}

/// A bucket and a key in it, without a trailing slash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Location {
    bucket: String,
    key: String,
}

impl Location {
    /// Parses `s3://BUCKET/KEY`. Refuses a location that is ambiguous or too long, or names a whole
    /// bucket.
    pub fn parse(location: &str) -> Result<Self, Error> {
        let refused =
            |why: &str| Err(Error::invalid(format!("Invalid location {location:?}: it {why}")));
        let Some(rest) = SCHEMES.iter().find_map(|s| location.strip_prefix(s)) else {
            return refused("does not begin with s3://");
        };
        let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
        let key = key.strip_suffix('/').unwrap_or(key);
        if bucket.is_empty() || key.is_empty() {
            return refused("must name a folder in a bucket");
        }
        if location.len() > CATALOG_LOCATION_BYTES_MAX - FILE_NAME_BYTES_MAX {
            return refused("is too long");
        }
        // Some clients treat the rest as a query or fragment, and drop it.
        if key.contains(|c: char| c.is_control() || "?#\\".contains(c)) {
            return refused("must not contain ?, #, \\ or control characters");
        }
        if key.split('/').any(|part| matches!(part, "" | "." | "..")) {
            return refused("must not have an empty, . or .. segment");
        }
        Ok(Self { bucket: bucket.to_owned(), key: key.to_owned() })
    }

    /// As [`Self::parse`], for a Delta table, which may fill its bucket.
    pub fn parse_delta(location: &str) -> Result<Self, Error> {
        let rest = SCHEMES.iter().find_map(|s| location.strip_prefix(s));
        match rest.map(|rest| rest.strip_suffix('/').unwrap_or(rest)) {
            Some(bucket) if BucketName::new(bucket).is_ok() => {
                Ok(Self { bucket: bucket.to_owned(), key: String::new() })
            }
            _ => Self::parse(location),
        }
    }

    pub fn new(bucket: &str, key: &str) -> Result<Self, Error> {
        Self::parse(&format!("s3://{bucket}/{key}"))
    }

    pub fn bucket(&self) -> &str {
        &self.bucket
    }

    /// The key, without a trailing slash. It is empty for a whole bucket.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The prefix of the keys below the location.
    pub fn prefix(&self) -> String {
        if self.key.is_empty() { String::new() } else { format!("{}/", self.key) }
    }

    /// Returns the `s3://` form that control state stores, whichever scheme the client used.
    pub fn url(&self) -> String {
        let slash = if self.key.is_empty() { "" } else { "/" };
        format!("s3://{}{slash}{}", self.bucket, self.key)
    }

    /// Whether this is `outer` or is inside it. Whole segments are compared, so `t2` is not in `t`.
    pub(crate) fn is_in(&self, outer: &Self) -> bool {
        let rest = self.key.strip_prefix(&outer.key);
        let is_below = rest.is_some_and(|r| r.is_empty() || r.starts_with('/'));
        self.bucket == outer.bucket && (is_below || outer.key.is_empty())
    }

    pub fn join(&self, rest: &str) -> Result<Self, Error> {
        Self::new(&self.bucket, &format!("{}{rest}", self.prefix()))
    }

    /// Checks that the location is in the warehouse's bucket.
    pub(crate) fn check_warehouse(&self, bucket: &str) -> Result<(), Error> {
        if self.bucket == bucket {
            return Ok(());
        }
        let url = self.url();
        let message =
            format!("Location {url} is outside the warehouse: choose a folder in s3://{bucket}/");
        Err(Error::invalid(message))
    }

    /// Resolves a path that the table at this location references. It must be inside the location,
    /// because vended credentials and purges cover nothing else. An ambiguous path is refused too.
    pub fn inside(&self, path: &str) -> Result<Self, Error> {
        let location = match path {
            "" => return Err(Error::invalid("a path is empty")),
            _ if path.contains("://") => Self::parse(path)?,
            // The path is relative to the table.
            _ => self.join(path)?,
        };
        if location.is_in(self) {
            return Ok(location);
        }
        let url = self.url();
        let message = format!("Path {path} is outside the table's location {url}");
        Err(Error::invalid(message))
    }

    /// Checks that every path in `updates` is inside this location.
    pub(crate) fn check_updates(&self, updates: &[TableUpdate]) -> Result<(), Error> {
        let mut paths = updates.iter().flat_map(TableUpdate::locations);
        paths.try_for_each(|path| self.inside(path).map(drop))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn location(location: &str) -> Location {
        Location::parse(location).unwrap()
    }

    #[test]
    fn locations_have_one_canonical_form() {
        for same in ["s3://lake/a/t", "s3://lake/a/t/", "s3a://lake/a/t", "s3n://lake/a/t/"] {
            assert_eq!(location(same).url(), "s3://lake/a/t");
        }
        assert_eq!(location("s3://lake/größe 1%/t").key(), "größe 1%/t");
        for bad in [
            "",
            "/a/t",
            "lake/a",
            "file:///lake/a",
            "S3://lake/a",
            "s3://lake",
            "s3://lake/",
            "s3:///a",
            "s3://lake//a",
            "s3://lake/a//t",
            "s3://lake/a//",
            "s3://lake/a/../t",
            "s3://lake/./t",
            "s3://lake/..",
            "s3://lake/a?x",
            "s3://lake/a#x",
            "s3://lake/a\\..\\b",
            "s3://lake/a\nb",
        ] {
            assert!(Location::parse(bad).is_err(), "{bad}");
        }
        assert!(Location::parse(&format!("s3://lake/{}", "x".repeat(2_000))).is_err());
    }

    #[test]
    fn a_delta_table_may_fill_its_bucket() {
        let whole = Location::parse_delta("s3a://lake/").unwrap();
        assert_eq!((whole.url().as_str(), whole.prefix().as_str()), ("s3://lake", ""));
        assert!(whole.join("a").unwrap().is_in(&whole));
        assert!(!location("s3://lakes/a").is_in(&whole));
        for bad in ["s3://", "s3://lake//", "lake"] {
            assert!(Location::parse_delta(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_path_belongs_to_a_table_by_whole_parts() {
        let table = location("s3://lake/a/t");
        for inside in ["s3://lake/a/t", "s3a://lake/a/t/data", "data", "data/", "x/y.parquet"] {
            assert!(table.inside(inside).is_ok(), "{inside}");
        }
        for outside in [
            "s3://lake/a/t2/data",
            "s3://lake/a",
            "s3://other/a/t/data",
            "s3://lake/a/t/../t2",
            "../t2",
            "/etc",
            "",
            "gs://lake/a/t/data",
        ] {
            assert!(table.inside(outside).is_err(), "{outside}");
        }
        assert!(table.check_warehouse("lake").is_ok());
        assert!(table.check_warehouse("lak").is_err());
    }

    proptest! {
        /// Every accepted path starts with the table's key, byte for byte, and has no `..` segment.
        #[test]
        fn accepted_paths_stay_inside(path in "(s3://(lake|x)/)?[a-c./ ?%]{0,12}") {
            let table = location("s3://lake/a");
            if table.inside(&path).is_ok() {
                let key = path.strip_prefix("s3://lake/").unwrap_or("a/x");
                prop_assert!(key.strip_suffix('/').unwrap_or(key) == "a" || key.starts_with("a/"));
                prop_assert!(!path.split('/').any(|part| part == ".."));
            }
        }
    }
}
