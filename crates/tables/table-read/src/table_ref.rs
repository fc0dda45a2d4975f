use crate::error::Error;
use crate::iceberg::VirtualVector;
use crate::kernel::DeletionVector;
use crate::limits::VECTOR_BYTES_MAX;
use delta_kernel::actions::deletion_vector::{DeletionVectorDescriptor, DeletionVectorStorageType};
use lakeport_proto::control::TableOptions;
use lakeport_restrictions::Restrictions;
use lakeport_types::ReadView;
use percent_encoding::percent_decode_str;
use std::borrow::Cow;
use url::Url;

/// Where the first vector of a Delta file begins, after the version.
const FIRST_VECTOR: i32 = 1;
/// Bytes of a record around its vector: the length and the checksum.
const AROUND_VECTOR: u64 = 8;

/// Whether recipients get anything else than the table's own metadata and files.
pub fn needs_view(options: &TableOptions) -> bool {
    Restrictions::of(options).withholds_stored_files()
}

/// Whether recipients get plain Parquet files, rewritten where necessary.
pub fn rewrites_files(options: &TableOptions) -> bool {
    Restrictions::of(options).rewrites_files
}

#[derive(
    Clone, Debug, PartialEq, Eq, Hash, derive_more::Display, serde::Serialize, serde::Deserialize,
)]
#[display("{bucket}/{prefix}")]
pub struct TableRef {
    pub bucket: String,
    /// Prefix of its keys, without slashes at the ends; empty for a table that fills its bucket.
    pub prefix: String,
    /// Further folders or single objects of the bucket that hold files of the table.
    locations: Vec<String>,
    /// Folders of other buckets that hold files of a shallow clone.
    other_buckets: Vec<TableRef>,
    /// Which objects its Delta log consists of. Only promised versions are read with another view than the live one.
    #[serde(skip)]
    pub log_view: ReadView,
    /// The same for all its other files. A worker gets neither view, because the node's store applies them.
    #[serde(skip)]
    pub files_view: ReadView,
}

impl TableRef {
    pub fn new(bucket: impl Into<String>, prefix: &str) -> Self {
        Self {
            bucket: bucket.into(),
            prefix: prefix.trim_matches('/').to_owned(),
            locations: Vec::new(),
            other_buckets: Vec::new(),
            log_view: ReadView::Live,
            files_view: ReadView::Live,
        }
    }

    #[must_use]
    pub fn with_views(&self, log_view: ReadView, files_view: ReadView) -> Self {
        Self { log_view, files_view, ..self.clone() }
    }

    /// The table under which its Delta log is cached, whatever the view of its other files.
    pub(crate) fn for_log(&self) -> Self {
        self.with_views(self.log_view, self.log_view)
    }

    /// Returns the live table, if this one's log has each live object and adds only retained ones. Both then have the same files
    /// in every version that the live log can read.
    pub(crate) fn live_part(&self) -> Option<Self> {
        let has_no_end = matches!(self.log_view, ReadView::AsOf { at, .. } if at.0 == u64::MAX);
        has_no_end.then(|| self.with_views(ReadView::Live, ReadView::Live))
    }

    /// All of a bucket, with this table's view of files.
    #[must_use]
    pub fn whole_bucket(&self, bucket: &str) -> Self {
        Self { files_view: self.files_view, ..Self::new(bucket, "") }
    }

    /// The buckets and prefixes of its folder and of all further locations.
    pub fn all_locations(&self) -> impl Iterator<Item = (&str, &str)> {
        let own = [&self.prefix].into_iter().chain(&self.locations);
        let others = self.other_buckets.iter().map(|folder| (&*folder.bucket, &*folder.prefix));
        own.map(|prefix| (&*self.bucket, prefix.as_str())).chain(others)
    }

    /// A shared table whose own files recipients get. Fails with [`Error::InvalidView`] if the
    /// options [need a view](needs_view). This crate enforces none of them, so such a table is
    /// opened through the sharing crates.
    pub fn of_shared(bucket: &str, prefix: &str, options: &TableOptions) -> Result<Self, Error> {
        if needs_view(options) {
            let what = "it is shared with a column list, a filter or rewritten files, which this read does not enforce";
            return Err(Error::InvalidView { what: what.to_owned() });
        }
        Ok(Self::new(bucket, prefix))
    }

    /// The same table with further locations in its bucket: key prefixes without slashes at the ends.
    #[must_use]
    pub fn with_locations(mut self, prefixes: impl IntoIterator<Item = String>) -> Self {
        self.locations.extend(prefixes);
        self
    }

