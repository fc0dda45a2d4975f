use crate::{Aspect, Conflict, Effective, Restrictions, Rewrite, Text, combine, digest_of, own};
use lakeport_proto::control::{
    OwnOptions, SchemaSource, ShareRule, SharedView, TableOptions, VersionNumbering, ViewColumn,
};
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::test_runner::RngSeed;
use std::borrow::Cow;

fn options(set: impl FnOnce(&mut TableOptions)) -> TableOptions {
    let mut options = TableOptions::default();
    set(&mut options);
    options
}

fn masked(mask: &str) -> TableOptions {
    options(|o| o.masks = [("a".to_owned(), mask.to_owned())].into())
}

fn aspects(new: &Restrictions<'_>, old: &Restrictions<'_>) -> Vec<Aspect> {
    new.widenings(old).iter().map(|widening| widening.aspect).collect()
}

#[test]
fn each_option_is_classified() {
    use Aspect::{ByName, ColumnsOrRows, DirectoryAccess, Locations, StoredFiles};
    // The option, what removing it widens, and what setting it widens.
    let cases: [(TableOptions, &[Aspect], &[Aspect]); 16] = [
        (options(|o| o.excluded_columns = vec!["a".into()]), &[ColumnsOrRows, StoredFiles], &[]),
        (options(|o| o.columns = vec!["a".into()]), &[ColumnsOrRows, StoredFiles], &[]),
        (masked("null"), &[ColumnsOrRows, StoredFiles], &[]),
        (options(|o| o.row_filter = "a".into()), &[ColumnsOrRows, StoredFiles], &[]),
        (options(|o| o.partition_filter = "a".into()), &[ColumnsOrRows], &[]),
        (options(|o| o.rewrite = true), &[StoredFiles], &[]),
        (options(|o| o.self_contained = true), &[StoredFiles], &[]),
        (options(|o| o.directory_access = true), &[], &[DirectoryAccess]),
        (options(|o| o.by_name = true), &[], &[ByName]),
        (options(|o| o.allowed_locations = vec!["s3://b/x".into()]), &[], &[Locations]),
        (options(|o| o.never_rewrite = true), &[], &[]),
        (options(|o| o.delete_protection = true), &[], &[]),
        (options(|o| o.maintenance_interval_secs = 60), &[], &[]),
        (options(|o| o.start_was_current = true), &[], &[]),
        (options(|o| o.numbering = Some(Default::default())), &[], &[]),
        (options(|o| o.lineage = Some(Default::default())), &[], &[]),
    ];
    for (options, removed, set) in cases {
        let own = Restrictions::of(&options);
        let none = Restrictions::default();
        assert_eq!(aspects(&none, &own), removed, "{options:?}");
        assert_eq!(aspects(&own, &none), set, "{options:?}");
        assert_eq!(own.is_restricted(), !removed.is_empty(), "{options:?}");
        assert_eq!(own.withholds_stored_files(), !removed.is_empty(), "{options:?}");
        assert_eq!(
            own.withholds_columns_or_rows(),
            removed.contains(&ColumnsOrRows),
            "{options:?}"
        );
        assert_eq!(own.rewrites_files, removed.contains(&StoredFiles), "{options:?}");
        assert!(!own.withholds_versions() && !own.bypasses(&none), "{options:?}");
    }
}

#[test]
fn versions_are_withheld_by_history_and_by_publishing() {
    let none = Restrictions::default;
    for (own, aspect) in [
        (none().with_history(false, 0), Aspect::History),
        (none().with_history(true, 3), Aspect::History),
        (Restrictions { publishing: Some("manual".into()), ..none() }, Aspect::Publishing),
    ] {
        assert!(own.is_restricted() && own.withholds_versions() && !own.withholds_stored_files());
        assert_eq!(aspects(&none(), &own), [aspect]);
        assert_eq!(none().bypasses(&own), aspect == Aspect::History);
        assert!(!own.is_wider_than(&none()));
    }
}

#[test]
fn a_start_version_withholds_the_published_version_of_a_table_without_history() {
    let from = |start| Restrictions::default().with_history(false, start);
    let pinned = |start| Restrictions { publishing: Some("manual".into()), ..from(start) };
    assert_eq!(aspects(&pinned(0), &pinned(3)), [Aspect::PublishedStart]);
    assert!(!pinned(3).is_wider_than(&pinned(0)));
    assert!(!from(0).is_wider_than(&Restrictions::default().with_history(true, 3)));
}

