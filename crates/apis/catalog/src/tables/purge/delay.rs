//! Why a purge can't finish yet, and when it is tried again.

use crate::error::Error;
use crate::location::Location;
use crate::table_files::Borrowed;
use lakeport_object::{BucketHandle, Engine, LegalHold, ListVersions, ObjectInfo};
use serde::{Deserialize, Serialize};

/// The longest wait for a retention to end, because one in governance mode may be removed earlier.
const WAIT_MS_MAX: u64 = 24 * 3_600_000;

/// How many pages of versions a drop request searches for locks before it responds.
const PAGES_MAX: usize = 20;

/// The files that a purge attempt could not delete yet.
#[derive(Debug, Default)]
pub(super) struct Blockers {
    n_locked: u64,
    n_held: u64,
    /// When the first of the retentions ends.
    first_end_ms: Option<u64>,
    /// How many files a table with unreadable metadata may use, and its name.
    unreadable: Option<(u64, String)>,
}

/// Why a purge is delayed, as its record stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Delay {
    /// Object versions under retention or a legal hold.
    pub locked_files: u64,
    pub message: String,
    /// When the attempt was made, milliseconds since the epoch.
    pub tried_ms: u64,
    /// No attempt is made before this time.
    pub retry_ms: u64,
}

impl Blockers {
    pub(super) fn is_empty(&self) -> bool {
        self.n_locked == 0 && self.unreadable.is_none()
    }

    pub(super) fn note_locked(&mut self, version: &ObjectInfo) {
        let lock = version.lock.unwrap_or_default();
        self.n_locked += 1;
        if lock.legal_hold() == LegalHold::On {
            self.n_held += 1;
        } else {
            let first = self.first_end_ms.get_or_insert(u64::MAX);
            *first = lock.retain_until_ms.min(*first);
        }
    }

    /// Counts versions that were locked after they had been listed.
    pub(super) fn note_refused(&mut self, n_versions: u64) {
        self.n_locked += n_versions;
    }

    pub(super) fn note_unreadable(&mut self, table: &str) {
        self.unreadable.get_or_insert_with(|| (0, table.to_owned())).0 += 1;
    }

    /// `None` if nothing was kept.
    pub(super) fn delay(&self, now_ms: u64) -> Option<Delay> {
        let locked = (self.n_locked > 0).then(|| {
            format!(
                "Object Lock protects {} files, {} of them by a legal hold: they are deleted when their locks end",
                self.n_locked, self.n_held
            )
        });
        let unreadable = self.unreadable.as_ref().map(|(n_files, table)| {
            format!("{n_files} files stay for now, because {}", Borrowed::unreadable_message(table))
        });
        // Only the end of a retention can be foreseen.
        let end_ms = self.first_end_ms.filter(|_| self.n_held == 0 && unreadable.is_none());
        let reasons: Vec<String> = locked.into_iter().chain(unreadable).collect();
        (!self.is_empty()).then(|| Delay {
            locked_files: self.n_locked,
            message: reasons.join("; "),
            tried_ms: now_ms,
            retry_ms: end_ms
                .map_or(now_ms, |end_ms| end_ms.min(now_ms.saturating_add(WAIT_MS_MAX))),
        })
    }
}

/// Returns a warning for the client that requested a purge, if Object Lock may delay it.
pub(super) async fn forecast(
    engine: &Engine,
    bucket: &BucketHandle,
    locations: &[Location],
) -> Result<Option<String>, Error> {
    const LATER: &str = "locked files of the table are deleted when their locks end";
    let mut n_locked = 0;
    let mut n_pages = 0;
    for location in locations.iter().filter(|_| bucket.settings.object_lock.is_some()) {
        let mut next = Some(Default::default());
        while let Some((key_marker, version_marker)) = next {
            if n_pages == PAGES_MAX {
                return Ok(Some(format!("the warehouse has Object Lock; {LATER}")));
            }
            let request = ListVersions {
                bucket,
                prefix: format!("{}/", location.key()),
                delimiter: String::new(),
                key_marker,
                version_marker,
                max_keys: super::PAGE,
            };
            let page = engine.list_versions(&request).await;
            let page = page.map_err(|error| Error::of_file(&error, &location.url()))?;
            n_locked += page.versions.iter().filter(|v| engine.is_locked(v)).count();
            (next, n_pages) = (page.next, n_pages + 1);
        }
    }
    Ok((n_locked > 0)
        .then(|| format!("Object Lock protects {n_locked} files in its locations; {LATER}")))
}
