//! Serves the URLs of a shared table that name no object: deletion vectors that are cut out of a file or made of an
//! Iceberg table's deletes, and the files of the rewrite cache.

use crate::granted::Granted;
use crate::open::open_source;
use crate::placeholders::download_placeholder;
use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use lakeport_gateway::{Grant, VirtualFile, VirtualFiles};
use lakeport_metadata::control::TableSource;
use lakeport_object::ReadView;
use lakeport_sharing_files::{
    Context, Copier, CopyReply, CopyRequest, ENTRIES, Entry, FILES, FORMAT, Job, Layouts, Opening,
    PLACEHOLDER_PREFIX, Plan, Resources, UnstoredFile, gone, name_of, parse_layout, read_packed,
    store_error, unavailable, unseal_entry,
};
use lakeport_sharing_history::{Chains, PromisedFiles, Versions, granted_at};
use lakeport_sharing_policy::{Arguments, Rules};
use lakeport_table_read::{
    At, Body, Error, Needs, StoreError, TableReader, VectorObject, VirtualVector,
};
use lakeport_table_store::CatalogTable;
use lakeport_table_write::Part;
use lakeport_types::{ByteRange, ErrorClass, HasClass};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// Serves the generated files of shared tables.
pub struct Downloads {
    pub(crate) resources: Arc<Resources>,
    pub(crate) copier: Arc<Copier>,
    pub(crate) layouts: Layouts,
    pub(crate) versions: Arc<Versions>,
    pub(crate) promised: Arc<PromisedFiles>,
    pub(crate) chains: Arc<Chains>,
}

/// The gateway's handle for [`Downloads`].
struct Urls(Arc<Downloads>);

#[async_trait]
impl VirtualFiles for Urls {
    async fn find(&self, grant: &Grant, path: &str) -> Result<Box<dyn VirtualFile>, ErrorClass> {
        let vector = VirtualVector::parse(path).ok_or(ErrorClass::NotFound)?;
        let Granted { view, table, .. } =
            Granted::find(&self.0.resources.cache.gateway, grant.table_id).await?;
        let reader = &self.0.resources.reader;
        let at = match &vector {
            VirtualVector::Stored { .. } => At::Latest,
            VirtualVector::Gathered { version, .. } => At::Version(*version),
        };
        let head = self.0.versions.head(&view, &table).await.map_err(|error| error.class())?;
        let promised = view.promised(&table).map_err(|error| error.class())?;
        let object = match &table.source {
            TableSource::Delta { .. } => {
                reader.open_delta_vector(&vector, ReadView::WITH_RETAINED).await
            }
            source @ TableSource::Uniform(_) => {
                let state = |found: CatalogTable<'_>| {
                    let found =
                        found.for_view(&table.options, Needs::default()).with_head(head.as_ref());
                    let mut state = found.with_promised(&promised).state(at)?;
                    if at == At::Latest {
                        state.earlier.get_or_insert_default();
                    }
                    Ok(state)
                };
                match self.0.versions.in_catalog(source, state).await {
                    Ok(state) => reader.open_vector(&state, &vector).await,
                    Err(error) => Err(error),
                }
            }
        };
        let object = object.map_err(|error| {
            tracing::warn!(%error, "a deletion vector can't be served");
            error.class()
        })?;
        // Written after the query: another file than the one that was listed.
        if grant.commit_order != 0 && object.identity > grant.commit_order {
            return Err(ErrorClass::PreconditionFailed);
        }
        let source = match (&vector, object.location()) {
            (VirtualVector::Gathered { file, .. }, _) => {
                (table.source.bucket().to_owned(), file.key.clone())
            }
            (_, location) => location.ok_or(ErrorClass::NotFound)?,
        };
        // It may be cached or retained, but it ends with its source unless that is promised.
        let exists = match reader.table_store().head(&source.0, &source.1).await {
            Err(StoreError::NotFound { .. }) => {
                let since = granted_at(&view, grant).map_err(|error| error.class())?;
                self.0.promised.is_promised(&view, &table, &source.0, &source.1, since).await
            }
            found => found.map(|_| true).map_err(Error::from),
        };
        if !exists.map_err(|error| error.class())? {
            return Err(ErrorClass::NotFound);
        }
        let reader = Arc::clone(reader);
        Ok(Box::new(VectorDownload { reader, object, source }))
    }

    async fn find_rewritten(
        &self,
        grant: &Grant,
        path: &str,
    ) -> Result<Box<dyn VirtualFile>, ErrorClass> {
        let mut table = Granted::find(&self.0.resources.cache.gateway, grant.table_id).await?;
        table.since = granted_at(&table.view, grant).map_err(|error| error.class())?;
        self.0.download(table, path).await.map_err(|error| unserved(&error))
    }
}

