//! The tables of a REST catalog as sources.

use super::advance::GoingBack;
use super::table::{IcebergTable, Latest, Origin};
use super::warehouse::Warehouse;
use crate::catalogs::CONCURRENCY;
use crate::catalogs::connection::SourceArgs;
use crate::catalogs::pointer::Pointer;
use crate::catalogs::selection::Selection;
use crate::catalogs::source::{Item, Kind, Listing, Source};
use crate::mirror::rounds::{Round, Stop};
use crate::mirror::{Found, Mirror};
use async_trait::async_trait;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_client::credentials::Renew;
use lakeport_client::error::optional;
use lakeport_client::s3::S3;
use lakeport_client::{ClientError, Context};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

pub(in crate::mirror) struct Catalogs {
    source: Arc<Source>,
    warehouse: Rc<Warehouse>,
    going_back: GoingBack,
    selection: OnceCell<Selection>,
    /// The namespaces that the warehouse is known to have.
    namespaces: RefCell<BTreeSet<Item>>,
    /// The names of the source's tables by UUID, and when their reading began. They are read when a name is found taken.
    names: RefCell<Option<(Instant, HashMap<String, Item>)>>,
}

struct CatalogTable<'a> {
    mirror: &'a Mirror<'a>,
    catalogs: &'a Catalogs,
    item: Item,
    /// When the table was found, or last current. Names that were read since then know of what has taken its name.
    seen_at: Cell<Instant>,
}

struct Vendor {
    source: Arc<Source>,
    item: Item,
}

impl Catalogs {
    pub(in crate::mirror) async fn open(
        args: &SourceArgs,
        context: &Context,
        alias: &str,
        warehouse: String,
    ) -> Result<Self, ClientError> {
        Ok(Self {
            warehouse: Rc::new(Warehouse::open(context, alias, warehouse).await?),
            source: Arc::new(Source::open(args, context).await?),
            going_back: if args.is_nessie() { GoingBack::Freely } else { GoingBack::Never },
            selection: OnceCell::new(),
            namespaces: RefCell::default(),
            names: RefCell::default(),
        })
    }

    /// Lists the selected tables, creates their namespaces, and names what is skipped.
    pub(in crate::mirror) async fn discover<'a>(
        &'a self,
        mirror: &'a Mirror<'a>,
        selection: &Selection,
        is_first: bool,
    ) -> Result<Found<'a>, ClientError> {
        let listing = self.source.items(self.selection.get_or_init(|| selection.clone())).await?;
        if is_first {
            selection.check_found(&listing.items)?;
            listing.warn_of(Kind::Namespace, mirror.context);
        }
        let Listing { items, unlisted } = listing;
        for one in unlisted.into_iter().filter(|one| one.kind == Kind::Table) {
            let remedy = "give the source's credentials the right to list it, or name its tables with --identifiers";
            mirror.skip(&one.namespace, &one.error.with_remedy(remedy))?;
        }
        let mut found: Found<'a> = Vec::new();
        for item in items {
            let name = item.dotted();
            match item.kind {
                _ if mirror.excludes(&name) => {}
                Kind::Namespace => Box::pin(self.create_namespace(mirror, item)).await?,
                Kind::Table => {
                    let origin = CatalogTable {
                        mirror,
                        catalogs: self,
                        item,
                        seen_at: Cell::new(Instant::now()),
                    };
                    found.push((
                        name,
                        IcebergTable::boxed(mirror, Rc::clone(&self.warehouse), origin),
                    ));
                }
                Kind::View => {
                    let why = ClientError::refused(
                        409,
                        "UnsupportedFormat",
                        "it is a view, and only tables are mirrored",
                    );
                    let remedy = "copy its folder with `lakeport cp --recursive` and run `lakeport table migrate` for it";
                    // One that was migrated is not missing.
                    if self.warehouse.target.load(&item).await.ok().flatten().is_none() {
                        mirror.skip(&name, &why.with_remedy(remedy))?;
                    }
                }
            }
        }
        Ok(found)
    }

    async fn create_namespace(&self, mirror: &Mirror<'_>, item: Item) -> Result<(), ClientError> {
        let target = &self.warehouse.target;
        if self.namespaces.borrow().contains(&item) {
            return Ok(());
        }
        if target.load(&item).await?.is_none() {
            let mut step = target.plan(item.clone(), self.source.load(&item).await).await?;
            target.apply(&mut step).await?;
            // A table that was renamed into it may have created it meanwhile.
            if let Some(error) = step.error.filter(|error| error.code() != "AlreadyExistsException")
            {
                return mirror.skip(&item.dotted(), &error);
            }
        }
        self.namespaces.borrow_mut().insert(item);
        Ok(())
    }

    async fn pointer(&self, table: &Item) -> Result<Option<Pointer>, ClientError> {
        let loaded = optional(self.source.load(table).await)?;
        loaded.map(|loaded| Pointer::of(&loaded, Kind::Table)).transpose()
    }

    /// Returns `None` also for a table that may not be loaded.
    async fn visible(&self, table: &Item) -> Result<Option<Pointer>, ClientError> {
        match self.pointer(table).await {
            Err(error) if error.exit_code() != 3 => Ok(None),
            loaded => loaded,
        }
    }

    async fn read_names(&self) -> Result<(), ClientError> {
        let began = Instant::now();
        let Some(selection) = self.selection.get() else {
            return Ok(());
        };
        let items = self.source.items(selection).await?.items;
        let loads = stream::iter(items.into_iter().filter(|item| item.kind == Kind::Table)).map(
            |item| async move {
                let uuid = self.visible(&item).await?.and_then(|pointer| pointer.uuid);
                Ok::<_, ClientError>(uuid.map(|uuid| (uuid, item)))
            },
        );
        let names: Vec<_> = loads.buffer_unordered(CONCURRENCY).try_collect().await?;
        self.names.replace(Some((began, names.into_iter().flatten().collect())));
        Ok(())
    }
}

