//! Where tables and their files lie.
//!
//! A path that two readers understand differently leads one of them out of the table: so there is one
//! way to write a place, and whatever has another (`..`, `//`, a query) is refused, never tidied up.

use crate::error::Error;
use lakeport_iceberg_format::TableUpdate;
use lakeport_metadata::control::limits::CATALOG_LOCATION_BYTES_MAX;

/// Schemes that clients write for the same store. We write the first.
const SCHEMES: [&str; 3] = ["s3://", "s3a://", "s3n://"];

/// What a metadata file's name adds to the place of its table, at most.
const FILE_NAME_BYTES_MAX: usize = 128;

/// The key of a file that a table names, as it stands there, if it lies in this bucket.
pub(crate) fn key_in<'a>(bucket: &str, path: &'a str) -> Option<&'a str> {
    let rest = SCHEMES.iter().find_map(|s| path.strip_prefix(s))?;
    rest.strip_prefix(bucket)?.strip_prefix('/')
}

/// The bucket and the key of a file that a table names, as they stand there.
pub(crate) fn bucket_and_key(path: &str) -> Option<(&str, &str)> {
    let rest = SCHEMES.iter().find_map(|s| path.strip_prefix(s))?;
    rest.split_once('/')
}

/// A bucket and a key in it, without a slash at the end.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Place {
    bucket: String,
    key: String,
}

impl Place {
    /// Reads `s3://BUCKET/KEY`.
    ///
    /// # Errors
    /// It is written in a way that readers may take for different places, or names a whole bucket.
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
        // Some clients take what follows these for a query or a fragment, and drop it.
        if key.contains(|c: char| c.is_control() || "?#\\".contains(c)) {
            return refused("must not contain ?, #, \\ or control characters");
        }
        if key.split('/').any(|part| matches!(part, "" | "." | "..")) {
            return refused("must not have an empty, . or .. segment");
        }
        Ok(Self { bucket: bucket.to_owned(), key: key.to_owned() })
    }

    /// A place in a bucket.
    pub(crate) fn new(bucket: &str, key: &str) -> Result<Self, Error> {
        Self::parse(&format!("s3://{bucket}/{key}"))
    }

    /// The name of the bucket.
    pub fn bucket(&self) -> &str {
        &self.bucket
    }

    /// The key, without a trailing slash.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// As it is kept in control state, whatever scheme a client wrote.
    pub fn url(&self) -> String {
        format!("s3://{}/{}", self.bucket, self.key)
    }

    /// Whether this is `outer` or lies in it. `t2` does not lie in `t`.
    pub(crate) fn is_in(&self, outer: &Self) -> bool {
        let rest = self.key.strip_prefix(&outer.key);
        self.bucket == outer.bucket && rest.is_some_and(|r| r.is_empty() || r.starts_with('/'))
    }

    /// A file in this folder.
    pub(crate) fn join(&self, rest: &str) -> Result<Self, Error> {
        Self::new(&self.bucket, &format!("{}/{rest}", self.key))
    }

    /// Checks that the place is one that tables of a warehouse may have.
    ///
    /// # Errors
    /// It lies in another bucket.
    pub(crate) fn check_warehouse(&self, bucket: &str) -> Result<(), Error> {
        if self.bucket == bucket {
            return Ok(());
        }
        let url = self.url();
        let message =
            format!("Location {url} is outside the warehouse: choose a folder in s3://{bucket}/");
        Err(Error::invalid(message))
    }

    /// The place of a path that a table names: it must lie in the table. Credentials for the table open
    /// no other place, and what is deleted with it is deleted here.
    ///
    /// # Errors
    /// It lies elsewhere, or is written in a way that may lead elsewhere.
    pub fn inside(&self, path: &str) -> Result<Self, Error> {
        let place = match path {
            "" => return Err(Error::invalid("a path is empty")),
            _ if path.contains("://") => Self::parse(path)?,
            // Relative to the table.
            _ => self.join(path)?,
        };
        if place.is_in(self) {
            return Ok(place);
        }
        let url = self.url();
        let message = format!("Path {path} is outside the table's location {url}");
        Err(Error::invalid(message))
    }

    /// Checks every path that updates bring into a table at this place.
    pub(crate) fn check_updates(&self, updates: &[TableUpdate]) -> Result<(), Error> {
        let mut paths = updates.iter().flat_map(TableUpdate::locations);
        paths.try_for_each(|path| self.inside(path).map(drop))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn place(location: &str) -> Place {
        Place::parse(location).unwrap()
    }

    #[test]
    fn one_way_to_write_a_place() {
        for same in ["s3://lake/a/t", "s3://lake/a/t/", "s3a://lake/a/t", "s3n://lake/a/t/"] {
            assert_eq!(place(same).url(), "s3://lake/a/t");
        }
        assert_eq!(place("s3://lake/größe 1%/t").key(), "größe 1%/t");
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
            assert!(Place::parse(bad).is_err(), "{bad}");
        }
        assert!(Place::parse(&format!("s3://lake/{}", "x".repeat(2_000))).is_err());
    }

    #[test]
    fn a_path_belongs_to_a_table_by_whole_parts() {
        let table = place("s3://lake/a/t");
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
        /// Whatever a client writes: a path that is let through has the table's key in front, as
        /// bytes, and no part that walks away from it.
        #[test]
        fn nothing_leads_out(path in "(s3://(lake|x)/)?[a-c./ ?%]{0,12}") {
            let table = place("s3://lake/a");
            if table.inside(&path).is_ok() {
                let key = path.strip_prefix("s3://lake/").unwrap_or("a/x");
                prop_assert!(key.strip_suffix('/').unwrap_or(key) == "a" || key.starts_with("a/"));
                prop_assert!(!path.split('/').any(|part| part == ".."));
            }
        }
    }
}
