//! One command at work: the rows as it sees them, the time, and the revision it makes.

use crate::control::keys as key;
use crate::control::read_error::ReadError;
use crate::control::rows::{lookup, scan};
use crate::machine::Overlay;
use bytes::Bytes;
use lakeport_kv::Rows;
use lakeport_proto::control::outcome::Kind as OutcomeKind;
use lakeport_proto::control::{Basis, Counters, Done, Reason, Refused};
use lakeport_types::TimestampMs;
use prost::Message;

/// Why a command goes no further. In both cases nothing of it is kept.
#[derive(Debug)]
pub(super) enum Stop {
    Refused(Refused),
    Failed(ReadError),
}

impl From<ReadError> for Stop {
    fn from(e: ReadError) -> Self {
        Self::Failed(e)
    }
}

pub(super) type Applied = Result<OutcomeKind, Stop>;

pub(super) fn refuse(reason: Reason, detail: impl Into<String>) -> Stop {
    Stop::Refused(Refused { reason: reason.into(), detail: detail.into() })
}

/// Parts of the state whose readers keep decoded copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Area {
    Map,
    Iam,
    Buckets,
    Sharing,
    /// Recipients, grants and tokens, which are part of sharing but change no shared table.
    Recipients,
    Settings,
    Keys,
    Catalog,
    /// Commits, which are part of the catalog but create, rename and drop nothing.
    Commits,
}

pub(super) struct Change<'a> {
    rows: Overlay<'a>,
    stamp: TimestampMs,
    pub(super) counters: Counters,
    revision: Option<u64>,
}

impl<'a> Change<'a> {
    pub(super) fn begin(rows: &'a Overlay<'_>, stamp: TimestampMs) -> Result<Self, Stop> {
        let counters: Option<Counters> = lookup(rows, "counters", &key::single(key::COUNTERS))?;
        let counters = counters.unwrap_or_default();
        let last = TimestampMs(counters.last_stamp_ms);
        // Committed time falls only from the future, and only once the cluster time is guarded.
        let stamp = match counters.clock {
            Some(_) => crate::clock::next_stamp(last, stamp),
            None => stamp.max(last),
        };
        Ok(Self { rows: Overlay::new(rows), stamp, counters, revision: None })
    }

    /// The counters to store; `None` when no revision was made.
    pub(super) fn finish_counters(&self) -> Option<Counters> {
        assert!(
            self.revision.is_some() || self.rows.is_empty(),
            "a change of rows makes a revision"
        );
        self.revision.map(|_| Counters { last_stamp_ms: self.stamp.0, ..self.counters })
    }

    /// The other rows that were changed.
    pub(super) fn into_changes(self) -> Vec<(Vec<u8>, Option<Bytes>)> {
        self.rows.into_changes()
    }

    pub(super) fn is_bootstrapped(&self) -> Result<bool, Stop> {
        self.exists(&key::single(key::CLUSTER))
    }

    /// Committed time of this command, in milliseconds.
    pub(super) fn now_ms(&self) -> u64 {
        self.stamp.0
    }

    /// The revision that this command makes, for a change that no reader caches.
    pub(super) fn revise_no_area(&mut self) -> u64 {
        let counters = &mut self.counters;
        *self.revision.get_or_insert_with(|| {
            counters.revision += 1;
            counters.revision
        })
    }

    /// The revision that this command makes, noted for an area. The same at each call.
    pub(super) fn revise(&mut self, area: Area) -> u64 {
        let revision = self.revise_no_area();
        let counters = &mut self.counters;
        let of_area = match area {
            Area::Map => &mut counters.map_revision,
            Area::Iam => &mut counters.iam_revision,
            Area::Buckets => &mut counters.buckets_revision,
            Area::Sharing => {
                counters.shares_revision = 0;
                &mut counters.sharing_revision
            }
            Area::Recipients => {
                // The history shows that all nodes have a feature level that knows this counter.
                if counters.shares_revision == 0 && counters.share_history.is_some() {
                    counters.shares_revision = counters.sharing_revision;
                }
                &mut counters.sharing_revision
            }
            Area::Settings => &mut counters.settings_revision,
            Area::Keys => &mut counters.keys_revision,
            Area::Catalog => {
                counters.names_revision = 0;
                &mut counters.catalog_revision
            }
            Area::Commits => {
                if counters.names_revision == 0 {
                    counters.names_revision = counters.catalog_revision;
                }
                &mut counters.catalog_revision
            }
        };
        *of_area = revision;
        revision
    }

