//! The restrictions of a shared table, a shared namespace or prefix, or a share.

use crate::binding;
use crate::filters::Filters;
use crate::text::Text;
use crate::widening::{Aspect, Widening, added};
use lakeport_proto::control::{SchemaSource, ShareRule, TableOptions};
use std::borrow::Cow;
use std::sync::LazyLock;

static NO_OPTIONS: LazyLock<TableOptions> = LazyLock::new(TableOptions::default);

/// All that decides how much recipients get of a table. The default withholds nothing.
#[derive(Clone, Debug, PartialEq)]
pub struct Restrictions<'a> {
    pub filters: Filters<'a>,
    /// What the names in the filters refer to.
    pub binding: Option<Text<'a>>,
    /// How often the owner has opened the table after a schema change had closed it.
    pub n_reopenings: u64,
    /// The id of the Delta table that the shared version numbers refer to.
    pub numbering: Option<&'a str>,
    /// Whether recipients get plain Parquet files, rewritten where necessary.
    pub rewrites_files: bool,
    /// Whether versions before the published one are shared.
    pub history: bool,
    /// No earlier version is shared, not even the published one.
    pub start_version: u64,
    /// When commits are published, unless that is at once.
    pub publishing: Option<Cow<'a, str>>,
    /// The version that was last published by hand.
    pub published_version: Option<u64>,
    /// Patterns of the tables that a namespace or prefix does not share.
    pub exclude: &'a [String],
    pub directory_access: bool,
    pub by_name: bool,
    pub allowed_locations: &'a [String],
}

impl Default for Restrictions<'_> {
    fn default() -> Self {
        Self::of(&NO_OPTIONS)
    }
}

impl<'a> Restrictions<'a> {
    /// Those of the options alone, which withhold no version.
    pub fn of(options: &'a TableOptions) -> Self {
        let TableOptions {
            columns,
            excluded_columns,
            masks,
            row_filter,
            partition_filter,
            schema_binding,
            n_reopenings,
            numbering,
            rewrite,
            self_contained,
            directory_access,
            by_name,
            allowed_locations,
            // These do not change what recipients may read.
            never_rewrite: _,
            delete_protection: _,
            maintenance_interval_secs: _,
            start_was_current: _,
            lineage: _,
            // The options above are derived from these.
            own: _,
            exempt: _,
            inherited: _,
            view: _,
        } = options;
        let filters = Filters {
            columns,
            excluded_columns,
            masks,
            row_filter: Text::unless_empty(row_filter),
            partition_filter: Text::unless_empty(partition_filter),
        };
        Self {
            filters,
            binding: Text::unless_empty(schema_binding),
            n_reopenings: *n_reopenings,
            numbering: numbering.as_ref().map(|numbering| numbering.table_id.as_str()),
            rewrites_files: *rewrite
                || *self_contained
                || filters.withholds_columns()
                || filters.withholds_rows_within_files(),
            history: true,
            start_version: 0,
            publishing: None,
            published_version: None,
            exclude: &[],
            directory_access: *directory_access,
            by_name: *by_name,
            allowed_locations,
        }
    }

    /// Those that the rule of a share gives its tables.
    pub fn of_rule(rule: &'a ShareRule) -> Self {
        let ShareRule { row_filter, partition_filter, masks, excluded_columns, absent_columns: _ } =
            rule;
        let filters = Filters {
            columns: &[],
            excluded_columns,
            masks,
            row_filter: Text::unless_empty(row_filter),
            partition_filter: Text::unless_empty(partition_filter),
        };
        Self { filters, ..Self::default() }
    }

    /// Those that a shared namespace or prefix gives its tables.
    pub fn of_source(source: &'a SchemaSource) -> Self {
        let SchemaSource {
            options,
            history,
            exclude,
            // These say where its tables are, and what discovery has found.
            bucket: _,
            bucket_id: _,
            namespace: _,
            prefix: _,
            other_buckets: _,
            skipped: _,
            former: _,
        } = source;
        let of_options = options.as_ref().map_or_else(Self::default, Self::of);
        Self { exclude, ..of_options.with_history(*history, 0) }
    }

    #[must_use]
    pub fn with_history(self, history: bool, start_version: u64) -> Self {
        Self { history, start_version, ..self }
    }

    /// Whether anything is withheld: a column, a row, a version, a table, or what is left of
    /// deleted data in the stored files.
    pub fn is_restricted(&self) -> bool {
        let Self {
            filters: _,
            rewrites_files: _,
            history: _,
            start_version: _,
            publishing: _,
            exclude,
            // These qualify a filter, the history or the publishing mode.
            n_reopenings: _,
            numbering: _,
            binding: _,
            published_version: _,
            // These give more than the table.
            directory_access: _,
            by_name: _,
            allowed_locations: _,
        } = self;
        self.withholds_stored_files() || self.withholds_versions() || !exclude.is_empty()
    }

    /// Whether there is a column list, an excluded column, a mask or a filter.
    pub fn withholds_columns_or_rows(&self) -> bool {
        self.filters.withholds_columns() || self.filters.withholds_rows()
    }

    /// Whether the table's own files and metadata may have anything that recipients must not get.
    pub fn withholds_stored_files(&self) -> bool {
        self.rewrites_files || self.withholds_columns_or_rows()
    }

