//! The terms on which a table is shared: parses, validates and describes its options.

use super::iceberg_views;
use crate::error::AdminError;
use lakeport_admin_api::{StartVersion, TableOptionsView};
use lakeport_diagnostics::Code;
use lakeport_metadata::control::{
    OwnOptions, Restrictions, SchemaSource, ShareRule, SharedTable, TableOptions, limits,
};
use lakeport_proto::control::Names;
use lakeport_restrictions::own::{self, NO_MASK};
use lakeport_restrictions::{Conflict, Effective, Mask, Rewrite, combine};
use lakeport_settings::parse::{duration_or_off, interval_text};
pub(crate) use lakeport_sharing_policy::access::sources::folder_url;
use lakeport_sharing_policy::binding;
use lakeport_types::BucketName;
use std::collections::BTreeSet;

/// Allowed locations of a table. Each file of a query is compared with them.
const ALLOWED_LOCATIONS_MAX: usize = 32;
/// Bytes of a filter, and of a column list. With the schema binding they must fit the table's row.
const TEXT_BYTES_MAX: usize = 32 * 1024;

/// The history and options of a shared table, or of all tables of a source.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Terms {
    pub(crate) history: bool,
    pub(crate) start_version: u64,
    pub(crate) options: TableOptions,
}

impl From<Conflict> for AdminError {
    fn from(conflict: Conflict) -> Self {
        Self::invalid(conflict.to_string()).with_remedy(match conflict {
            Conflict::Filter(_) => "",
            Conflict::Mask { .. } => "set the table's own mask to `off` or `null`, or mark the table as exempt (`--exempt on`)",
            Conflict::NoColumns => "list a column that both the table and its namespace or prefix share",
            Conflict::ColumnsOfView => "change the view, or withhold columns with --exclude-columns",
        })
    }
}

/// What a table takes from the source of its schema: nothing, unless it was discovered there.
pub(crate) fn base_of(table: &SharedTable, source: Option<&SchemaSource>) -> OwnOptions {
    source.filter(|_| table.discovered).map(own::of_source).unwrap_or_default()
}

impl Terms {
    pub(crate) fn of_table(table: &SharedTable) -> Self {
        Self {
            history: table.history,
            start_version: table.start_version,
            options: table.options.clone(),
        }
    }

    pub(crate) fn of_source(source: &SchemaSource) -> Self {
        Self {
            history: source.history,
            start_version: 0,
            options: source.options.clone().unwrap_or_default(),
        }
    }

    /// The own options, to which a row that was stored without them is converted first. `base` is as in [`base_of`].
    pub(crate) fn own(&mut self, base: &OwnOptions) -> &mut OwnOptions {
        let own = self
            .options
            .own
            .take()
            .unwrap_or_else(|| own::convert(self.history, &self.options, base));
        self.options.own.insert(own)
    }

    /// With the effective options under a source and a rule.
    pub(crate) fn derived(
        mut self,
        base: &OwnOptions,
        rule: &ShareRule,
    ) -> Result<Self, AdminError> {
        self.own(base);
        let Effective { history, options } = combine(base, &self.options, rule)?;
        Ok(Self { history, options, ..self })
    }

    /// Without the share's rule, as a configuration file has them.
    pub(crate) fn declared(self, base: &OwnOptions) -> Result<Self, AdminError> {
        self.derived(base, &ShareRule::default())
    }

    /// Of a source: records which of its masked or excluded columns a table may lack.
    pub(crate) fn allow_absent(&mut self, given: Option<&[String]>) {
        let TableOptions { masks, excluded_columns, own, .. } = &mut self.options;
        if let Some(own) = own {
            let names = given.unwrap_or(&own.absent_columns).iter();
            own.absent_columns = names
                .filter(|name| masks.contains_key(*name) || excluded_columns.contains(name))
                .cloned()
                .collect();
        }
    }

    /// The terms of a new table. A start version implies history, and so does directory access.
    pub(crate) fn new(
        given: &TableOptionsView,
        default_history: bool,
        is_delta: bool,
    ) -> Result<Self, AdminError> {
        let is_implied = given.start_version.is_some() || given.directory_access == Some(true);
        let base = Self { history: default_history || is_implied, ..Self::default() };
        base.changed(given, &OwnOptions::default(), is_delta)
    }

