//! The listings of a node: each is built once for all who wait for it, and all share one memory limit.

use super::blocks::{BlockKey, Builder, Listing};
use super::{ListingId, Subject};
use crate::changes::{Change, Changed};
use crate::error::Error;
use crate::kernel::FileAction;
use crate::reader::TableReader;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use uuid::Uuid;

/// Listings that are kept, however small. They are searched one by one.
const LISTINGS_MAX: usize = 256;
/// A listing gets this part of the limit even when open responses hold all of it.
const GUARANTEED_PART: usize = 32;

type Build = Shared<BoxFuture<'static, Result<Arc<Listing>, Error>>>;

pub(crate) struct Listings {
    bytes_max: usize,
    /// Of all listings: cached, being built, or held by a response.
    bytes: AtomicUsize,
    /// The most recently used one last.
    cached: Mutex<VecDeque<Arc<Listing>>>,
    builds: Mutex<HashMap<ListingId, Build>>,
}

/// The memory of one listing.
pub(super) struct Reservation {
    of: std::sync::Weak<Listings>,
    bytes: usize,
}

impl Reservation {
    /// Sets its size, and evicts other listings for it. `false` when that is more than it may have.
    pub(super) fn resize(&mut self, bytes: usize) -> bool {
        let Some(listings) = self.of.upgrade() else {
            return true;
        };
        listings.bytes.fetch_add(bytes, Relaxed);
        let before = std::mem::replace(&mut self.bytes, bytes);
        listings.bytes.fetch_sub(before, Relaxed);
        if bytes > listings.bytes_max / 4 * 3 {
            return false;
        }
        while listings.bytes.load(Relaxed) > listings.bytes_max {
            let mut cached = listings.cached.lock();
            let is_unused = |listing: &Arc<Listing>| Arc::strong_count(listing) == 1;
            let Some(oldest) = cached.iter().position(is_unused) else {
                return bytes <= listings.bytes_max / GUARANTEED_PART;
            };
            cached.remove(oldest);
        }
        true
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Some(listings) = self.of.upgrade() {
            listings.bytes.fetch_sub(self.bytes, Relaxed);
        }
    }
}

impl Listings {
    pub(crate) fn new(bytes_max: u64) -> Arc<Self> {
        Arc::new(Self {
            bytes_max: usize::try_from(bytes_max).unwrap_or(usize::MAX),
            bytes: AtomicUsize::new(0),
            cached: Mutex::default(),
            builds: Mutex::default(),
        })
    }

    fn find(&self, is_wanted: impl Fn(&Listing) -> bool) -> Option<Arc<Listing>> {
        let mut cached = self.cached.lock();
        let at = cached.iter().rposition(|listing| is_wanted(listing))?;
        let listing = cached.remove(at)?;
        cached.push_back(Arc::clone(&listing));
        Some(listing)
    }

    fn finish(&self, id: ListingId, built: Option<&Arc<Listing>>) {
        let mut builds = self.builds.lock();
        builds.remove(&id);
        let mut cached = self.cached.lock();
        match built {
            Some(listing) => cached.push_back(Arc::clone(listing)),
            // Its subject may refer to log files that are gone.
            None => cached.retain(|listing| listing.id != id),
        }
        if cached.len() > LISTINGS_MAX {
            cached.pop_front();
        }
        metrics::gauge!("lakeport_sharing_snapshot_cache_bytes", "kind" => "listings")
            .set(self.bytes.load(Relaxed) as f64);
    }
}

impl TableReader {
    /// What a cached listing lists, so that a page need not open the table again.
    pub fn listed(&self, id: ListingId) -> Option<Subject> {
        let listing = self.listings.find(|listing| listing.id == id)?;
        Some(listing.subject.clone())
    }

    /// A listing that covers a block. Its scan goes on when the caller is dropped.
    pub(super) async fn listing(
        self: &Arc<Self>,
        id: ListingId,
        subject: &Subject,
        wanted: BlockKey,
        client: Uuid,
    ) -> Result<Arc<Listing>, Error> {
        loop {
            let build = {
                let mut builds = self.listings.builds.lock();
                let covers = |listing: &Listing| listing.id == id && listing.covers(wanted);
                if let Some(listing) = self.listings.find(covers) {
                    return Ok(listing);
                }
                let start = || self.start_build(id, subject.clone(), wanted, client);
                builds.entry(id).or_insert_with(start).clone()
            };
            let listing = build.await?;
            if listing.covers(wanted) {
                return Ok(listing);
            }
        }
    }

    fn start_build(
        self: &Arc<Self>,
        id: ListingId,
        subject: Subject,
        wanted: BlockKey,
        client: Uuid,
    ) -> Build {
        metrics::counter!("lakeport_sharing_snapshot_cache_misses_total", "kind" => "listing")
            .increment(1);
        let lost =
            || Error::Internal { what: "listing the table's files ended unexpectedly".to_owned() };
        let reader = Arc::clone(self);
        let party = lakeport_fair_queue::Party::current();
        let task = self.handle.spawn(async move {
            let build = AssertUnwindSafe(party.scope(reader.build(id, subject, wanted, client)));
            let built = build.catch_unwind().await.unwrap_or_else(|_| Err(lost()));
            let built = built.map(Arc::new);
            reader.listings.finish(id, built.as_ref().ok());
            built
        });
        let built = task.map(move |joined| joined.unwrap_or_else(|_| Err(lost())));
        built.boxed().shared()
    }

    async fn build(
        self: &Arc<Self>,
        id: ListingId,
        subject: Subject,
        wanted: BlockKey,
        client: Uuid,
    ) -> Result<Listing, Error> {
        let memory = Reservation { of: Arc::downgrade(&self.listings), bytes: 0 };
        let mut builder = Builder::new(id, subject.clone(), wanted, memory)?;
        match &subject {
            Subject::Snapshot(snapshot) => {
                let mut files = self.files_for(snapshot, client).await?;
                let mut uses_vectors = false;
                while let Some(batch) = files.next().await.transpose()? {
                    uses_vectors |= batch.rows().any(|row| row.deletion_vector().is_some());
                    builder.add(Change {
                        version: snapshot.version,
                        timestamp: snapshot.timestamp.unwrap_or_default(),
                        what: Changed::Files(FileAction::Add, Box::new(batch)),
                    })?;
                    tokio::task::yield_now().await;
                }
                snapshot.uses_vectors.get_or_init(|| uses_vectors);
            }
            Subject::Commits(commits, _) => {
                let mut changes = self.changes_for(commits, client).await?;
                while let Some(change) = changes.next().await.transpose()? {
                    builder.add(change)?;
                    tokio::task::yield_now().await;
                }
            }
        }
        builder.finish()
    }
}
