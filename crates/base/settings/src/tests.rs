use crate::{ALL, GARBAGE_GRACE, STORAGE_STANDARD, Source, find};
use std::collections::BTreeSet;
use std::time::Duration;

struct Stored(Result<Option<&'static str>, ()>);

impl Source for Stored {
    type Error = ();

    fn setting_text(&self, _: &str) -> Result<Option<String>, ()> {
        self.0.map(|text| text.map(str::to_owned))
    }
}

#[test]
fn the_default_applies_unless_a_valid_value_is_stored() {
    let hours = |stored| GARBAGE_GRACE.get(&Stored(stored)).as_secs() / 3_600;
    assert_eq!(hours(Ok(Some("12h"))), 12);
    assert_eq!([Ok(None), Ok(Some("8d")), Err(())].map(hours), [1; 3]);
    assert_eq!(GARBAGE_GRACE.try_get(&Stored(Err(()))), Err(()));
    let unset = Stored(Ok(None));
    assert_eq!(GARBAGE_GRACE.try_get(&unset), Ok(Duration::from_hours(1)));
    assert_eq!(STORAGE_STANDARD.get(&unset), None);
}

#[test]
fn names_are_unique() {
    let names: BTreeSet<_> = ALL.iter().map(|setting| setting.name()).collect();
    assert_eq!(names.len(), ALL.len());
    assert!(find("garbage").is_none());
}

#[test]
fn the_description_names_the_default() {
    let description = find("orphans.every").unwrap().description();
    assert!(description.ends_with("1m to 30d (default: 6h)"));
}

#[test]
fn values_are_validated() {
    let check = |name: &str, good: &[&str], bad: &[&str]| {
        let setting = find(name).unwrap();
        for text in good {
            assert_eq!(setting.validate(text).as_deref(), Ok(*text), "{name}");
        }
        for text in bad {
            assert!(setting.validate(text).is_err(), "{name} {text}");
        }
    };
    check(
        "delta_sharing.presigned_url_expiry",
        &["1m", "1d12h", "7d"],
        &["", "0", "59s", "8d", "forever", "-1h", "3600"],
    );
    check("delta_sharing.urls", &["direct"], &["", "Direct"]);
    check("garbage.grace", &["1m", "7d"], &["0s", "59s", "7d1s"]);
    check(
        "s3.cors_origins",
        &["off", "*", "https://*.a.net, http://localhost:*", "http://[::1]:3000/"],
        &["", "a.net", "https://a.net/app", "https://a.net:443", "https://*.*.net", "null"],
    );
    check("rebalance", &["on", "off"], &["yes"]);
    check("scrub.every", &["30d", "off"], &["", "1h", "2000d", "on"]);
    check("orphans.every", &["6h"], &["", "off", "59s", "31d"]);
    check("storage.standard", &["8+4", "1+2"], &["1+3", "13+4", "8"]);
}

#[test]
fn some_values_are_stored_normalised() {
    let stored = |name, text| find(name).unwrap().validate(text).unwrap();
    let endpoint = stored("delta_sharing.endpoint", "https://Lake.example.net:443/");
    assert_eq!(endpoint, "https://lake.example.net");
    assert_eq!(stored("storage.standard", "8 + 4"), "8+4");
    let compaction = stored("iceberg.compaction", " INTERVAL=5  enabled");
    assert_eq!(compaction, "enabled interval=5");
}

#[test]
fn every_setting_of_the_core_is_listed() {
    for setting in lakeport_settings_core::ALL {
        assert!(find(setting.name()).is_some(), "{}", setting.name());
    }
}

#[test]
fn a_hold_below_the_oldest_level_is_refused() {
    let hold = find("feature_level.hold").unwrap();
    assert!(hold.validate("19").unwrap_err().contains("feature level 20 or higher"));
    assert_eq!(hold.validate("20").as_deref(), Ok("20"));
}