    pub(super) fn rows(&self) -> &dyn Rows {
        &self.rows
    }

    pub(super) fn lookup<M: Message + Default>(
        &self,
        what: &'static str,
        key: &[u8],
    ) -> Result<Option<M>, Stop> {
        Ok(lookup(&self.rows, what, key)?)
    }

    /// The row under `key`; refused with `missing` when there is none.
    pub(super) fn get<M: Message + Default>(
        &self,
        what: &'static str,
        key: &[u8],
        missing: Reason,
        name: impl std::fmt::Display,
    ) -> Result<M, Stop> {
        let row = self.lookup(what, key)?;
        row.ok_or_else(|| refuse(missing, format!("{what} {name} does not exist")))
    }

    pub(super) fn exists(&self, key: &[u8]) -> Result<bool, Stop> {
        Ok(crate::control::rows::exists(&self.rows, key)?)
    }

    pub(super) fn all<M: Message + Default>(
        &self,
        what: &'static str,
        tag: u8,
    ) -> Result<Vec<M>, Stop> {
        let mut all = Vec::new();
        for (key, value) in scan(&self.rows, &[tag], None, usize::MAX)? {
            all.push(crate::control::rows::decode(what, &key, value)?);
        }
        Ok(all)
    }

    /// Number of rows whose keys begin with `prefix`, counted to `max`.
    pub(super) fn count(&self, prefix: &[u8], max: usize) -> Result<usize, Stop> {
        Ok(scan(&self.rows, prefix, None, max)?.len())
    }

    pub(super) fn put(&mut self, key: &[u8], row: &impl Message) {
        self.rows.put(key, row.encode_to_vec());
    }

    pub(super) fn put_raw(&mut self, key: &[u8], value: &[u8]) {
        self.rows.put(key, value.to_vec());
    }

    pub(super) fn delete(&mut self, key: &[u8]) {
        self.rows.delete(key);
    }

    /// Counts one more of something, up to a limit.
    pub(super) fn grow(
        &mut self,
        counter: impl Fn(&mut Counters) -> &mut u64,
        max: u64,
        what: &'static str,
    ) -> Result<(), Stop> {
        let n = counter(&mut self.counters);
        if *n >= max {
            let detail = format!("the limit of {max} {what} is reached");
            return Err(refuse(Reason::LimitReached, detail));
        }
        *n += 1;
        Ok(())
    }

    pub(super) fn shrink(&mut self, counter: impl Fn(&mut Counters) -> &mut u64) {
        let n = counter(&mut self.counters);
        *n = n.checked_sub(1).expect("what is removed was counted when it was added");
    }
}

/// Compares what a command was based on with the revision there is; `None`: there is no such row.
pub(super) fn check_basis(
    basis: Option<&Basis>,
    current: Option<u64>,
    what: &str,
) -> Result<(), Stop> {
    let Some(basis) = basis else {
        return Ok(());
    };
    match (basis.absent, basis.revision) {
        (false, 0) => Ok(()),
        (true, 0) => match current {
            None => Ok(()),
            Some(_) => Err(refuse(Reason::AlreadyExists, format!("{what} already exists"))),
        },
        (true, _) => Err(refuse(
            Reason::InvalidCommand,
            "a change can require absence or a revision, not both",
        )),
        (false, revision) if current == Some(revision) => Ok(()),
        (false, revision) => {
            let now = current.map_or("gone".to_owned(), |r| format!("at revision {r}"));
            let detail = format!("{what} was at revision {revision} and is {now}");
            Err(refuse(Reason::StaleRevision, detail))
        }
    }
}

pub(super) fn done(revision: u64) -> OutcomeKind {
    OutcomeKind::Done(Done { revision })
}
