//! The rounds of one Iceberg table, whatever its source is.

use super::advance::{Advance, GoingBack};
use super::vacuum::Vacuum;
use super::warehouse::{Registered, Warehouse};
use crate::catalogs::pointer::Pointer;
use crate::catalogs::source::Item;
use crate::engine::is_unavailable;
use crate::mirror::Mirror;
use crate::mirror::folder::Folder;
use crate::mirror::rounds::{Identity, Round, Stop, Table};
use async_trait::async_trait;
use lakeport_client::ClientError;
use lakeport_client::s3::S3;
use std::cell::Cell;
use std::rc::Rc;

/// How many states a round tries while a writer deletes the files of each before they are copied.
const STATES_TRIED_MAX: usize = 3;

/// Where a table is mirrored from.
#[async_trait(?Send)]
pub(super) trait Origin {
    /// Returns the name for the copy, and whether the source or the user has given it. A name from a path renames nothing.
    fn name(&self) -> Result<(Item, bool), ClientError>;

    /// Returns the state to copy. `ours` is what this store has under the copy's name, which may be another table.
    async fn latest(&self, ours: Option<&Pointer>, round: &Round) -> Result<Latest, ClientError>;

    /// Whether the source has this table under that name.
    async fn has(&self, name: &Item, table: &Pointer) -> Result<bool, ClientError>;

    /// Returns the name that the source has for another table, if it still has that.
    async fn name_of(&self, copy: &Pointer) -> Result<Option<Item>, ClientError>;

    /// Returns the source's store with the credentials that it vends for this table, if it does.
    async fn vended(&self) -> Option<S3>;

    /// Takes note that the copy is current.
    fn caught_up(&self) {}
}

pub(super) struct Latest {
    pub(super) pointer: Pointer,
    pub(super) going_back: GoingBack,
}

pub(super) struct IcebergTable<'a> {
    mirror: &'a Mirror<'a>,
    warehouse: Rc<Warehouse>,
    origin: Box<dyn Origin + 'a>,
    /// The copy's name, and the source's state that it is at.
    mirrored: Option<Registered>,
    /// The source's store with vended credentials, once the alias's were refused.
    vended: Option<S3>,
    /// Whether the last round has crossed a gap.
    crossed_gap: Cell<bool>,
}

