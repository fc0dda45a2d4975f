//! What a setting is, and how it is declared and read.

use crate::ALL;

/// Where the values that operators have set are stored.
pub trait Source {
    /// Why a value can't be read.
    type Error;

    /// The stored text of a setting; `None` if it is not set.
    fn setting_text(&self, name: &str) -> Result<Option<String>, Self::Error>;
}

/// From a value and the text that was typed, the text to store instead.
type Normalise<T> = fn(T, &str) -> Option<String>;

/// A setting whose value is a `T`.
pub struct Setting<T> {
    pub(crate) name: &'static str,
    pub(crate) default: &'static str,
    pub(crate) help: &'static str,
    pub(crate) parse: fn(&str) -> Result<T, String>,
    pub(crate) unset: Option<fn() -> T>,
    pub(crate) stored: Option<Normalise<T>>,
}

impl<T> Setting<T> {
    /// The name that operators use, and the key under which the value is stored.
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// The current value. It is the default if none is set, or if the stored one is invalid or can't be read.
    pub fn get(&self, source: &impl Source) -> T {
        self.try_get(source).unwrap_or_else(|_| self.default_value())
    }

    /// As [`Self::get`], for callers that must not mistake an unreadable value for the default.
    pub fn try_get<S: Source>(&self, source: &S) -> Result<T, S::Error> {
        let text = source.setting_text(self.name)?;
        let value = text.and_then(|text| self.parse(&text).ok());
        Ok(value.unwrap_or_else(|| self.default_value()))
    }

    /// The value if none is set.
    ///
    /// # Panics
    /// If the declared default is invalid. A test checks every declaration.
    pub fn default_value(&self) -> T {
        match self.unset {
            Some(unset) => unset(),
            None => self
                .parse(self.default)
                .unwrap_or_else(|why| panic!("invalid default of {}: {why}", self.name)),
        }
    }

    /// Parses a value.
    ///
    /// # Errors
    /// A message for the operator.
    pub fn parse(&self, text: &str) -> Result<T, String> {
        (self.parse)(text)
    }
}

/// A setting of any type, as the admin API needs it.
pub trait AnySetting: Sync {
    /// See [`Setting::name`].
    fn name(&self) -> &'static str;

    /// The help text, with the default.
    fn description(&self) -> String;

    /// Validates a value and returns the text to store.
    ///
    /// # Errors
    /// A message for the operator.
    fn validate(&self, text: &str) -> Result<String, String>;
}

impl<T> AnySetting for Setting<T> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn description(&self) -> String {
        format!("{} (default: {})", self.help, self.default)
    }

    fn validate(&self, text: &str) -> Result<String, String> {
        let value = self.parse(text)?;
        let normalised = self.stored.and_then(|stored| stored(value, text));
        Ok(normalised.unwrap_or_else(|| text.to_owned()))
    }
}

/// The setting of this name.
pub fn find(name: &str) -> Option<&'static dyn AnySetting> {
    ALL.iter().copied().find(|setting| setting.name() == name)
}

/// Declares one constant for each setting, and `ALL`.
macro_rules! settings {
    (@optional) => { None };
    (@optional $value:expr) => { Some($value) };
    ($($constant:ident: $type:ty {
        name: $name:literal,
        default: $default:literal,
        help: $help:literal,
        parse: $parse:expr,
        $(unset: $unset:expr,)?
        $(stored: $stored:expr,)?
    })*) => {
        $(
            #[doc = concat!("`", $name, "`")]
            pub const $constant: $crate::Setting<$type> = $crate::Setting {
                name: $name,
                default: $default,
                help: $help,
                parse: $parse,
                unset: settings!(@optional $(|| $unset)?),
                stored: settings!(@optional $($stored)?),
            };
        )*

        /// Every setting, in the order in which they are listed.
        pub const ALL: &[&dyn $crate::AnySetting] = &[$(&$constant),*];

        #[test]
        fn every_default_is_valid() {
            $(let _ = $constant.default_value();)*
        }
    };
}
pub(crate) use settings;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{GARBAGE_GRACE, STORAGE_STANDARD};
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
    fn every_size_is_stored_in_units_that_earlier_releases_parse() {
        let is_size = |setting: &&&dyn AnySetting| {
            setting.validate("1GiB").is_ok() && setting.validate("1XiB").is_err()
        };
        let sizes: Vec<_> = ALL.iter().filter(is_size).collect();
        assert!(sizes.len() >= 6);
        for setting in sizes {
            let stored = |text| setting.validate(text).unwrap();
            assert_eq!(stored("1024 MiB"), "1024 MiB", "{}", setting.name());
            assert_eq!(stored("+5MB"), "5000000", "{}", setting.name());
            if setting.name() != "audit.max_size" {
                let large = ["1TiB", "2 TB", "1PiB", "1PB"].map(stored);
                assert_eq!(large, ["1024GiB", "2000GB", "1048576GiB", "1000000GB"]);
            }
        }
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
}