fn unserved(error: &Error) -> ErrorClass {
    tracing::warn!(%error, "a rewritten file can't be served");
    error.class()
}

impl Downloads {
    /// Serves the gateway's URLs of deletion vectors and rewritten files.
    pub fn virtual_files(self: &Arc<Self>) -> Arc<dyn VirtualFiles> {
        Arc::new(Urls(Arc::clone(self)))
    }

    /// Finds the file behind a [`lakeport_table_read::FileRow::rewritten_path`] that was listed for this table.
    pub async fn download(
        self: &Arc<Self>,
        granted: Granted,
        path: &str,
    ) -> Result<Box<dyn VirtualFile>, Error> {
        if let Some(name) = path.strip_prefix(PLACEHOLDER_PREFIX) {
            return Box::pin(download_placeholder(
                &self.versions,
                &self.resources.cache.gateway,
                &granted,
                name,
            ))
            .await;
        }
        let table = &granted.table;
        let (file, sealed) = match path.split_once('/') {
            Some((file, sealed)) => (file, Some(sealed)),
            None => (path, None),
        };
        let file = file.strip_suffix(".parquet");
        let (id, etag) = file.and_then(|file| file.split_once('-')).ok_or_else(|| gone(path))?;
        let name = name_of(&table.source, id);
        let is_listed = |entry: &Entry| entry.served_etag() == etag;
        let mut entry =
            sealed.and_then(|sealed| unseal_entry(&self.resources, &granted.view, id, sealed));
        if !entry.as_ref().is_some_and(is_listed) {
            entry = self.resources.cache.entry(&name).await?.map(|(entry, _)| entry);
        }
        let entry = entry.filter(is_listed);
        let copy = Listed {
            entry: entry.ok_or_else(|| gone(path))?,
            downloads: Arc::clone(self),
            id: id.to_owned(),
            name,
            granted,
            job: OnceCell::new(),
        };
        let source = &copy.entry.object;
        let Granted { view, table, since, chain_of, .. } = &copy.granted;
        if self.promised.has_source(source, view, std::slice::from_ref(table), *since).await? {
            return Ok(Box::new(Download(Arc::new(copy))));
        }
        if let Some(reader) = *chain_of {
            let dropped = self.chains.drop_unreadable_links(
                view,
                table,
                reader,
                *since,
                source.bucket.as_str(),
                source.key.as_str(),
            );
            if let Err(error) = Box::pin(dropped).await {
                tracing::warn!(%error, "failed to drop the unreadable snapshots of a shared table");
            }
        }
        Err(gone(path))
    }

    /// Writes a copy that a query on another node is going to list.
    pub(crate) async fn rewrite_for_peer(
        self: Arc<Self>,
        request: CopyRequest,
    ) -> Result<CopyReply, Error> {
        let CopyRequest { table, is_for_iceberg, id, entry, .. } = request;
        let granted = Granted {
            is_for_iceberg,
            ..Granted::find(&self.resources.cache.gateway, table).await.map_err(|_| gone(&id))?
        };
        let name = name_of(&granted.table.source, &id);
        let copy =
            Listed { downloads: Arc::clone(&self), granted, id, name, entry, job: OnceCell::new() };
        self.copier.write_here(&copy.job().await?).await
    }
}

/// Whether a listed file can never be generated again. An undecodable one can, once workers may use more memory.
fn is_final(error: &Error) -> bool {
    matches!(error.class(), ErrorClass::NotFound | ErrorClass::InvalidInput)
        && !matches!(error, Error::Undecodable { .. })
}