    /// The same table, whose log may also name files in these folders, given as `s3://BUCKET/PREFIX`.
    #[must_use]
    pub fn allowing(mut self, locations: &[String]) -> Self {
        for folder in locations.iter().filter_map(|uri| Self::of_uri(uri)) {
            if folder.bucket == self.bucket {
                self.locations.push(folder.prefix)
            } else {
                self.other_buckets.push(folder)
            }
        }
        self
    }

    /// The other buckets that the table may have files in.
    pub fn other_buckets(&self) -> impl Iterator<Item = &str> {
        self.other_buckets.iter().map(|folder| &*folder.bucket)
    }

    /// The bucket and key of a path in the log, if that is in an allowed folder of another bucket. [`Self::resolve`]
    /// refuses such a path.
    pub fn in_other_bucket(&self, path: &str) -> Option<(&str, String)> {
        self.other_buckets.iter().find_map(|folder| {
            split_scheme(path)?;
            Some((&*folder.bucket, folder.try_resolve(path)?))
        })
    }

    /// The same for a deletion vector.
    pub fn vector_in_other_bucket(&self, vector: &DeletionVector<'_>) -> Option<(&str, String)> {
        let is_absolute = vector.storage_type == "p" && !vector.is_virtual;
        is_absolute.then(|| self.in_other_bucket(vector.path_or_inline))?
    }

    /// Whether a key is in the table's folder or in a further location, without any way out of it.
    pub(crate) fn contains(&self, key: &str) -> bool {
        let is_below = |prefix: &str| {
            below(prefix, key).is_some_and(|path| !path.is_empty() && !path.starts_with('/'))
        };
        let in_further = |location: &String| key == location || is_below(location);
        (is_below(&self.prefix) || self.locations.iter().any(in_further))
            && !key.contains('\0')
            // Few keys have a part that begins with a dot, and searching for one is faster than splitting.
            && !((key.starts_with('.') || key.contains("/."))
                && key.split('/').any(|part| part == ".." || part == "."))
    }

    /// The path of a key below the table's folder; `None` for a key anywhere else.
    pub(crate) fn relative<'a>(&self, key: &'a str) -> Option<&'a str> {
        below(&self.prefix, key)
    }

    /// The location that Iceberg calls `s3://BUCKET/PREFIX`.
    pub(crate) fn of_uri(uri: &str) -> Option<Self> {
        let (scheme, rest) = uri.split_once("://")?;
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        matches!(scheme, "s3" | "s3a" | "s3n").then(|| Self::new(bucket, prefix))
    }

    /// The key of something in the table.
    pub fn key(&self, relative: &str) -> String {
        match self.prefix.as_str() {
            "" => relative.to_owned(),
            prefix => [prefix, "/", relative].concat(),
        }
    }

    /// The key of a file by its path in the log, which is encoded like a URL, once. An absolute
    /// path must lead into one of the table's locations. Fails with [`Error::OutsidePath`] for what
    /// is not in the table, also where it only might not be.
    pub fn resolve(&self, path: &str) -> Result<String, Error> {
        self.try_resolve(path).ok_or_else(|| Error::OutsidePath { path: path.to_owned() })
    }

    /// Where the bytes of a deletion vector are. Fails with [`Error::OutsidePath`] as for files,
    /// and with [`Error::InvalidLog`] for a malformed description.
    pub fn resolve_vector(&self, vector: &DeletionVector<'_>) -> Result<VectorLocation, Error> {
        let path = vector.path_or_inline;
        if vector.is_virtual {
            return Ok(VectorLocation::Virtual(path.to_owned()));
        }
        match vector.storage_type {
            "i" => Ok(VectorLocation::Inline),
            "p" => self.resolve(path).map(VectorLocation::Object),
            "u" => {
                let relative = relative_vector(vector).ok_or_else(|| Error::InvalidLog {
                    what: "a deletion vector's path can't be read".to_owned(),
                })?;
                self.resolve(&relative).map(VectorLocation::Object)
            }
            other => Err(Error::Unsupported {
                what: format!("deletion vectors of storage type '{other}'"),
            }),
        }
    }

    /// The record of a deletion vector alone, without those that share its object; `None` for an inline one.
    pub fn own_record(&self, vector: &DeletionVector<'_>) -> Result<Option<VirtualVector>, Error> {
        let (bucket, key) = match self.vector_in_other_bucket(vector) {
            Some(found) => found,
            None => match self.resolve_vector(vector)? {
                VectorLocation::Inline => return Ok(None),
                VectorLocation::Object(key) => (self.bucket.as_str(), key),
                VectorLocation::Virtual(path) => {
                    let invalid =
                        || Error::invalid_metadata(format!("no vector has the path '{path}'"));
                    return VirtualVector::parse(&path).map(Some).ok_or_else(invalid);
                }
            },
        };
        let offset = vector.offset.unwrap_or(FIRST_VECTOR).max(0).unsigned_abs();
        let len = u64::from(vector.size_in_bytes.max(0).unsigned_abs()) + AROUND_VECTOR;
        if len > VECTOR_BYTES_MAX {
            let what = format!("a deletion vector of more than {VECTOR_BYTES_MAX} bytes");
            return Err(Error::Unsupported { what });
        }
        Ok(Some(VirtualVector::of_delta(bucket, &key, offset.into(), len)))
    }

    fn try_resolve(&self, path: &str) -> Option<String> {
        let key = match split_scheme(path) {
            Some((scheme, rest)) => {
                let (bucket, key) = rest.strip_prefix("//")?.split_once('/')?;
                if !matches!(scheme, "s3" | "s3a" | "s3n") || bucket != self.bucket {
                    return None;
                }
                decode(key)?.into_owned()
            }
            None => self.key(&decode(path)?),
        };
        self.contains(&key).then_some(key)
    }
}

