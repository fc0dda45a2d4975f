//! Classifies the fields of the API's types by what they withhold. Each type is destructured
//! without `..`, so a new field does not compile until it is classified.

use crate::{Access, TableOptionsView};
use lakeport_restrictions::{Filters, Restrictions, Text};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// What a comparison needs besides the fields of an [`Access`] that are recorded and shown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unrecorded {
    /// The filters and the binding, by their digests.
    pub texts: BTreeMap<String, String>,
    /// As in [`Restrictions`].
    pub n_reopenings: u64,
    /// As in [`Restrictions`].
    pub numbering: Option<String>,
}

impl Unrecorded {
    fn text<'a>(&'a self, digest: &'a str) -> Text<'a> {
        self.texts.get(digest).map_or(Text::Digest(digest), |text| Text::Plain(text))
    }
}

impl Access {
    /// What this share, table or source withholds.
    pub fn restrictions(&self) -> Restrictions<'_> {
        let Self {
            unrecorded,
            columns,
            excluded_columns,
            masks,
            row_filter,
            partition_filter,
            binding,
            rewrite,
            history,
            start_version,
            publish,
            published_version,
            exclude,
            directory_access,
            by_name,
            allowed_locations,
            // These say which data it is, and whether that still exists.
            source: _,
            source_id: _,
            bucket_id: _,
            closed: _,
            // These are about recipients, identities and locks.
            properties: _,
            recipient: _,
            enabled: _,
            allowed_addresses: _,
            expires_at: _,
            issuer: _,
            subjects: _,
            user: _,
            table_grant: _,
            policies: _,
            groups: _,
            policy: _,
            document: _,
            legal_hold: _,
            retention_mode: _,
        } = self;
        Restrictions {
            filters: Filters {
                columns,
                excluded_columns,
                masks,
                row_filter: row_filter.as_deref().map(|digest| unrecorded.text(digest)),
                partition_filter: partition_filter.as_deref().map(|digest| unrecorded.text(digest)),
            },
            binding: binding.as_deref().map(|digest| unrecorded.text(digest)),
            n_reopenings: unrecorded.n_reopenings,
            numbering: unrecorded.numbering.as_deref(),
            rewrites_files: *rewrite,
            history: *history == Some(true),
            start_version: start_version.unwrap_or(0),
            publishing: publish.as_deref().map(Cow::Borrowed),
            published_version: *published_version,
            exclude,
            directory_access: *directory_access,
            by_name: *by_name,
            allowed_locations,
        }
    }
}

impl From<Restrictions<'_>> for Access {
    fn from(restrictions: Restrictions<'_>) -> Self {
        let Restrictions {
            filters: Filters { columns, excluded_columns, masks, row_filter, partition_filter },
            binding,
            n_reopenings,
            numbering,
            rewrites_files,
            history,
            start_version,
            publishing,
            published_version,
            exclude,
            directory_access,
            by_name,
            allowed_locations,
        } = restrictions;
        let texts =
            [row_filter, partition_filter, binding].into_iter().filter_map(|text| match text? {
                text @ Text::Plain(plain) => Some((text.digest(), plain.to_owned())),
                Text::Digest(_) => None,
            });
        Self {
            unrecorded: Unrecorded {
                texts: texts.collect(),
                n_reopenings,
                numbering: numbering.map(str::to_owned),
            },
            columns: columns.to_vec(),
            excluded_columns: excluded_columns.to_vec(),
            masks: masks.clone(),
            row_filter: row_filter.map(Text::digest),
            partition_filter: partition_filter.map(Text::digest),
            binding: binding.map(Text::digest),
            rewrite: rewrites_files,
            history: Some(history),
            start_version: Some(start_version).filter(|start| *start > 0),
            publish: publishing.map(Cow::into_owned),
            published_version,
            exclude: exclude.to_vec(),
            directory_access,
            by_name,
            allowed_locations: allowed_locations.to_vec(),
            ..Self::default()
        }
    }
}