/// A rewritten file that a URL names.
struct Listed {
    downloads: Arc<Downloads>,
    granted: Granted,
    id: String,
    /// In the cache.
    name: String,
    entry: Entry,
    /// A download may need it for each row group.
    job: OnceCell<Arc<Job>>,
}

/// A listed file whose source is still there.
struct Download(Arc<Listed>);

impl Listed {
    async fn own_rules(&self) -> Result<Rules, Error> {
        let Granted { view, share, table, is_for_iceberg, .. } = &self.granted;
        let source = &self.entry.source;
        // Another share, with other conditions, may have written the entry.
        let arguments = Arguments {
            are_partial: source.decision.is_some() || (source.trim.is_some() && !source.is_split),
            ..self.entry.arguments.clone()
        };
        let rules = self.downloads.versions.rules(view, *share, table, arguments).await?;
        let is_trimmed = source.trim.is_some();
        Ok(if *is_for_iceberg && !is_trimmed { rules.for_iceberg() } else { rules })
    }

    async fn job_at(&self, at: At) -> Result<Arc<Job>, Error> {
        let options = self.own_rules().await?;
        let (mut context, snapshot) = open_source(
            &self.downloads.versions,
            &self.downloads.resources,
            &self.granted.table.source,
            &options,
            at,
        )
        .await?;
        // Changes are listed with the plan of the latest version, which is opened without the retained files of earlier
        // ones. The id covers the source's commit order, so no other object can take its place.
        let retains = self.granted.view.share_history().is_some() && !options.promised.is_empty();
        if retains && snapshot.table.files_view == ReadView::Live {
            let retained = snapshot.table.with_views(ReadView::Live, ReadView::WITH_RETAINED);
            context = Context::new(
                &self.downloads.resources,
                &self.granted.table.source,
                &options,
                &snapshot.with_files_of(&retained),
            );
        }
        // A promised source stays retained when its key is written again.
        let listed = retains.then_some(self.entry.object.identity);
        let plan = Arc::new(Plan::of(&snapshot, &options)?);
        let found = context.find_listed(&self.entry.source, listed).await?;
        let job = Job::of_object(&context, &plan, self.entry.source.clone(), found).await?;
        let is_listed = job.id == self.id || (self.entry.is_spliced && job.is_spliced_as(&self.id));
        if is_listed { Ok(job) } else { Err(gone(&self.id)) }
    }

    async fn job(&self) -> Result<Arc<Job>, Error> {
        if self.entry.format != FORMAT {
            return Err(gone(&self.id));
        }
        let plan = || {
            Box::pin(async {
                match self.job_at(At::Version(self.entry.version)).await {
                    Err(error) if is_final(&error) => self.job_at(At::Latest).await,
                    job => job,
                }
            })
        };
        self.job.get_or_try_init(plan).await.cloned()
    }

    /// Deletes the entry of a file that can't be generated again, so that the next query lists a new one. An entry of another
    /// format stays: during an upgrade, other nodes still serve it.
    async fn drop_entry(&self) -> Result<(), Error> {
        let cache = &self.downloads.resources.cache;
        if self.entry.format == FORMAT && cache.head(ENTRIES, &self.name).await?.is_some() {
            cache.delete(ENTRIES, &self.name).await?;
        }
        Ok(())
    }

    /// Writes an evicted file again.
    async fn restore(&self) -> Result<Entry, Error> {
        match async { self.downloads.copier.ensure(&self.job().await?, true).await }.await {
            Ok(entry) if entry.etag == self.entry.etag => Ok(entry),
            // Another release writes other bytes than those whose size was listed.
            Ok(_) => Err(gone(&self.id)),
            Err(error) => {
                if is_final(&error) {
                    self.drop_entry().await?;
                }
                Err(error)
            }
        }
    }

