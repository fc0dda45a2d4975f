//! The locations of a mirror. Copies can be added and retired while it serves requests.

use super::commit::Commit;
use super::copies::Member;
use super::location::{CopyLocation, WitnessLocation};
use super::report::CopyState;
use super::shared::{Location, Shared};
use super::witness::Witness;
use crate::Error;
use parking_lot::Mutex;
use std::ops::Index;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

/// The most distinct directories that an open store can use, which is twice the drives that a node
/// may have.
const MAX_LOCATIONS: usize = 1024;

/// An append-only list, so that a location's index stays valid and reading takes no lock.
pub(super) struct Locations {
    slots: Box<[OnceLock<Box<Location>>]>,
    len: AtomicUsize,
    adding: Mutex<()>,
}

impl Locations {
    pub(super) fn new(locations: Vec<Location>) -> Self {
        let len = locations.len();
        let mut slots: Vec<_> = locations.into_iter().map(|p| Box::new(p).into()).collect();
        slots.resize_with(MAX_LOCATIONS.max(len), OnceLock::new);
        Self { slots: slots.into(), len: AtomicUsize::new(len), adding: Mutex::new(()) }
    }

    pub(super) fn len(&self) -> usize {
        self.len.load(Ordering::Acquire)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Location> {
        (0..self.len()).map(|index| &self[index])
    }

    /// Sets whether a location should hold a copy, and adds it if its name is unknown.
    pub(super) fn set(
        &self,
        location: Arc<dyn CopyLocation>,
        is_wanted: bool,
    ) -> Result<(), Error> {
        let _adding = self.adding.lock();
        let name = location.name();
        if let Some(known) = self.iter().find(|known| known.location.name() == name) {
            known.wanted.store(is_wanted, Ordering::Release);
            return Ok(());
        }
        let slot = self.slots.get(self.len()).ok_or_else(|| Error::Open {
            store: name,
            reason: format!(
                "{MAX_LOCATIONS} directories were used since the start; restart the server"
            ),
        })?;
        let new = slot.get_or_init(|| Box::new(Location::new(location, CopyState::Blank, false)));
        new.wanted.store(is_wanted, Ordering::Release);
        self.len.fetch_add(1, Ordering::AcqRel);
        Ok(())
    }
}

impl Index<usize> for Locations {
    type Output = Location;

    fn index(&self, index: usize) -> &Location {
        self.slots[index].get().expect("an index below the length")
    }
}

impl Shared {
    /// Drops the live copies that are no longer wanted, provided that a healthy one remains.
    pub(super) fn drop_unwanted(&self, commit: &mut Commit) -> Result<(), Error> {
        // The flags are read only once, because they may change concurrently.
        let stays = |member: &&Member| self.locations[member.location].is_wanted();
        let staying: Vec<&Member> = commit.live.iter().filter(stays).collect();
        if staying.len() == commit.live.len() || staying.iter().all(|m| m.is_suspect()) {
            return Ok(());
        }
        let staying: Vec<usize> = staying.iter().map(|member| member.location).collect();
        let generation = commit.members.generation().number;
        for member in commit.live.extract_if(.., |m| !staying.contains(&m.location)) {
            self.set_state(member.location, CopyState::Stale { generation });
        }
        self.continue_without(commit, Vec::new())
    }

    /// Deletes a retired copy. If a snapshot still reads it, a later call deletes it.
    pub(super) fn discard(&self, index: usize) {
        let location = &self.locations[index];
        let name = location.location.name();
        match location.location.discard() {
            Ok(()) => {
                location.ours.store(false, Ordering::Release);
                let reason = "retired".into();
                self.set_state(index, CopyState::Absent { reason });
                tracing::info!(place = %name, "removed a surplus metadata copy");
            }
            Err(Error::InUse { .. }) => {}
            Err(error) => tracing::warn!(place = %name, %error, "failed to remove a metadata copy"),
        }
    }

    /// Starts to maintain a witness file at this location.
    pub(super) fn add_witness(&self, location: Arc<dyn WitnessLocation>) -> Result<(), Error> {
        let name = location.name();
        let found = location.read_witness()?;
        let found = found.and_then(|bytes| Witness::decode(&bytes));
        let commit = self.commit.lock();
        commit.check()?;
        if found.is_some_and(|w| w.set != commit.set || commit.members.diverged_from(w.generation))
        {
            return Err(Error::Open {
                store: name,
                reason: "its witness file belongs to another store, or to a diverged copy".into(),
            });
        }
        let mut witnesses = self.witnesses.write();
        if witnesses.iter().all(|known| known.name() != name) {
            witnesses.push(location);
        }
        drop(witnesses);
        if found != Some(commit.witness()) {
            self.update_witnesses(&commit);
        }
        Ok(())
    }
}