impl<'a> IcebergTable<'a> {
    pub(super) fn boxed(
        mirror: &'a Mirror<'a>,
        warehouse: Rc<Warehouse>,
        origin: impl Origin + 'a,
    ) -> Box<dyn Table + 'a> {
        let origin = Box::new(origin);
        Box::new(Self {
            mirror,
            warehouse,
            origin,
            mirrored: None,
            vended: None,
            crossed_gap: Cell::default(),
        })
    }

    fn folder(&self, table: &Pointer) -> Result<Folder<'a>, ClientError> {
        let folder = self.warehouse.folder(self.mirror, table)?;
        Ok(match &self.vended {
            Some(source) => folder.reading_with(source.clone()),
            None => folder,
        })
    }

    /// Returns whether something that has failed is worth another try, because it now has vended credentials.
    async fn gets_credentials(&mut self, error: &ClientError) -> bool {
        if error.exit_code() != 4 || is_unavailable(error) || self.vended.take().is_some() {
            return false;
        }
        self.vended = self.origin.vended().await;
        self.vended.is_some()
    }

    /// Finds the source's latest state, and the copy. Returns the copy's name with the copy.
    async fn look(&self, round: &Round) -> Result<(Latest, Item, Option<Pointer>), ClientError> {
        let (name, is_given) = self.origin.name()?;
        let known = self.mirrored.as_ref().filter(|_| !is_given).map(|copy| &copy.name);
        let name = known.cloned().unwrap_or(name);
        let ours = self.warehouse.target.pointer(&name).await?;
        let mut latest = self.origin.latest(ours.as_ref(), round).await?;
        let theirs = &latest.pointer;
        let place = self.folder(theirs)?.source.table;
        let id = theirs.uuid.clone().unwrap_or_default();
        round.identify(Identity { id, source: place.clone(), target: place });
        round.source_version.set(Some(theirs.sequence));
        if ours.as_ref().is_some_and(|ours| theirs.is_table_of(ours)) {
            return Ok((latest, name, ours));
        }
        let placed = self.warehouse.place(self.mirror, &*self.origin, theirs, &name, is_given);
        let Some(copy) = Box::pin(placed).await? else {
            return Ok((latest, name, None));
        };
        // A folder's answer depends on the state of the copy.
        if self.mirror.args.catalog.is_none() {
            latest = self.origin.latest(Some(&copy.pointer), round).await?;
        }
        Ok((latest, copy.name, Some(copy.pointer)))
    }

    async fn advance(
        &self,
        latest: &Latest,
        name: &Item,
        ours: Option<&Pointer>,
        round: &Round,
    ) -> Result<(), ClientError> {
        let theirs = &latest.pointer;
        let folder = &self.folder(theirs)?;
        let target = &self.warehouse.target;
        let advance = Advance { folder, target, name, round, crossed_gap: &self.crossed_gap };
        round.version.set(ours.map(|ours| ours.sequence));
        round.is_first_copy.set(ours.is_none());
        match ours {
            Some(ours) if ours.stands_for(&theirs.file) => Ok(()),
            Some(ours) => Box::pin(advance.follow(ours, &theirs.file, latest.going_back)).await,
            None if self.mirrored.as_ref().is_some_and(|copy| theirs.is_table_of(&copy.pointer)) => {
                Err(Stop::LocalWrite.because("it was dropped").with_remedy(
                    "bring it back with `lakeport table undrop`, or start the mirror again to copy it anew",
                ))
            }
            None => {
                let done = Box::pin(advance.first_copy(&theirs.file)).await;
                match &done {
                    Ok(()) => self.warehouse.note(theirs, name).await,
                    Err(error) if error.code() == "AlreadyExistsException" => {
                        self.warehouse.forget_names().await;
                    }
                    Err(_) => {}
                }
                done
            }
        }
    }
}

#[async_trait(?Send)]
impl Table for IcebergTable<'_> {
    async fn catch_up(&mut self, round: &Round) -> Result<(), ClientError> {
        self.crossed_gap.set(false);
        let mut tried: Vec<String> = Vec::new();
        let mut failure = None;
        loop {
            let (latest, name, ours) = Box::pin(self.look(round)).await?;
            if let Some(error) = failure.take()
                && (tried.contains(&latest.pointer.file) || tried.len() == STATES_TRIED_MAX)
            {
                return Err(error);
            }
            let Err(error) = self.advance(&latest, &name, ours.as_ref(), round).await else {
                self.mirrored = Some(Registered { name, pointer: latest.pointer });
                self.origin.caught_up();
                return Ok(());
            };
            if is_unavailable(&error) {
                tried.push(latest.pointer.file);
                failure = Some(error);
            } else if !self.gets_credentials(&error).await {
                // The remedy for these is to delete the copy, after which it is made again.
                if ours.is_some()
                    && [Stop::Rebuilt.code(), Stop::LocalWrite.code()].contains(&error.code())
                {
                    self.mirrored = None;
                }
                return Err(error);
            }
        }
    }

    async fn vacuum(&mut self, round: &Round) -> Result<(), ClientError> {
        loop {
            let Some(copy) = &self.mirrored else {
                return Ok(());
            };
            let done = {
                let vacuum = Vacuum {
                    folder: &self.folder(&copy.pointer)?,
                    target: &self.warehouse.target,
                    name: &copy.name,
                    round,
                    keeps_carried: self.crossed_gap.get(),
                };
                Box::pin(vacuum.run(&copy.pointer.file)).await
            };
            match done {
                Err(error) if self.gets_credentials(&error).await => {}
                done => return done,
            }
        }
    }
}