    /// Whether history is shared from the first version on. Only then may deleted rows and dropped columns leave the store.
    pub fn shares_all_history(&self) -> bool {
        self.history && self.start_version == 0
    }

    /// Whether earlier or recent versions are withheld.
    pub fn withholds_versions(&self) -> bool {
        !self.shares_all_history() || self.publishing.is_some()
    }

    /// Whether recipients may get anything that they don't get under `other`. Restrictions that
    /// can't be compared, such as two unrelated filters, are each wider than the other.
    pub fn is_wider_than(&self, other: &Restrictions<'_>) -> bool {
        !self.widenings(other).is_empty()
    }

    /// Whether sharing a table under these restrictions too, in the same share, would give data
    /// of it that `other` withholds.
    pub fn bypasses(&self, other: &Restrictions<'_>) -> bool {
        let gives_withheld_data = |widening: &Widening| match widening.aspect {
            Aspect::ColumnsOrRows | Aspect::History | Aspect::StoredFiles => true,
            // Each table gets its own binding, and the publishing mode of the share.
            Aspect::Binding | Aspect::Publishing | Aspect::PublishedStart => false,
            Aspect::DirectoryAccess | Aspect::ByName | Aspect::Locations | Aspect::Tables => false,
        };
        self.widenings(other).iter().any(gives_withheld_data)
    }

    /// Every way in which these restrictions are wider than `old`.
    pub fn widenings(&self, old: &Restrictions<'_>) -> Vec<Widening> {
        let Self {
            filters,
            binding,
            n_reopenings,
            numbering,
            rewrites_files,
            history,
            start_version: start,
            publishing,
            published_version,
            exclude,
            directory_access,
            by_name,
            allowed_locations,
        } = self;
        let when = |is_wider: bool, description: &str| is_wider.then(|| description.to_owned());
        let mode = wider_mode(old.publishing.as_deref(), publishing.as_deref());
        let version = old.published_version.zip(*published_version).filter(|(was, now)| was != now);
        let version = version.map(|(was, now)| format!("now publishes version {now}, after {was}"));
        let is_rebound = old.binding.zip(*binding).is_some_and(|(was, now)| {
            was != now && binding::conflict(was, now).unwrap_or_else(|| old.filters == *filters)
        });
        let binding = when(
            is_rebound || *n_reopenings > old.n_reopenings,
            "its columns and filters now refer to the table's current schema",
        );
        let numbering = when(
            *history
                && old.history
                && old.numbering.zip(*numbering).is_some_and(|(was, now)| was != now),
            "now shares the history of the table that has replaced it",
        );
        let was = old.start_version;
        let is_held_back = old.publishing.is_some();
        let published_start = (!history && is_held_back && *start < was).then(|| {
            format!("its published version is now shared from version {start} on, not {was}")
        });
        let history = match (*history, old.history) {
            (true, false) => Some(format!("now shares history, from version {start}")),
            (true, true) if *start < was => {
                Some(format!("history now starts at version {start}, not {was}"))
            }
            _ => None,
        };
        let stored_files = when(
            old.rewrites_files && !rewrites_files,
            if self.shares_all_history() {
                "files are now served as stored, with any deleted rows and dropped columns in them"
            } else {
                "files are now served as stored, with any unused dictionary values in them"
            },
        );
        let directory = when(
            *directory_access && !old.directory_access,
            "directory access now opens every object in its folder",
        );
        let by_name =
            when(*by_name && !old.by_name, "now also shares later tables of the same name");
        let locations = added(old.allowed_locations, allowed_locations)
            .map(|folders| format!("may now also serve files in {folders}"));
        let tables = added(exclude, old.exclude).map(|names| format!("no longer excludes {names}"));
        let filters = filters.widenings(&old.filters).into_iter();
        let all = filters.map(|line| (Aspect::ColumnsOrRows, Some(line))).chain([
            (Aspect::Publishing, mode),
            (Aspect::Publishing, version),
            (Aspect::Binding, binding),
            (Aspect::Binding, numbering),
            (Aspect::History, history),
            (Aspect::PublishedStart, published_start),
            (Aspect::StoredFiles, stored_files),
            (Aspect::DirectoryAccess, directory),
            (Aspect::ByName, by_name),
            (Aspect::Locations, locations),
            (Aspect::Tables, tables),
        ]);
        all.filter_map(|(aspect, line)| Some(Widening { aspect, description: line? })).collect()
    }
}

/// `None` is immediate publishing. A branch or tag may have rows that the table's own versions never had.
fn wider_mode(old: Option<&str>, new: Option<&str>) -> Option<String> {
    let delay = |mode: &str| lakeport_types::parse_duration(mode.strip_prefix("delay:")?).ok();
    let is_within = match (old, new) {
        (None, new) => !new.is_some_and(|new| new.starts_with("ref:")),
        (Some(old), Some(new)) => {
            old == new || delay(old).is_some_and(|old| Some(old) <= delay(new))
        }
        (Some(_), None) => false,
    };
    let [was, now] = [old, new].map(|mode| mode.unwrap_or("immediate"));
    (!is_within).then(|| {
        format!(
            "publishing changes from {was} to {now}, so versions that were held back may be shared"
        )
    })
}