    /// These terms with a change of their own options, and without the share's rule.
    pub(crate) fn changed(
        &self,
        change: &TableOptionsView,
        base: &OwnOptions,
        is_delta: bool,
    ) -> Result<Self, AdminError> {
        let mut new = self.clone();
        own::set(new.own(base), &parse(change)?);
        self.moved_to(new, change, base, is_delta)
    }

    /// The terms of a discovered table after a change of its source, whose options are now `base`.
    pub(crate) fn following(
        &self,
        change: &TableOptionsView,
        base: &OwnOptions,
        is_delta: bool,
    ) -> Result<Self, AdminError> {
        let mut new = self.clone();
        own::follow_source(new.own(base), &parse(change)?);
        self.moved_to(new, change, base, is_delta)
    }

    /// Derives the new terms, and validates them as far as that is possible without the table. A start version of `current`
    /// is left for the caller to resolve.
    fn moved_to(
        &self,
        mut new: Self,
        change: &TableOptionsView,
        base: &OwnOptions,
        is_delta: bool,
    ) -> Result<Self, AdminError> {
        let own = new.own(base);
        own::drop_empty(own, base);
        at_most(
            "the list of masks",
            own.masks.iter().map(|(column, mask)| column.len() + mask.len()).sum(),
        )?;
        own.has_start_version = change
            .start_version
            .map_or(own.has_start_version, |start| start != StartVersion::Number(0));
        let mut new = new.declared(base)?;
        let options = &mut new.options;
        if let Some(start) = change.start_version {
            options.start_was_current = start == StartVersion::Current;
            if let StartVersion::Number(number) = start {
                new.start_version = number;
            }
            if !new.history && change.history.is_none() && start != StartVersion::Number(0) {
                let message = "a start version has no effect while history is off";
                return Err(AdminError::invalid(message)
                    .with_remedy("also pass `--history on`")
                    .with_code(Code::HistoryOff));
            }
        }
        if let Some(lineage) = &mut options.lineage
            && self.options.by_name
            && !options.by_name
        {
            lineage.pending = None;
        }
        if sets_filters(change) {
            options.schema_binding.clear();
        }
        new.validate(is_delta)?;
        Ok(new)
    }

    /// Refuses options that contradict each other or the table's format.
    pub(crate) fn validate(&self, is_delta: bool) -> Result<(), AdminError> {
        let options = &self.options;
        iceberg_views::options::validate(options)?;
        let delta_only = [
            (
                !options.allowed_locations.is_empty(),
                "allowed locations apply",
                "add locations to an Iceberg table with `lakeport table location add`",
                None,
            ),
            (
                options.directory_access,
                "directory access applies",
                "recipients get credentials for an Iceberg table from the profile's icebergEndpoint",
                None,
            ),
            (
                options.delete_protection,
                "delete protection applies",
                "the catalog always protects an Iceberg table's files",
                None,
            ),
            (
                options.maintenance_interval_secs > 0,
                "this maintenance applies",
                "configure that of an Iceberg table with `lakeport table maintenance`",
                Some(Code::MaintenanceOfDeltaOnly),
            ),
        ];
        if let Some((_, what, instead, code)) =
            delta_only.iter().find(|(is_set, ..)| *is_set && !is_delta)
        {
            let remedy = format!(
                "{instead}; in a share with both formats, name the Delta tables with --table"
            );
            let error =
                AdminError::invalid(format!("{what} only to Delta tables")).with_remedy(remedy);
            return Err(code.iter().copied().fold(error, AdminError::with_code));
        }
        if options.never_rewrite && options.self_contained {
            let message = "self-contained files are copies, which `--rewrite never` forbids";
            return Err(AdminError::invalid(message)
                .with_remedy("pass `--self-contained off` or `--rewrite auto`"));
        }
        if options.directory_access && !self.shares_everything() {
            if !Restrictions::of(options).with_history(true, self.start_version).is_restricted() {
                let message =
                    "directory access opens every file of the table, so it needs history on";
                return Err(AdminError::invalid(message)
                    .with_remedy("pass `--history on`, or `--directory-access off`")
                    .with_code(Code::HistoryOff));
            }
            let message = "directory access opens every file of the table, so it needs history on, and no start \
                           version, column list, excluded column, mask, filter or `--rewrite on`";
            return Err(AdminError::invalid(message).with_remedy(
                "pass `--directory-access off`, or share the whole table with `--history on --start-version 0 \
                 --rewrite auto --self-contained off --all-columns --exclude-columns \"\" \
                 --row-filter \"\" --partition-filter \"\"`",
            ));
        }
        Ok(())
    }

