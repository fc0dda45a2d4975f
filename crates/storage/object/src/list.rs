use crate::bucket::BucketHandle;
use crate::engine::Engine;
use crate::error::Error;
use crate::limits::MAX_PAGE;
use crate::object_info::ObjectInfo;
use futures::future::BoxFuture;
use lakeport_env::Mutant;
use lakeport_proto::index::{self, answer, query};

/// Questions asked for one page of a client when the group's scan budget ends them early. Beyond it
/// the page is given out short, and says that there is more.
const ROUNDS_PER_PAGE: usize = 16;

#[derive(Clone, Debug)]
pub struct ListObjects<'a> {
    pub bucket: &'a BucketHandle,
    pub prefix: String,
    /// Keys that have this behind the prefix are rolled up into common prefixes.
    pub delimiter: String,
    /// Only what comes behind this key or common prefix.
    pub after: String,
    /// At most so many keys and common prefixes; never more than 1,000.
    pub max_keys: u32,
}

impl<'a> ListObjects<'a> {
    /// The first page of all keys with a prefix, without a delimiter.
    pub fn new(bucket: &'a BucketHandle, prefix: String, max_keys: u32) -> Self {
        Self { bucket, prefix, delimiter: String::new(), after: String::new(), max_keys }
    }
}

/// Objects and common prefixes, each in the order of UTF-8 bytes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ObjectsPage {
    /// Current versions, without headers, metadata and tags.
    pub objects: Vec<ObjectInfo>,
    pub common_prefixes: Vec<String>,
    /// What the next page comes behind; `None` when there is no more. A page that is not full may
    /// still be followed by another.
    pub next_after: Option<String>,
    /// Of the Delta log that the prefix is in. Only [`Engine::scan_objects`] sets it.
    pub log_revision: index::LogRevision,
}

impl ObjectsPage {
    fn len(&self) -> usize {
        self.objects.len() + self.common_prefixes.len()
    }
}

#[derive(Clone, Debug)]
pub struct ListVersions<'a> {
    pub bucket: &'a BucketHandle,
    pub prefix: String,
    /// Keys that have this behind the prefix are rolled up.
    pub delimiter: String,
    /// Only keys behind this one,
    pub key_marker: String,
    /// or of this very key the versions behind this one.
    pub version_marker: String,
    /// At most so many; never more than 1,000.
    pub max_keys: u32,
}

/// Versions and delete markers in the order of keys, newest first within a key.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct VersionsPage {
    /// The versions, without headers, metadata and tags.
    pub versions: Vec<ObjectInfo>,
    pub common_prefixes: Vec<String>,
    /// Key and version behind which the next page begins; `None` when there is no more.
    pub next: Option<(String, String)>,
}

impl Engine {
    /// Lists current versions. Holds every key acknowledged before the call and none deleted before
    /// it. A listing is complete or an error.
    pub fn list_objects<'a>(
        &'a self,
        request: &'a ListObjects<'a>,
    ) -> BoxFuture<'a, Result<ObjectsPage, Error>> {
        Box::pin(async move {
            let max_keys = request.max_keys.min(MAX_PAGE);
            let mut page = ObjectsPage::default();
            if max_keys == 0 {
                return Ok(page);
            }
            let mut after = request.after.clone();
            for _ in 0..ROUNDS_PER_PAGE {
                let missing = max_keys as usize - page.len();
                let more = self
                    .ask_for_objects(
                        request,
                        after,
                        u32::try_from(missing).unwrap_or(max_keys),
                        false,
                    )
                    .await?;
                page.objects.extend(more.objects);
                page.common_prefixes.extend(more.common_prefixes);
                page.next_after = more.next_after;
                match &page.next_after {
                    Some(next) if page.len() < max_keys as usize => after = next.clone(),
                    _ => break,
                }
            }
            if Mutant::ShortListing.is_on() {
                page.next_after = None;
            }
            Ok(page)
        })
    }

    /// Lists for the store's own use: one range scan behind `request.after`, not clamped to a
    /// client's page. `max_keys` 0 means as many as the group's scan budget allows.
    pub fn scan_objects<'a>(
        &'a self,
        request: &'a ListObjects<'a>,
    ) -> BoxFuture<'a, Result<ObjectsPage, Error>> {
        Box::pin(async move {
            self.ask_for_objects(request, request.after.clone(), request.max_keys, true).await
        })
    }

    async fn ask_for_objects(
        &self,
        request: &ListObjects<'_>,
        after: String,
        max_keys: u32,
        internal: bool,
    ) -> Result<ObjectsPage, Error> {
        let bucket = request.bucket;
        let ask = query::Kind::ListObjects(index::ListObjects {
            bucket_id: bucket.id.0,
            prefix: request.prefix.clone(),
            delimiter: request.delimiter.clone(),
            after,
            max_keys,
            internal,
            view: Self::view_of(bucket),
        });
        match self.query_listing(bucket, &ask).await? {
            answer::Kind::Objects(page) => Ok(ObjectsPage {
                objects: page.objects.into_iter().map(ObjectInfo::of_listed).collect(),
                common_prefixes: page.common_prefixes,
                next_after: page.truncated.then_some(page.next_after),
                log_revision: page.log_revision.unwrap_or_default(),
            }),
            answer::Kind::Missing(missing) => Err(Error::of_missing(&missing, bucket)),
            other => Err(Error::unexpected("Objects", &other)),
        }
    }

    pub fn list_versions<'a>(
        &'a self,
        request: &'a ListVersions<'a>,
    ) -> BoxFuture<'a, Result<VersionsPage, Error>> {
        Box::pin(async move {
            if request.max_keys == 0 {
                return Ok(VersionsPage::default());
            }
            let bucket = request.bucket;
            let ask = query::Kind::ListVersions(index::ListVersions {
                bucket_id: bucket.id.0,
                prefix: request.prefix.clone(),
                delimiter: request.delimiter.clone(),
                key_marker: request.key_marker.clone(),
                version_id_marker: request.version_marker.clone(),
                max_keys: request.max_keys.min(MAX_PAGE),
            });
            match self.query_listing(bucket, &ask).await? {
                answer::Kind::Versions(page) => Ok(VersionsPage {
                    versions: page.versions.into_iter().map(ObjectInfo::of_listed).collect(),
                    common_prefixes: page.common_prefixes,
                    next: page
                        .truncated
                        .then_some((page.next_key_marker, page.next_version_id_marker)),
                }),
                answer::Kind::Missing(missing) => Err(Error::of_missing(&missing, bucket)),
                other => Err(Error::unexpected("Versions", &other)),
            }
        })
    }
}