#[test]
fn a_change_that_only_narrows_is_not_wider() {
    let filtered = |text: &str| options(|o| o.row_filter = text.into());
    let listed = |name: &str| options(|o| o.columns = vec![name.into()]);
    let excluding = |name: &str| options(|o| o.excluded_columns = vec![name.into()]);
    for (narrow, wide) in [
        (masked("null"), masked("hash")),
        (masked("redact"), masked("last:4")),
        (masked("year"), masked("month")),
        (excluding("a"), masked("hash")),
        (listed("b"), masked("hash")),
        (listed("b"), excluding("a")),
        (listed("a.x"), listed("a")),
        (excluding("a"), excluding("a.x")),
        (filtered("(id > 1) AND (t = 'a')"), filtered("t = 'a'")),
        (filtered("t = 'a'"), filtered("t IN ('a', 'b')")),
    ] {
        let narrow = Restrictions::of(&narrow);
        let wide = Restrictions::of(&wide);
        assert!(wide.is_wider_than(&narrow) && !narrow.is_wider_than(&wide), "{narrow:?} {wide:?}");
    }
    for name in ["A", "a.x"] {
        assert!(Restrictions::of(&listed(name)).is_wider_than(&Restrictions::of(&masked("null"))));
    }
    let mode = |mode: &'static str| Restrictions {
        publishing: Some(mode.into()),
        ..Restrictions::default()
    };
    assert!(
        mode("delay:90m").is_wider_than(&mode("delay:2h"))
            && !mode("delay:2h").is_wider_than(&mode("delay:90m"))
    );
    assert!(mode("ref:staging").is_wider_than(&Restrictions::default()));
}

#[test]
fn names_and_numbers_with_another_meaning_are_wider() {
    let bound = |columns: &str, version: u64, home: &str| {
        options(|o| {
            o.columns = columns.split(',').map(str::to_owned).collect();
            o.schema_binding =
                format!(r#"{{"table":"t","version":{version},"columns":{{"home":"{home}"}}}}"#);
            o.numbering = Some(VersionNumbering { table_id: "t".into(), version });
        })
    };
    let old = bound("id,home", 1, "x");
    for (new, is_wider) in [
        (bound("id,home", 2, "x"), false),
        (bound("home", 2, "y"), true),
        (TableOptions { n_reopenings: 1, ..bound("home.ssn", 2, "x") }, true),
        (TableOptions { numbering: Some(VersionNumbering::default()), ..old.clone() }, true),
    ] {
        assert_eq!(
            Restrictions::of(&new).is_wider_than(&Restrictions::of(&old)),
            is_wider,
            "{new:?}"
        );
    }
}

#[test]
fn a_table_keeps_its_own_rewrite_value_and_only_on_outlasts_a_change_of_its_source() {
    let with = |value| {
        let mut own = OwnOptions::default();
        Rewrite::store_own(value, &mut own);
        own
    };
    let effective = |source: &OwnOptions, own| {
        Rewrite::of(&combine(source, &stored(own), &ShareRule::default()).unwrap().options)
    };
    let values = [Rewrite::Auto, Rewrite::On, Rewrite::Never];
    for of_source in values {
        let source = with(Some(of_source));
        assert_eq!(effective(&source, with(None)), of_source);
        for of_table in values {
            let mut own = source.clone();
            own::set(&mut own, &with(Some(of_table)));
            own::set(&mut own, &with(None));
            own::drop_redundant(&mut own, &source);
            assert_eq!(own == OwnOptions::default(), of_table == of_source);
            assert_eq!(effective(&source, own.clone()), of_table);
            own::follow_source(&mut own, &source);
            let expected = if of_table == Rewrite::On { of_table } else { of_source };
            assert_eq!(effective(&source, own), expected);
        }
    }
}

#[test]
fn no_filter_escapes_from_a_rule_or_a_view() {
    let own = Some(OwnOptions {
        row_filter: Some(own::filter("a = 1) OR (b = 1".into())),
        ..OwnOptions::default()
    });
    let rule = ShareRule { row_filter: "r = 1".into(), ..ShareRule::default() };
    for (view, rule) in [(None, rule), (Some(view("v = 1")), ShareRule::default())] {
        let stored = TableOptions { own: own.clone(), view, ..TableOptions::default() };
        assert!(matches!(
            combine(&OwnOptions::default(), &stored, &rule),
            Err(Conflict::Filter(_))
        ));
    }
}

fn view(row_filter: &str) -> SharedView {
    let columns = vec![ViewColumn { source: "a".into(), name: "x".into() }];
    SharedView { columns, row_filter: row_filter.into(), ..SharedView::default() }
}

fn own_of(sample: &Sample) -> OwnOptions {
    let (source, ..) = sample;
    own::of_source(source)
}

fn stored(own: OwnOptions) -> TableOptions {
    TableOptions { own: Some(own), ..TableOptions::default() }
}

fn filters(effective: &Effective) -> crate::Filters<'_> {
    Restrictions::of(&effective.options).filters
}

#[test]
fn a_text_equals_only_its_own_digest() {
    let digest = "sha256:ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb";
    assert_eq!(digest_of("a").as_deref(), Some(digest));
    assert_eq!(Text::Plain("a"), Text::Digest(digest));
    assert_ne!(Text::Plain("b"), Text::Digest(digest));
    assert_ne!(Text::Plain(digest), Text::Digest(digest));
}