#[async_trait(?Send)]
impl Origin for CatalogTable<'_> {
    fn name(&self) -> Result<(Item, bool), ClientError> {
        Ok((self.item.clone(), true))
    }

    async fn latest(&self, _: Option<&Pointer>, _: &Round) -> Result<Latest, ClientError> {
        let pointer = self.catalogs.pointer(&self.item).await?;
        let pointer = pointer.ok_or_else(|| Stop::Gone.because("it was dropped or renamed"))?;
        Ok(Latest { pointer, going_back: self.catalogs.going_back })
    }

    async fn has(&self, name: &Item, table: &Pointer) -> Result<bool, ClientError> {
        let other = self.catalogs.visible(name).await?;
        Ok(other.is_some_and(|other| table.is_table_of(&other))
            && !self.mirror.excludes(&name.dotted()))
    }

    async fn name_of(&self, copy: &Pointer) -> Result<Option<Item>, ClientError> {
        let names = &self.catalogs.names;
        let is_fresh = names.borrow().as_ref().is_some_and(|(at, _)| *at >= self.seen_at.get());
        if !is_fresh {
            Box::pin(self.catalogs.read_names()).await?;
        }
        let name =
            names.borrow().as_ref().and_then(|(_, names)| names.get(copy.uuid.as_ref()?).cloned());
        match name {
            Some(name) if self.has(&name, copy).await? => Ok(Some(name)),
            _ => Ok(None),
        }
    }

    async fn vended(&self) -> Option<S3> {
        let vendor = Vendor { source: Arc::clone(&self.catalogs.source), item: self.item.clone() };
        let keys = vendor.renew().await.ok()?;
        let store = self.mirror.transfer.source.store().with_session(keys);
        Some(S3::new(store.renewed_by(Arc::new(vendor))))
    }

    fn caught_up(&self) {
        self.seen_at.set(Instant::now());
    }
}

#[async_trait]
impl Renew for Vendor {
    async fn renew(&self) -> Result<[String; 3], ClientError> {
        self.source.vended_credentials(&self.item).await?.ok_or_else(|| {
            ClientError::refused(
                403,
                "AccessDenied",
                "the source catalog vends no credentials for the table",
            )
            .with_remedy("let the alias's key read the table's files")
        })
    }
}