fn below<'a>(prefix: &str, key: &'a str) -> Option<&'a str> {
    match prefix {
        "" => Some(key),
        prefix => key.strip_prefix(prefix)?.strip_prefix('/'),
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VectorLocation {
    /// In the log itself.
    Inline,
    /// In an object of the table.
    Object(String),
    /// In no object: the path of a [`crate::VirtualVector`].
    Virtual(String),
}

/// The path of a vector that is named by a prefix and a UUID.
fn relative_vector(vector: &DeletionVector<'_>) -> Option<String> {
    let descriptor = DeletionVectorDescriptor {
        storage_type: DeletionVectorStorageType::PersistedRelative,
        path_or_inline_dv: vector.path_or_inline.to_owned(),
        offset: vector.offset,
        size_in_bytes: vector.size_in_bytes,
        cardinality: vector.cardinality,
    };
    let root = Url::parse("lakeport://table/").ok()?;
    let url = descriptor.absolute_path(&root).ok()??;
    (url.host_str() == root.host_str()).then(|| url.path().trim_start_matches('/').to_owned())
}

fn decode(text: &str) -> Option<Cow<'_, str>> {
    if text.contains('%') { percent_decode_str(text).decode_utf8().ok() } else { Some(text.into()) }
}

/// `scheme:rest`, when it begins like a URI. A relative path with a colon in it has a slash before.
fn split_scheme(path: &str) -> Option<(&str, &str)> {
    let is_in_scheme = |byte: u8| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte);
    let (scheme, rest) = path.split_at(path.bytes().position(|byte| !is_in_scheme(byte))?);
    let is_scheme = scheme.starts_with(|first: char| first.is_ascii_alphabetic());
    is_scheme.then_some((scheme, rest.strip_prefix(':')?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn paths_of_logs() {
        let table = TableRef::new("lake", "/sales/emea/");
        let check = |path: &str, expected: Option<&str>| {
            assert_eq!(table.resolve(path).ok().as_deref(), expected, "{path}");
        };
        check("a.parquet", Some("sales/emea/a.parquet"));
        check("p=a%20b/a.parquet", Some("sales/emea/p=a b/a.parquet"));
        // Decoded once: the key itself has the escape in it.
        check("p=a%2520b/a.parquet", Some("sales/emea/p=a%20b/a.parquet"));
        check("p=10%3A00/x", Some("sales/emea/p=10:00/x"));
        check("p=10:00/x", None.or(Some("sales/emea/p=10:00/x")));
        check("s3://lake/sales/emea/a%20b", Some("sales/emea/a b"));
        check("s3a://lake/sales/emea/a", Some("sales/emea/a"));
        check("s3://lake/sales/emea2/a", None);
        check("s3://lake/sales/a", None);
        check("s3://other/sales/emea/a", None);
        check("s3://lake/sales/emea/../x", None);
        check("s3://lake/sales/emea/%2e%2e/x", None);
        check("file:///etc/passwd", None);
        check("http://lake/sales/emea/a", None);
        check("/etc/passwd", None);
        check("%2fetc/passwd", None);
        check("../x", None);
        check("a/../../x", None);
        check("a/%2E%2E/x", None);
        check("a%00b", None);
        check("a%ffb", None);
        check("", None);
        assert_eq!(TableRef::new("lake", "").resolve("a/b").unwrap(), "a/b");
        assert_eq!(TableRef::new("lake", "").resolve("s3://lake/a/b").unwrap(), "a/b");
    }

    #[test]
    fn a_shared_table_with_a_restriction_is_refused() {
        let open = |restrict: fn(&mut TableOptions)| {
            let mut options = TableOptions::default();
            restrict(&mut options);
            TableRef::of_shared("lake", "t", &options).ok()
        };
        assert_eq!(open(|_| {}), Some(TableRef::new("lake", "t")));
        assert_eq!(open(|o| o.columns.push("a".into())), None);
        assert_eq!(open(|o| o.row_filter = "a".into()), None);
        assert_eq!(open(|o| o.partition_filter = "a".into()), None);
        assert_eq!(open(|o| o.rewrite = true), None);
        assert_eq!(open(|o| o.masks = [("a".into(), "null".into())].into()), None);
    }

    #[test]
    fn further_locations() {
        let locations = ["landing".to_owned(), "one/a b.parquet".to_owned()];
        let table = TableRef::new("lake", "t").with_locations(locations);
        for (path, expected) in [
            ("a", Some("t/a")),
            ("s3://lake/landing/p=1/a", Some("landing/p=1/a")),
            ("s3://lake/one/a%20b.parquet", Some("one/a b.parquet")),
            ("s3://lake/one/a%20b.parquet2", None),
            ("s3://lake/landing2/a", None),
            ("s3://lake/landing/../secret", None),
            ("s3://other/landing/a", None),
            ("../landing/a", None),
        ] {
            assert_eq!(table.resolve(path).ok().as_deref(), expected, "{path}");
        }
    }

    #[test]
    fn allowed_locations_of_a_clone() {
        let allowed = ["s3://lake/source".to_owned(), "s3://other/t".to_owned()];
        let table = TableRef::new("lake", "clone").allowing(&allowed);
        assert_eq!(table.resolve("s3a://lake/source/a").unwrap(), "source/a");
        let found = table.in_other_bucket("s3://other/t/a%20b");
        assert_eq!(found, Some(("other", "t/a b".to_owned())));
        assert!(table.resolve("s3://other/t/a").is_err());
        for outside in ["a", "s3://other/t2/a", "s3://other/t/../a", "s3://third/t/a"] {
            assert_eq!(table.in_other_bucket(outside), None, "{outside}");
        }
    }

    #[test]
    fn locations_of_deletion_vectors() {
        let table = TableRef::new("lake", "t");
        let resolve = |storage_type, path_or_inline| {
            table.resolve_vector(&DeletionVector {
                is_virtual: false,
                storage_type,
                path_or_inline,
                offset: Some(4),
                size_in_bytes: 40,
                cardinality: 6,
            })
        };
        assert_eq!(
            resolve("i", "wi5b=000010000siXQKl0rr91000f55c8Xg0@@D72lkbi5=-{L"),
            Ok(VectorLocation::Inline)
        );
        // The example of the Delta protocol.
        let name = "deletion_vector_d2c639aa-8816-431a-aaf6-d3fe2512ff61.bin";
        assert_eq!(
            resolve("u", "ab^-aqEH.-t@S}K{vb[*k^"),
            Ok(VectorLocation::Object(format!("t/ab/{name}")))
        );
        assert_eq!(
            resolve("u", "^-aqEH.-t@S}K{vb[*k^"),
            Ok(VectorLocation::Object(format!("t/{name}")))
        );
        assert_eq!(resolve("p", "s3://lake/t/x.bin"), Ok(VectorLocation::Object("t/x.bin".into())));
        assert!(resolve("p", "s3://lake/other/x.bin").is_err());
        for bad in [
            "",
            "short",
            "../../..^-aqEH.-t@S}K{vb[*k^",
            "é^-aqEH.-t@S}K{vb[*k^",
            "//x/^-aqEH.-t@S}K{vb[*k^",
        ] {
            let got = resolve("u", bad);
            assert!(
                !matches!(&got, Ok(VectorLocation::Object(key)) if !key.starts_with("t/")),
                "{got:?}"
            );
        }
        assert!(resolve("z", "x").is_err());
    }

    proptest! {
        #[test]
        fn nothing_leads_out(path in ".{0,80}") {
            let table = TableRef::new("lake", "t");
            if let Ok(key) = table.resolve(&path) {
                prop_assert!(key.starts_with("t/") && !key.split('/').any(|p| p == ".."));
            }
        }
    }
}
