//! Remembers which sets of files some credentials have just opened.
//!
//! Finding the set for a download means resolving the published version, the table's metadata and the recipient's chain.
//! An engine sends many downloads in a row, so only the first one of each second does that.
//!
//! **Invariant:** a set is used only under the [`Basis`] on which it was found, and for at most [`KEPT`].

use lakeport_gateway::Grant;
use lakeport_table_read::TableSnapshot;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// Bounds the effect of what changes with time alone, such as the version that a delayed share publishes.
const KEPT: Duration = Duration::from_secs(1);
const CREDENTIALS_MAX: usize = 4_096;
/// The most sets of one credential. A chain has one for each of its 256 links.
const SETS_MAX: usize = 512;

/// The files of a version or a snapshot that recipients may read.
pub(crate) trait OpenedFiles: Send + Sync {
    /// Whether it has the stored file or the manifest with this key.
    fn has_file(&self, _key: &str) -> bool {
        false
    }

    /// Returns the path that downloads the splice or the copy with this name.
    fn replacement(&self, _name: &str) -> Option<&str> {
        None
    }
}

pub(crate) type FileSets = Arc<Vec<Arc<dyn OpenedFiles>>>;

/// The state from which the files of some credentials follow.
#[derive(Clone)]
pub(crate) struct Basis {
    /// Covers the share, the recipient's chain, and the catalog with the commits of Iceberg tables.
    pub(crate) control_index: u64,
    /// The latest snapshot of a Delta table. Any change to the log gives another one.
    pub(crate) log: Weak<TableSnapshot>,
}

impl Basis {
    fn is(&self, other: &Self) -> bool {
        self.control_index == other.control_index && self.log.ptr_eq(&other.log)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Credentials {
    token: Uuid,
    table: Uuid,
    pin: u64,
}

impl Credentials {
    pub(crate) fn of(grant: &Grant) -> Self {
        Self { token: grant.token_id, table: grant.table_id, pin: grant.commit_order }
    }
}

struct Opened {
    basis: Basis,
    sets: FileSets,
}

struct Period {
    began: Instant,
    opened: HashMap<Credentials, Opened>,
}

impl Period {
    fn new() -> Self {
        Self { began: Instant::now(), opened: HashMap::new() }
    }

    /// Returns the sets of this period, after beginning a new one if it has ended.
    fn current(&mut self) -> &mut HashMap<Credentials, Opened> {
        if self.began.elapsed() >= KEPT || self.opened.len() > CREDENTIALS_MAX {
            *self = Self::new();
        }
        &mut self.opened
    }
}

pub(crate) struct RecentlyOpened(Mutex<Period>);

impl RecentlyOpened {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(Period::new()))
    }

    pub(crate) fn get(&self, credentials: Credentials, basis: &Basis) -> FileSets {
        let mut period = self.0.lock();
        let opened = period.current().get(&credentials).filter(|opened| opened.basis.is(basis));
        opened.map(|opened| Arc::clone(&opened.sets)).unwrap_or_default()
    }

    /// Records a set. `basis` must have been read before the set was looked for.
    pub(crate) fn add(&self, credentials: Credentials, basis: &Basis, files: Arc<dyn OpenedFiles>) {
        let new = || Opened { basis: basis.clone(), sets: FileSets::default() };
        let mut period = self.0.lock();
        let opened = period.current().entry(credentials).or_insert_with(new);
        if !opened.basis.is(basis) || opened.sets.len() == SETS_MAX {
            *opened = new();
        }
        Arc::make_mut(&mut opened.sets).push(files);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct NoFiles;

    impl OpenedFiles for NoFiles {}

    #[tokio::test(start_paused = true)]
    async fn a_set_ends_with_its_basis_and_after_a_second() {
        let basis = |control_index| Basis { control_index, log: Weak::new() };
        let own = Credentials { token: Uuid::from_u128(1), table: Uuid::from_u128(2), pin: 3 };
        let recent = RecentlyOpened::new();
        recent.add(own, &basis(7), Arc::new(NoFiles));
        assert_eq!(recent.get(own, &basis(7)).len(), 1);
        assert!(recent.get(own, &basis(8)).is_empty());
        for other in [
            Credentials { token: Uuid::nil(), ..own },
            Credentials { table: Uuid::nil(), ..own },
            Credentials { pin: 4, ..own },
        ] {
            assert!(recent.get(other, &basis(7)).is_empty());
        }
        recent.add(own, &basis(8), Arc::new(NoFiles));
        assert_eq!(recent.get(own, &basis(8)).len(), 1, "the set of the earlier basis is dropped");
        tokio::time::advance(KEPT).await;
        assert!(recent.get(own, &basis(8)).is_empty());
    }
}
