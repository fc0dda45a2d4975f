//! Finds the folder credentials of a share that open withheld files of its tables, and the volumes that it does not serve.

use super::terms::{Terms, folder_url};
use super::view::lost_bucket_message;
use crate::error::AdminError;
use lakeport_diagnostics::{Advice, Code, Diagnostic, Warning};
use lakeport_metadata::control::{ControlView, SharedTable, folder_contains, folders_overlap};
use lakeport_proto::control::command;
use lakeport_sharing_policy::access::sources;
use lakeport_table_read::needs_view;
use lakeport_types::TimestampMs;
use std::collections::BTreeSet;
use uuid::Uuid;

/// Overlaps of one share that are told apart. A change of a share with more may be refused for an old one.
const OVERLAPS_MAX: usize = 10_000;
/// Warnings of one share before the others are only counted.
const WARNINGS_MAX: usize = 50;

/// A folder of a volume, a table or a source.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Folder {
    /// `SCHEMA.NAME`, or `SCHEMA.*` for a source.
    pub(super) name: String,
    url: String,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Volume,
    Table,
    Source,
}

/// What the credentials for a folder open of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Opens {
    UnfilteredFiles,
    History,
}

/// Credentials for one folder open the files in another one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Overlap {
    pub(super) opened: Folder,
    pub(super) withheld: Folder,
    opens: Opens,
}

impl Folder {
    fn new(kind: Kind, schema: &str, name: &str, url: &str) -> Self {
        Self {
            name: format!("{schema}.{name}"),
            url: format!("{}/", url.trim_end_matches('/')),
            kind,
        }
    }

    fn opens(&self, withheld: &Self) -> bool {
        match (self.kind, withheld.kind) {
            // A table in a source has its own folder there. The source's tables are compared one by one.
            (Kind::Table, Kind::Source) => folder_contains(&self.url, &withheld.url),
            _ => folders_overlap(&self.url, &withheld.url),
        }
    }
}

impl Overlap {
    fn message(&self, verb: &str) -> String {
        let what = match self.opens {
            Opens::UnfilteredFiles => "the unfiltered files",
            Opens::History => "the withheld history",
        };
        let opened = &self.opened;
        let table = &self.withheld;
        let how = match opened.kind {
            Kind::Volume => "volume",
            _ => "directory access to table",
        };
        format!(
            "{how} '{}' ({}) {verb} {what} of table '{}' ({})",
            opened.name, opened.url, table.name, table.url
        )
    }

    fn remedy(&self) -> &'static str {
        match self.opened.kind {
            Kind::Volume => "remove the volume, or give it a folder outside the table",
            _ => "share it with `--directory-access off`, or move one of the tables",
        }
    }

    pub(super) fn refusal(&self) -> AdminError {
        AdminError::invalid(self.message("would open")).with_remedy(self.remedy())
    }
}

/// The folders of a share that matter.
#[derive(Default)]
struct Folders {
    /// For which recipients get credentials.
    opened: Vec<Folder>,
    /// With files that recipients get only filtered.
    filtered: Vec<Folder>,
    /// Of other tables whose history is withheld.
    current: Vec<Folder>,
}

impl Folders {
    fn of(view: &ControlView, share: Uuid, tables: &[SharedTable]) -> Result<Self, AdminError> {
        let mut folders = Self::default();
        for volume in view.volumes(share, None, usize::MAX)? {
            let url = folder_url(&volume.bucket, &volume.location);
            if !view.has_lost_bucket(&volume)? {
                folders.opened.push(Folder::new(Kind::Volume, &volume.schema, &volume.name, &url));
            }
        }
        if folders.opened.is_empty() && !tables.iter().any(|t| t.options.directory_access) {
            return Ok(folders);
        }
        for table in tables {
            let list = if table.shares_everything() {
                if table.options.directory_access {
                    &mut folders.opened
                } else {
                    continue;
                }
            } else if table.is_filtered() || table.is_held_back() {
                &mut folders.filtered
            } else {
                &mut folders.current
            };
            if view.lost_bucket(table)?.is_none() {
                let of = |url: &String| Folder::new(Kind::Table, &table.schema, &table.name, url);
                list.extend(view.folders_of(table)?.iter().map(of));
            }
        }
        // A source with a filter covers tables that do not exist yet. Those of a namespace can be anywhere in its warehouse, which its
        // empty prefix stands for.
        let found = view.share_by_id(share)?;
        let is_held_back = found.is_some_and(|share| share.restrictions().withholds_versions());
        for (schema, source) in sources::of_share(view, share)? {
            let options = Terms::of_source(&source).options;
            if needs_view(&options) || is_held_back {
                let own = folder_url(&source.bucket, &source.prefix);
                let urls = [&own].into_iter().chain(&options.allowed_locations);
                folders
                    .filtered
                    .extend(urls.map(|url| Folder::new(Kind::Source, &schema, "*", url)));
            }
        }
        Ok(folders)
    }