/// A source, the start version of one of its tables, and the publishing mode of its share.
type Sample = (SchemaSource, u64, Option<&'static str>);

/// Most options are unset, so that samples are often comparable.
fn sample() -> impl Strategy<Value = Sample> {
    let rare = || proptest::bool::weighted(0.2);
    let text = || select(vec!["", "", "", "", "", "", "a", "b"]).prop_map(str::to_owned);
    let names = || {
        let some = subsequence(vec!["a".to_owned(), "b".to_owned()], 1..=2);
        proptest::option::weighted(0.2, some).prop_map(Option::unwrap_or_default)
    };
    let filters = (names(), names(), select(vec!["null", "hash", "redact"]), text(), text());
    let options = (filters, rare(), rare(), rare(), rare(), names()).prop_map(
        |(filters, rewrite, self_contained, directory_access, by_name, allowed_locations)| {
            let (columns, masked, mask, row_filter, partition_filter) = filters;
            TableOptions {
                columns,
                masks: masked.into_iter().map(|column| (column, mask.to_owned())).collect(),
                row_filter,
                partition_filter,
                rewrite,
                self_contained,
                directory_access,
                by_name,
                allowed_locations,
                ..TableOptions::default()
            }
        },
    );
    let source = (options, rare(), names()).prop_map(|(options, is_current_only, exclude)| {
        let options = Some(options);
        let history = !is_current_only;
        SchemaSource { options, history, exclude, ..SchemaSource::default() }
    });
    let publishing = proptest::option::weighted(0.2, select(vec!["manual", "delay:1h"]));
    (source, select(vec![0_u64, 0, 0, 1, 2]), publishing)
}

fn restrictions(sample: &Sample) -> Restrictions<'_> {
    let (source, start_version, publishing) = sample;
    let own = Restrictions::of_source(source).with_history(source.history, *start_version);
    Restrictions { publishing: publishing.map(Cow::Borrowed), ..own }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 2_000,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_converted_row_gives_exactly_what_it_gave(
        source in sample(), table in sample(), rule in sample(), of_view in select(vec![None, None, Some(""), Some("a")])
    ) {
        let TableOptions { row_filter, partition_filter, masks, .. } = rule.0.options.unwrap();
        let source = own_of(&source);
        let rule = ShareRule { row_filter, partition_filter, masks, ..ShareRule::default() };
        if let Ok(mut row) = combine(&source, &TableOptions { view: of_view.map(view), ..stored(own_of(&table)) }, &rule) {
            prop_assert!(!filters(&row).is_wider_than(&Restrictions::of_rule(&rule).filters));
            row.options.own = Some(own::convert(row.history, &row.options, &source));
            prop_assert_eq!(combine(&source, &row.options, &rule), Ok(row));
        }
    }

    #[test]
    fn a_table_obeys_a_change_of_its_source_and_keeps_its_own_filters(source in sample(), table in sample()) {
        let source = own_of(&source);
        let mut own = own_of(&table);
        let none = ShareRule::default();
        let mut alone = combine(&OwnOptions::default(), &stored(own.clone()), &none).unwrap();
        // Of two masks that can't be compared, the later one applies.
        alone.options.masks.retain(|column, mask| mask == "null" || !source.masks.contains_key(column));
        own::follow_source(&mut own, &source);
        if let Ok(both) = combine(&source, &stored(own), &none) {
            let whole = combine(&source, &TableOptions::default(), &none).unwrap();
            prop_assert!(!filters(&both).is_wider_than(&filters(&whole)) && !filters(&both).is_wider_than(&filters(&alone)));
        }
    }

    #[test]
    fn nothing_is_wider_than_itself(own in sample()) {
        let own = restrictions(&own);
        prop_assert!(!own.is_wider_than(&own) && !own.bypasses(&own));
    }

    #[test]
    fn restricted_means_that_sharing_everything_is_wider(own in sample()) {
        let own = restrictions(&own);
        prop_assert_eq!(own.is_restricted(), Restrictions::default().is_wider_than(&own));
    }

    #[test]
    fn whatever_lifts_a_restriction_is_wider(old in sample(), new in sample()) {
        let old = restrictions(&old);
        let new = restrictions(&new);
        let lifts_data = (old.withholds_stored_files() && !new.withholds_stored_files())
            || (old.filters.withholds_columns() && !new.filters.withholds_columns())
            || (old.filters.withholds_rows() && !new.filters.withholds_rows());
        let lifts_any = lifts_data
            || (old.is_restricted() && !new.is_restricted())
            || (old.withholds_versions() && !new.withholds_versions());
        prop_assert!(!lifts_data || new.bypasses(&old));
        prop_assert!(!lifts_any || new.is_wider_than(&old));
    }

    #[test]
    fn two_changes_widen_only_if_one_of_them_does(
        samples in proptest::collection::vec(sample(), 8)
    ) {
        let all: Vec<_> = samples.iter().map(restrictions).collect();
        for first in &all {
            for second in all.iter().filter(|second| !second.is_wider_than(first)) {
                for third in all.iter().filter(|third| !third.is_wider_than(second)) {
                    prop_assert!(!third.is_wider_than(first));
                }
            }
        }
    }
}
