//! Checks once whether a source file has a flaw that takes a copy: values that none of its rows has, such as other tenants'
//! categories, or dates and timestamps that a client misreads.

use crate::cache::name_of;
use crate::context::{Context, FOOTER_DEADLINE, Found};
use crate::entry::{Entry, FORMAT, SourceObject};
use crate::plan::{Plan, reads_dates};
use crate::source_file::SourceFile;
use lakeport_table_read::low_level::{Cancel, REWRITE_DEADLINE};
use lakeport_table_read::worker::{Host, Task};
use lakeport_table_read::{Error, Needs};
use lakeport_table_write::{ParquetReader, StoredFile};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Decoding a smaller file costs less than storing the result.
const STORED_BYTES_MIN: u64 = 1 << 20;

/// The flaws that a check looks for.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Flaws {
    surplus: bool,
    /// Early dates in Spark's legacy calendar.
    shifted_dates: bool,
    /// INT96 timestamps that don't fit 64-bit nanoseconds.
    wrapping_int96: bool,
    any_int96: bool,
}

impl Flaws {
    pub(crate) fn misread_by(needs: &Needs) -> Self {
        Self {
            surplus: false,
            shifted_dates: needs.misreads_legacy_calendar,
            wrapping_int96: needs.misreads_int96,
            any_int96: needs.misreads_int96_zone,
        }
    }

    /// Part of the name of a stored result. Change a number when its check becomes stricter.
    fn name(self) -> String {
        let checks = [
            (self.surplus, "surplus 1"),
            (self.shifted_dates, "calendar 1"),
            (self.wrapping_int96, "int96 range 1"),
            (self.any_int96, "int96 1"),
        ];
        let names = checks.into_iter().filter_map(|(is_wanted, name)| is_wanted.then_some(name));
        Vec::from_iter(names).join(", ")
    }

    /// Whether a file has one of them. `None` if that takes decoding it.
    fn by_footer(self, file: &ParquetReader<'_>) -> Option<bool> {
        let surplus = if self.surplus { file.has_surplus_by_footer() } else { Some(false) };
        if surplus == Some(true) || (self.any_int96 && file.has_int96()) {
            return Some(true);
        }
        let is_doubtful = (self.shifted_dates && file.calendar().is_legacy())
            || (self.wrapping_int96 && file.has_int96());
        surplus.filter(|_| !is_doubtful)
    }

    fn in_full(self, file: &ParquetReader<'_>) -> Result<bool, Error> {
        Ok((self.any_int96 && file.has_int96())
            || (self.shifted_dates && file.has_shifted_dates()?)
            || (self.wrapping_int96 && file.has_wrapping_int96()?)
            || (self.surplus && file.has_surplus()?))
    }
}

/// Looks for flaws in a file. The result is `None` if that takes decoding the file, and the task does not allow it.
#[derive(Serialize, Deserialize)]
pub(crate) struct FindFlaws {
    key: String,
    size: u64,
    flaws: Flaws,
    decodes: bool,
}

impl Task for FindFlaws {
    const NAME: &'static str = "value check";
    type Output = Option<bool>;

    fn variant(&self) -> String {
        self.flaws.name()
    }

    fn run(self, host: &Host) -> Result<Option<bool>, Error> {
        let object = StoredFile { key: self.key, size: self.size };
        let file = ParquetReader::open(host.files(), &object)?;
        if self.decodes {
            self.flaws.in_full(&file).map(Some)
        } else {
            Ok(self.flaws.by_footer(&file))
        }
    }
}

impl Context {
    /// Whether the table's restrictions require a copy of a file although all of its rows are shared. Where copies are
    /// plain, the stored form of early dates counts as surplus.
    pub async fn has_surplus(
        &self,
        plan: &Plan,
        file: &SourceFile,
        found: &Found,
    ) -> Result<bool, Error> {
        let flaws = Flaws { surplus: true, shifted_dates: reads_dates(plan), ..Flaws::default() };
        Ok(plan.withholds_surplus && self.has_flaws(flaws, plan, file, found).await?)
    }

    pub(crate) async fn has_flaws(
        &self,
        flaws: Flaws,
        plan: &Plan,
        file: &SourceFile,
        found: &Found,
    ) -> Result<bool, Error> {
        let id = self.hash(&[flaws.name().as_bytes(), found.name().as_bytes()]);
        let check = async { Box::pin(self.check(flaws, plan, file, found, id)).await };
        self.resources.checks.verdicts.get_or_insert_async(&id, check).await
    }

    async fn check(
        &self,
        flaws: Flaws,
        plan: &Plan,
        file: &SourceFile,
        found: &Found,
        id: blake3::Hash,
    ) -> Result<bool, Error> {
        let permit = self.resources.permits.footer().await;
        let is_small = found.object.size < STORED_BYTES_MIN;
        if let Some(known) = self.find_flaws(flaws, found, FOOTER_DEADLINE, is_small).await? {
            return Ok(known);
        }
        drop(permit);
        // An entry without a file tells other nodes, and this one after a restart, that there is no flaw.
        let cache = &self.resources.cache;
        let name = name_of(&self.source, &id.to_hex());
        if matches!(cache.entry(&name).await, Ok(Some(_))) {
            return Ok(false);
        }
        let permit = self.resources.permits.rewrite().await;
        metrics::counter!("lakeport_sharing_checked_bytes_total").increment(found.object.size);
        if self.find_flaws(flaws, found, REWRITE_DEADLINE, true).await? != Some(false) {
            return Ok(true);
        }
        drop(permit);
        // It has only the object's name, so it needs no encryption.
        let entry = Entry {
            format: FORMAT,
            version: plan.version,
            source: SourceFile { path: file.path.clone(), ..SourceFile::default() },
            object: SourceObject {
                bucket: found.bucket.clone(),
                key: found.object.key.clone(),
                identity: found.identity,
                is_encrypted: false,
            },
            ..Entry::default()
        };
        if let Err(error) = cache.put_entry(&name, &entry, None).await {
            tracing::debug!(%error, "failed to store the result of a file's check");
        }
        Ok(false)
    }

    async fn find_flaws(
        &self,
        flaws: Flaws,
        found: &Found,
        deadline: Duration,
        decodes: bool,
    ) -> Result<Option<bool>, Error> {
        let files = self.files_of(&found.bucket, found.identity);
        let task =
            FindFlaws { key: found.object.key.clone(), size: found.object.size, flaws, decodes };
        self.reader
            .run_blocking(deadline, move |cancel: &Cancel| files.until(cancel).run(&task))
            .await
    }
}