    fn overlaps(&self, opens: Opens) -> BTreeSet<Overlap> {
        let withheld = match opens {
            Opens::UnfilteredFiles => &self.filtered,
            Opens::History => &self.current,
        };
        let all = withheld.iter().flat_map(|withheld| {
            let opened = self.opened.iter().filter(move |opened| opened.opens(withheld));
            opened.map(move |opened| Overlap {
                opened: opened.clone(),
                withheld: withheld.clone(),
                opens,
            })
        });
        all.take(OVERLAPS_MAX).collect()
    }
}

/// The state after a command; `None` if it would be refused.
pub(super) fn preview(
    view: &ControlView,
    command: &command::Kind,
    now: TimestampMs,
) -> Result<Option<ControlView>, AdminError> {
    let after = view.preview(command, now);
    after.map_err(|error| AdminError::internal(error.to_string()))
}

/// Whether a table can be on either side of one of the [`new_overlaps`].
pub(super) fn may_overlap(table: &SharedTable) -> bool {
    table.options.directory_access || table.is_filtered() || table.is_held_back()
}

/// Where volumes and directory access open something withheld after a change, and did not before it.
pub(super) fn new_overlaps(
    before: &ControlView,
    after: &ControlView,
    share: Uuid,
    opens: Opens,
) -> Result<Vec<Overlap>, AdminError> {
    let overlaps = |view: &ControlView| {
        let folders = Folders::of(view, share, &view.tables(share, None, usize::MAX)?)?;
        Ok::<_, AdminError>(folders.overlaps(opens))
    };
    let new = overlaps(after)?;
    if new.is_empty() {
        return Ok(Vec::new());
    }
    Ok(new.difference(&overlaps(before)?).cloned().collect())
}

/// Describes each volume or directory access that opens the history which a table withholds.
pub(super) fn opened_history(
    view: &ControlView,
    share: Uuid,
    tables: &[SharedTable],
) -> Result<Vec<String>, AdminError> {
    let folders = Folders::of(view, share, tables)?;
    let describe = |overlap: &Overlap| {
        let message = overlap.message("opens");
        format!("The {message}. To prevent that, {}.", overlap.remedy())
    };
    Ok(folders.overlaps(Opens::History).iter().map(describe).collect())
}

/// The volumes and folders that a share does not serve, with remedies. Their causes are added to `diagnostics`.
pub(super) fn warnings(
    view: &ControlView,
    share: Uuid,
    diagnostics: &mut Vec<Diagnostic>,
) -> Result<Vec<Warning>, AdminError> {
    let tables = view.tables(share, None, usize::MAX)?;
    let not_shared = |message: String| Warning::new(Advice::TableNotShared, message);
    let mut all = Vec::new();
    let folders = Folders::of(view, share, &tables)?;
    for overlap in folders.overlaps(Opens::UnfilteredFiles) {
        let message = overlap.message("would open");
        let remedy = overlap.remedy();
        all.push(not_shared(format!(
            "{message}, so recipients get no credentials for it: {remedy}"
        )));
    }
    for volume in view.volumes(share, None, usize::MAX)? {
        if view.has_lost_bucket(&volume)? {
            let schema = &volume.schema;
            let name = &volume.name;
            let message = lost_bucket_message(&volume.bucket, schema, name);
            diagnostics.push(Diagnostic::inline(Code::BucketDeleted { schema, table: name }));
            all.push(not_shared(format!("{schema}.{name}: {message}")));
        }
    }
    if let more @ 1.. = all.len().saturating_sub(WARNINGS_MAX) {
        all.truncate(WARNINGS_MAX);
        all.push(Warning::new(Advice::PartialResult, format!("{more} more warnings are omitted")));
    }
    Ok(all)
}