    /// Whether recipients may read every version, row and column as stored.
    pub(crate) fn shares_everything(&self) -> bool {
        !Restrictions::of(&self.options)
            .with_history(self.history, self.start_version)
            .is_restricted()
    }

    /// Every option, including those that are off. A view's columns and filter are not options.
    pub(crate) fn all(&self) -> TableOptionsView {
        let options = iceberg_views::options::without_view(&self.options);
        TableOptionsView {
            history: Some(self.history),
            start_version: Some(StartVersion::Number(self.start_version)),
            by_name: Some(options.by_name),
            exempt: Some(options.exempt),
            rewrite: Some(Rewrite::of(&self.options)),
            self_contained: Some(options.self_contained),
            columns: Some(options.columns),
            exclude_columns: Some(options.excluded_columns),
            absent_columns: None,
            masks: Some(options.masks),
            row_filter: Some(options.row_filter),
            partition_filter: Some(options.partition_filter),
            allowed_locations: Some(options.allowed_locations),
            directory_access: Some(options.directory_access),
            delete_protection: Some(options.delete_protection),
            maintenance: Some(interval_text(options.maintenance_interval_secs)),
        }
    }

    /// The change that leads from other terms to these.
    pub(crate) fn change_from(&self, old: &Self) -> TableOptionsView {
        let mut change = self.all().without(&old.all());
        if let Some(masks) = &mut change.masks {
            for column in old.options.masks.keys() {
                masks.entry(column.clone()).or_insert_with(|| NO_MASK.to_owned());
            }
        }
        change
    }

    /// History, and the other options that are in use.
    pub(crate) fn view(&self) -> TableOptionsView {
        let options = &self.options;
        let mut absent = binding::absent_columns(&options.schema_binding);
        absent.extend(options.own.iter().flat_map(|own| own.absent_columns.clone()));
        absent.retain(|n| options.masks.contains_key(n) || options.excluded_columns.contains(n));
        TableOptionsView {
            history: Some(self.history),
            absent_columns: Some(absent).filter(|names| !names.is_empty()),
            ..self.all().without(&Self::default().all())
        }
    }

    /// The options that the owner has set on a discovered table.
    pub(crate) fn overrides(&self) -> TableOptionsView {
        let own = self.options.own.clone().unwrap_or_default();
        TableOptionsView {
            history: own.history,
            start_version: own
                .has_start_version
                .then_some(StartVersion::Number(self.start_version)),
            by_name: own.by_name,
            exempt: own.exempt,
            rewrite: Rewrite::of_own(&own),
            self_contained: own.self_contained,
            columns: own.columns.map(|list| list.names),
            exclude_columns: own.excluded_columns.map(|list| list.names),
            absent_columns: None,
            masks: Some(own.masks).filter(|masks| !masks.is_empty()),
            row_filter: own.row_filter.map(|filter| filter.text),
            partition_filter: own.partition_filter.map(|filter| filter.text),
            allowed_locations: own.allowed_locations.map(|list| list.names),
            directory_access: own.directory_access,
            delete_protection: own.delete_protection,
            maintenance: own.maintenance_interval_secs.map(interval_text),
        }
    }

    /// The options of a new row. A table that is shared in full stores none.
    pub(crate) fn stored_options(&self) -> Option<TableOptions> {
        let is_plain =
            self.history && self.start_version == 0 && self.options == TableOptions::default();
        (!is_plain).then(|| self.options.clone())
    }

    /// Whether deleted rows and dropped columns may leave the store.
    pub(crate) fn shares_all_history(&self) -> bool {
        Restrictions::default().with_history(self.history, self.start_version).shares_all_history()
    }

    /// Describes the versions that recipients can read.
    pub(crate) fn exposure(&self) -> String {
        if self.history {
            format!("history is on from version {}", self.start_version)
        } else {
            "history is off: recipients can read only the current version".to_owned()
        }
    }
}

/// Whether a change names columns or filters, which are then bound to the table's current schema.
pub(crate) fn sets_filters(change: &TableOptionsView) -> bool {
    !given_filters(change).is_empty()
}

/// The flags of the column list, masks and filters among these options.
fn given_filters(options: &TableOptionsView) -> Vec<&'static str> {
    let given = options.restricting().into_iter().filter(|option| option.is_given);
    given.filter_map(|option| option.filter_flag).collect()
}

