//! Finds the copy of a table by its UUID, and gives it the name that the table has in the source.

use super::table::Origin;
use crate::catalogs::CONCURRENCY;
use crate::catalogs::pointer::Pointer;
use crate::catalogs::source::Item;
use crate::catalogs::target::Target;
use crate::mirror::Mirror;
use crate::mirror::folder::Folder;
use crate::mirror::rounds::Stop;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_client::{ClientError, Context};
use lakeport_table_read::TableRef;
use std::collections::HashMap;
use tokio::sync::Mutex;

/// The names of the warehouse's tables, by [`key_of`]. They are read when a table is first missed under its name.
type Names = Option<HashMap<String, Item>>;

pub(super) struct Warehouse {
    pub(super) target: Target,
    /// Is also held while tables are renamed, since two of them may exchange their names.
    names: Mutex<Names>,
}

/// A table of the warehouse.
pub(super) struct Registered {
    pub(super) name: Item,
    pub(super) pointer: Pointer,
}

/// A table of format version 1 without a UUID is known by its location.
fn key_of(table: &Pointer) -> &String {
    table.uuid.as_ref().unwrap_or(&table.location)
}

impl Warehouse {
    pub(super) async fn open(
        context: &Context,
        alias: &str,
        name: String,
    ) -> Result<Self, ClientError> {
        let target = Target::open(context.catalog(alias)?, name).await?;
        Ok(Self { target, names: Mutex::default() })
    }