/// An option that can withhold data, as a request has it.
#[derive(Clone, Copy, Debug)]
pub struct RestrictingOption {
    /// Its name in JSON.
    pub key: &'static str,
    /// Its flag in the CLI, if it names columns and so is bound to the table's schema.
    pub filter_flag: Option<&'static str>,
    /// Whether the request has it.
    pub is_given: bool,
    /// Whether it has the empty value that removes the restriction.
    pub is_cleared: bool,
}

impl TableOptionsView {
    /// Every option that can withhold data, whether or not it is given.
    pub fn restricting(&self) -> Vec<RestrictingOption> {
        let Self {
            history,
            start_version,
            masks,
            columns,
            exclude_columns,
            row_filter,
            partition_filter,
            rewrite,
            self_contained,
            // These withhold nothing.
            absent_columns: _,
            exempt: _,
            by_name: _,
            allowed_locations: _,
            directory_access: _,
            delete_protection: _,
            maintenance: _,
        } = self;
        let plain = |key, is_given| RestrictingOption {
            key,
            filter_flag: None,
            is_given,
            is_cleared: false,
        };
        let filter = |key, flag, is_cleared: Option<bool>| RestrictingOption {
            key,
            filter_flag: Some(flag),
            is_given: is_cleared.is_some(),
            is_cleared: is_cleared == Some(true),
        };
        vec![
            plain("history", history.is_some()),
            plain("startVersion", start_version.is_some()),
            // An empty map leaves the masks as they are.
            filter("masks", "--mask", masks.as_ref().map(|_| false)),
            filter("columns", "--columns", columns.as_ref().map(Vec::is_empty)),
            filter(
                "excludeColumns",
                "--exclude-columns",
                exclude_columns.as_ref().map(Vec::is_empty),
            ),
            filter("rowFilter", "--row-filter", row_filter.as_ref().map(String::is_empty)),
            filter(
                "partitionFilter",
                "--partition-filter",
                partition_filter.as_ref().map(String::is_empty),
            ),
            plain("rewrite", rewrite.is_some()),
            plain("selfContained", self_contained.is_some()),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TableView;
    use serde_json::{from_value, json};

    #[test]
    fn restrictions_are_described_without_loss() {
        let access: Access = from_value(json!({
            "columns": ["a"], "masks": { "a": "hash" }, "rowFilter": "sha256:1",
            "partitionFilter": "sha256:2", "binding": "sha256:3", "rewrite": true, "history": true,
            "startVersion": 4, "publish": "manual", "publishedVersion": 5, "exclude": ["t*"],
            "directoryAccess": true, "byName": true, "allowedLocations": ["s3://b/x"],
            "excludedColumns": ["b"],
        }))
        .unwrap();
        assert_eq!(Access::from(access.restrictions()), access);
    }

    #[test]
    fn every_restricting_option_is_found_by_its_key_and_refused_outside_the_options() {
        let values = json!({
            "history": false, "startVersion": 1, "masks": { "a": "null" }, "columns": ["a"],
            "rowFilter": "a", "partitionFilter": "a", "rewrite": true, "selfContained": true,
            "excludeColumns": ["b"],
        });
        for key in TableOptionsView::default().restricting().iter().map(|option| option.key) {
            let options: TableOptionsView = from_value(json!({ key: values[key] })).unwrap();
            let given = options.restricting().into_iter().filter(|option| option.is_given);
            assert_eq!(given.map(|option| option.key).collect::<Vec<_>>(), [key]);
            let mut table =
                json!({ "name": "t", "sourceType": "delta", "bucket": "b", "location": "p" });
            table[key] = values[key].clone();
            let error = from_value::<TableView>(table).unwrap_err().to_string();
            assert_eq!(error, format!("field `{key}` belongs in the table's `options`"));
        }
    }
}