/// An empty restriction would share everything, and is more likely a mistake, such as an unset template variable.
pub(crate) fn refuse_empty(options: &TableOptionsView) -> Result<(), AdminError> {
    if let Some(option) = options.restricting().iter().find(|option| option.is_cleared) {
        let error = AdminError::invalid(format!("`{}` is empty", option.key));
        return Err(error.with_remedy("give it a value, or omit it to share everything"));
    }
    Ok(())
}

/// The flags of the column list and filters that `old` has and `change` leaves as they are.
pub(crate) fn kept_filters(old: &TableOptions, change: &TableOptionsView) -> Vec<&'static str> {
    let mut change = change.clone();
    // Masks are replaced column by column.
    change.masks.take_if(|masks| !old.masks.keys().all(|column| masks.contains_key(column)));
    let replaced = given_filters(&change);
    let mut kept = given_filters(&Terms { options: old.clone(), ..Terms::default() }.view());
    kept.retain(|flag| !replaced.contains(flag));
    kept
}

fn column_list(columns: &[String]) -> Result<Vec<String>, AdminError> {
    at_most("the column list", columns.iter().map(|c| c.len() + 1).sum())?;
    let mut seen = BTreeSet::new();
    for column in columns {
        if column.is_empty() {
            return Err(AdminError::invalid("the column list has an empty name"));
        }
        if !seen.insert(column) {
            return Err(AdminError::invalid(format!("column '{column}' is listed twice")));
        }
    }
    Ok(columns.to_vec())
}

/// Validates and normalises the options of a request.
fn parse(given: &TableOptionsView) -> Result<OwnOptions, AdminError> {
    let masks = given.masks.clone().unwrap_or_default();
    for (column, mask) in masks.iter().filter(|(_, mask)| *mask != NO_MASK) {
        mask.parse::<Mask>().map_err(|why| {
            AdminError::invalid(format!("invalid mask of column '{column}': {why}"))
        })?;
    }
    let list = |names: &[String]| column_list(names).map(own::columns);
    let condition =
        |what, text: Option<&str>| text.map(|text| filter(what, text).map(own::filter)).transpose();
    let interval =
        given.maintenance.as_deref().map(|text| duration_or_off(text, "1s", "365d")).transpose();
    let interval = interval.map_err(|why| AdminError::invalid(format!("maintenance: {why}")))?;
    let mut own = OwnOptions {
        history: given.history,
        by_name: given.by_name,
        exempt: given.exempt,
        self_contained: given.self_contained,
        directory_access: given.directory_access,
        delete_protection: given.delete_protection,
        maintenance_interval_secs: interval.map(|interval| interval.unwrap_or_default().as_secs()),
        allowed_locations: given
            .allowed_locations
            .as_deref()
            .map(allowed_locations)
            .transpose()?
            .map(|names| Names { names }),
        columns: given.columns.as_deref().map(list).transpose()?,
        excluded_columns: given.exclude_columns.as_deref().map(list).transpose()?,
        row_filter: condition("the row filter", given.row_filter.as_deref())?,
        partition_filter: condition("the partition filter", given.partition_filter.as_deref())?,
        masks,
        ..OwnOptions::default()
    };
    Rewrite::store_own(given.rewrite, &mut own);
    Ok(own)
}

fn filter(what: &str, text: &str) -> Result<String, AdminError> {
    at_most(what, text.len())?;
    if !text.is_empty() && text.trim().is_empty() {
        return Err(AdminError::invalid(format!("{what} is blank")));
    }
    Ok(text.trim().to_owned())
}

fn at_most(what: &str, bytes: usize) -> Result<(), AdminError> {
    if bytes > TEXT_BYTES_MAX {
        let message = format!("{what} has {bytes} bytes; the limit is {TEXT_BYTES_MAX}");
        return Err(AdminError::invalid(message));
    }
    Ok(())
}

fn allowed_locations(urls: &[String]) -> Result<Vec<String>, AdminError> {
    if urls.len() > ALLOWED_LOCATIONS_MAX {
        let message = format!("a table can have at most {ALLOWED_LOCATIONS_MAX} allowed locations");
        return Err(AdminError::invalid(message));
    }
    let mut normalised = BTreeSet::new();
    for url in urls {
        let (bucket, prefix) = parse_folder(url)?;
        normalised.insert(folder_url(bucket, prefix));
    }
    Ok(normalised.into_iter().collect())
}