    pub(super) fn folder<'a>(
        &self,
        mirror: &'a Mirror<'a>,
        table: &Pointer,
    ) -> Result<Folder<'a>, ClientError> {
        let bucket = &self.target.warehouse;
        let prefix = table.location.strip_prefix(&format!("s3://{bucket}/"));
        let place =
            TableRef::new(bucket, prefix.ok_or_else(|| Stop::Outside.because(&table.file))?);
        let folder = Folder::new(mirror, place.clone(), place);
        folder.source.relative(&table.file)?;
        Ok(folder)
    }

    /// Records the name of a new copy.
    pub(super) async fn note(&self, table: &Pointer, name: &Item) {
        if let Some(names) = self.names.lock().await.as_mut() {
            names.insert(key_of(table).clone(), name.clone());
        }
    }

    pub(super) async fn forget_names(&self) {
        *self.names.lock().await = None;
    }

    /// Returns the copy of the source's table `theirs`, renamed to `name` if the source has given it that name. If there is
    /// none, `name` is free.
    pub(super) async fn place(
        &self,
        mirror: &Mirror<'_>,
        origin: &dyn Origin,
        theirs: &Pointer,
        name: &Item,
        is_given: bool,
    ) -> Result<Option<Registered>, ClientError> {
        // Only a table with metadata files here can have a copy, which spares new tables the search.
        let side = self.folder(mirror, theirs)?.target;
        let path = side.relative(&theirs.file)?;
        let metadata = &path[..path.rfind('/').map_or(0, |at| at + 1)];
        let may_have_copy = !Box::pin(side.list(metadata, "")).await?.is_empty();
        let occupant = self.target.pointer(name).await?;
        if !may_have_copy && occupant.is_none() {
            return Ok(None);
        }
        let mut names = self.names.lock().await;
        let copy = if may_have_copy { self.find(&mut names, theirs).await? } else { None };
        if copy.as_ref().is_some_and(|copy| !is_given || copy.name == *name) {
            return Ok(copy);
        }
        if let Some(copy) = &copy {
            self.check_mirrored(mirror, &copy.pointer).await?;
            if origin.has(&copy.name, theirs).await? {
                let message = format!("the source also has this table as {}", copy.name.dotted());
                return Err(ClientError::refused(409, "Conflict", &message)
                    .with_remedy("leave one of the two names out with --exclude"));
            }
        }
        if let Some(pointer) = self.target.pointer(name).await? {
            if theirs.is_table_of(&pointer) {
                return Ok(Some(Registered { name: name.clone(), pointer }));
            }
            let occupant = Registered { name: name.clone(), pointer };
            self.vacate(&mut names, mirror, origin, &occupant, theirs).await?;
        }
        let Some(copy) = copy else {
            return Ok(None);
        };
        self.rename(&mut names, &copy, name).await?;
        Ok(Some(Registered { name: name.clone(), ..copy }))
    }

    async fn find(
        &self,
        names: &mut Names,
        theirs: &Pointer,
    ) -> Result<Option<Registered>, ClientError> {
        // If somebody has renamed or dropped the copy since the names were read, they are read again.
        for _ in 0..2 {
            if names.is_none() {
                *names = Some(self.read_names().await?);
            }
            let Some(name) = names.as_ref().and_then(|names| names.get(key_of(theirs))).cloned()
            else {
                break;
            };
            match self.target.pointer(&name).await? {
                Some(pointer) if theirs.is_table_of(&pointer) => {
                    return Ok(Some(Registered { name, pointer }));
                }
                _ => *names = None,
            }
        }
        Ok(None)
    }

    async fn read_names(&self) -> Result<HashMap<String, Item>, ClientError> {
        let loads = stream::iter(self.target.tables().await?).map(|name| async move {
            match self.target.pointer(&name).await {
                Ok(pointer) => Ok((name, pointer)),
                Err(error) if error.exit_code() == 3 => Err(error),
                // Another table that can't be loaded does not stop this one. The catalog refuses a UUID that it has already.
                Err(_) => Ok((name, None)),
            }
        });
        let mut loads = loads.buffer_unordered(CONCURRENCY);
        let mut names = HashMap::new();
        while let Some((name, pointer)) = loads.try_next().await? {
            if let Some(pointer) = pointer {
                names.extend(pointer.uuid.map(|uuid| (uuid, name.clone())));
                names.insert(pointer.location, name);
            }
        }
        Ok(names)
    }

    async fn check_mirrored(&self, mirror: &Mirror<'_>, copy: &Pointer) -> Result<(), ClientError> {
        if let Ok(folder) = self.folder(mirror, copy)
            && Box::pin(folder.is_mirrored(&folder.target.relative(&copy.file)?)).await?
        {
            return Ok(());
        }
        Err(Stop::LocalWrite.because(&copy.file))
    }

    /// Frees the name of a table that the source has renamed, for the source's table `theirs`.
    async fn vacate(
        &self,
        names: &mut Names,
        mirror: &Mirror<'_>,
        origin: &dyn Origin,
        occupant: &Registered,
        theirs: &Pointer,
    ) -> Result<(), ClientError> {
        let is_elsewhere = occupant.pointer.location != theirs.location;
        if is_elsewhere && mirror.args.catalog.is_none() && mirror.args.catalog_export.is_none() {
            let message = format!(
                "the name {} belongs to the table in {}",
                occupant.name.dotted(),
                occupant.pointer.location
            );
            return Err(ClientError::refused(409, "NameTaken", &message).with_remedy(
                "rename that table with `lakeport table rename`, or mirror this folder once with --name NAMESPACE.TABLE",
            ));
        }
        self.check_mirrored(mirror, &occupant.pointer).await?;
        let Some(mut name) =
            origin.name_of(&occupant.pointer).await?.filter(|name| *name != occupant.name)
        else {
            return Err(Stop::Rebuilt.because("the two have different UUIDs"));
        };
        if self.target.load(&name).await?.is_some() {
            // Its own round takes it on from here.
            let hash = blake3::hash(key_of(&occupant.pointer).as_bytes());
            name = Item {
                name: Some(format!("renaming_{}", &hash.to_hex()[..16])),
                ..occupant.name.clone()
            };
        }
        self.rename(names, occupant, &name).await
    }

    async fn rename(
        &self,
        names: &mut Names,
        table: &Registered,
        to: &Item,
    ) -> Result<(), ClientError> {
        self.target.create_namespace(&to.levels).await?;
        Box::pin(self.target.rename(&table.name, to)).await?;
        if let Some(names) = names {
            for key in [key_of(&table.pointer), &table.pointer.location] {
                names.insert(key.clone(), to.clone());
            }
        }
        Ok(())
    }
}