    /// A range of the file, from where `entry` has it. `None` if it was evicted.
    async fn cached_body(&self, entry: &Entry, range: &Range<u64>) -> Result<Option<Body>, Error> {
        if let Some(pack) = &entry.pack {
            return read_packed(&self.downloads.resources, pack, entry.size, range).await;
        }
        let found = self.downloads.resources.cache.get(FILES, &self.name, range.clone()).await?;
        Ok(found.filter(|(info, _)| info.etag == entry.etag).map(|(_, body)| body))
    }

    async fn stored_body(&self, range: Range<u64>) -> Result<Body, Error> {
        if let Some(body) = self.cached_body(&self.entry, &range).await? {
            return Ok(body);
        }
        let restored = self.restore().await?;
        let body = self.cached_body(&restored, &range).await?;
        body.ok_or_else(|| unavailable("a file was evicted before it could be read"))
    }

    async fn layout(self: &Arc<Self>) -> Result<Arc<[Part]>, Error> {
        let Some(patched) = self.entry.patched else {
            return self.job().await?.spliced_parts(&self.entry.etag).await;
        };
        let body = self.written_body(patched.layout_start..self.entry.size).await?;
        parse_layout(&body.try_collect::<Vec<_>>().await?.concat())
    }

    fn open_patch(self: Arc<Self>, range: Range<u64>) -> Opening {
        Box::pin(async move { self.written_body(range).await.map_err(store_error) })
    }

    async fn spliced_body(self: &Arc<Self>, range: Range<u64>) -> Result<Body, Error> {
        let this = Arc::clone(self);
        let open_patch = move |range| Arc::clone(&this).open_patch(range);
        let body = self
            .downloads
            .layouts
            .read(
                &self.downloads.resources.reader,
                self.id.as_str(),
                &self.entry,
                Box::pin(self.layout()),
                open_patch,
                range,
            )
            .await;
        if body.as_ref().is_err_and(is_final) {
            self.drop_entry().await?;
        }
        body
    }

    async fn body(self: &Arc<Self>, range: Range<u64>) -> Result<Body, Error> {
        if self.entry.is_spliced || self.entry.patched.is_some() {
            Box::pin(self.spliced_body(range)).await
        } else {
            self.written_body(range).await
        }
    }

    /// Reads a range of its copy or its patch.
    async fn written_body(self: &Arc<Self>, range: Range<u64>) -> Result<Body, Error> {
        let this = Arc::clone(self);
        let job = Box::pin(async move { this.job().await });
        let unstored = UnstoredFile::new(&self.downloads.resources, &self.id, &self.entry, job);
        if unstored.is_in_memory(&range) {
            return Box::pin(unstored.read(range)).await;
        }
        match Box::pin(self.stored_body(range.clone())).await {
            Err(Error::Store(StoreError::Unavailable { what })) => {
                tracing::debug!(what, "serving a rewritten file without the cache");
                Box::pin(unstored.read(range)).await
            }
            body => body,
        }
    }
}

#[async_trait]
impl VirtualFile for Download {
    fn size(&self) -> u64 {
        self.0.entry.served_size()
    }

    fn source(&self) -> (&str, &str) {
        (&self.0.entry.object.bucket, &self.0.entry.object.key)
    }

    async fn read(
        &self,
        range: ByteRange,
    ) -> Result<BoxStream<'static, io::Result<Bytes>>, ErrorClass> {
        let body = self.0.body(range.start..range.end).await;
        let body = body.map_err(|error| unserved(&error))?;
        Ok(body.map(|piece| piece.map_err(io::Error::other)).boxed())
    }
}

struct VectorDownload {
    reader: Arc<TableReader>,
    object: VectorObject,
    source: (String, String),
}

#[async_trait]
impl VirtualFile for VectorDownload {
    fn size(&self) -> u64 {
        self.object.size
    }

    fn source(&self) -> (&str, &str) {
        (&self.source.0, &self.source.1)
    }

    async fn read(
        &self,
        range: ByteRange,
    ) -> Result<BoxStream<'static, io::Result<Bytes>>, ErrorClass> {
        let body = self.reader.read_vector(&self.object, range.start..range.end);
        let body = body.await.map_err(|error| error.class())?;
        Ok(body.map(|piece| piece.map_err(io::Error::other)).boxed())
    }
}