/// The bucket and the prefix, without slashes at its ends, of `s3://BUCKET/PREFIX`.
pub(crate) fn parse_folder(url: &str) -> Result<(&str, &str), AdminError> {
    let rest = url.strip_prefix("s3://").or_else(|| url.strip_prefix("s3a://"));
    let rest =
        rest.ok_or_else(|| AdminError::invalid(format!("'{url}': expected s3://BUCKET/PATH")))?;
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    Ok((bucket, check_folder(bucket, prefix)?))
}

/// Validates a folder, and returns its prefix without slashes at the ends.
pub(crate) fn check_folder<'a>(bucket: &str, prefix: &'a str) -> Result<&'a str, AdminError> {
    BucketName::new(bucket).map_err(|error| AdminError::invalid(error.to_string()))?;
    let prefix = prefix.trim_matches('/');
    let max = limits::LOCATION_BYTES_MAX;
    if prefix.len() > max {
        return Err(AdminError::invalid(format!("a path can have at most {max} bytes")));
    }
    if prefix.contains('\0') || prefix.split('/').any(|part| matches!(part, "." | "..")) {
        let message = format!("path {prefix:?} must not contain a NUL, or a '.' or '..' segment");
        return Err(AdminError::invalid(message));
    }
    Ok(prefix)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn new(options: Value, is_delta: bool) -> Result<Terms, AdminError> {
        Terms::new(&serde_json::from_value(options).unwrap(), false, is_delta)
    }

    #[test]
    fn options_are_normalised() {
        let given = json!({ "startVersion": 2, "maintenance": "120m", "rowFilter": " a = 1\n",
            "allowedLocations": ["s3a://lake/b/", "s3://lake/a", "s3://lake/b"] });
        let terms = new(given, true).unwrap();
        let expected = json!({ "history": true, "startVersion": 2, "maintenance": "2h", "rowFilter": "a = 1",
            "allowedLocations": ["s3://lake/a", "s3://lake/b"] });
        assert_eq!(json!(terms.view()), expected);
        assert_eq!(new(json!(terms.all()), true).unwrap().all(), terms.all());
    }

    #[test]
    fn history_is_off_unless_an_option_asks_for_it() {
        for (options, history) in [
            (json!({}), false),
            (json!({ "rewrite": "never", "directoryAccess": false }), false),
            (json!({ "history": true }), true),
            (json!({ "startVersion": 0 }), true),
            (json!({ "directoryAccess": true }), true),
        ] {
            assert_eq!(new(options.clone(), true).unwrap().history, history, "{options}");
        }
    }

    #[test]
    fn contradictions_are_refused() {
        for (options, is_delta) in [
            (json!({ "directoryAccess": true, "history": false }), true),
            (json!({ "rewrite": "never", "selfContained": true }), true),
            (json!({ "directoryAccess": true, "startVersion": 1 }), true),
            (json!({ "directoryAccess": true, "history": true, "columns": ["a"] }), true),
            (json!({ "directoryAccess": true, "history": true, "selfContained": true }), true),
            (json!({ "deleteProtection": true }), false),
            (json!({ "columns": ["a", "a"] }), true),
            (json!({ "rowFilter": " " }), true),
            (json!({ "allowedLocations": ["s3://lake/a/../b"] }), true),
            (json!({ "allowedLocations": ["lake/a"] }), true),
        ] {
            assert!(new(options.clone(), is_delta).is_err(), "{options}");
        }
    }

    #[test]
    fn a_filter_is_kept_unless_all_of_it_is_set_again() {
        let old = json!({ "columns": ["a", "b"], "masks": { "a": "null", "b": "hash" },
            "rowFilter": "a = 1", "rewrite": true });
        let old = new(old, true).unwrap().options;
        let kept = |change: Value| kept_filters(&old, &serde_json::from_value(change).unwrap());
        assert_eq!(
            kept(json!({ "masks": { "a": "off" } })),
            ["--mask", "--columns", "--row-filter"]
        );
        let change = json!({ "masks": { "a": "off", "b": "hash" }, "rowFilter": "" });
        assert_eq!(kept(change), ["--columns"]);
    }

    #[test]
    fn only_a_new_filter_is_bound_again() {
        let mut terms = new(json!({ "rowFilter": "a = 1" }), true).unwrap();
        terms.options.schema_binding = "bound".to_owned();
        let binding = |change: Value| {
            let changed = terms.changed(
                &serde_json::from_value(change).unwrap(),
                &OwnOptions::default(),
                true,
            );
            changed.unwrap().options.schema_binding
        };
        assert_eq!(binding(json!({ "history": true })), "bound");
        assert_eq!(binding(json!({ "rowFilter": "a = 1" })), "");
    }
}
