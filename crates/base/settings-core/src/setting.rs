//! What a setting is, and how it is declared and read.

/// Where the values that operators have set are stored.
pub trait Source {
    /// Why a value can't be read.
    type Error;

    /// The stored text of a setting; `None` if it is not set.
    fn setting_text(&self, name: &str) -> Result<Option<String>, Self::Error>;
}

/// From a value and the text that was typed, the text to store instead.
type Normalise<T> = fn(T, &str) -> Option<String>;

/// A setting whose value is a `T`. Its fields are for [`settings!`](crate::settings).
pub struct Setting<T> {
    pub name: &'static str,
    pub default: &'static str,
    pub help: &'static str,
    pub parse: fn(&str) -> Result<T, String>,
    pub unset: Option<fn() -> T>,
    pub stored: Option<Normalise<T>>,
    pub former: Option<fn(&str) -> Option<T>>,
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
        let value = text.and_then(|text| self.parse(&text).ok().or_else(|| self.former?(&text)));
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

/// Declares one constant for each setting, and `ALL`. A name alone lists a setting that is declared
/// elsewhere. A declaration has:
///
/// - `name`, `help` and `parse`.
/// - `default`: the default as an operator would write it. If no such text exists, it describes the default, and
///   `unset` is the value.
/// - `stored` (optional): normalises a value before it is stored.
/// - `former` (optional): reads a stored value that an earlier release accepted, and that `parse` refuses.
#[macro_export]
macro_rules! settings {
    (@optional) => { None };
    (@optional $value:expr) => { Some($value) };
    ($($constant:ident $(: $type:ty {
        name: $name:literal,
        default: $default:literal,
        help: $help:literal,
        parse: $parse:expr,
        $(unset: $unset:expr,)?
        $(stored: $stored:expr,)?
        $(former: $former:expr,)?
    })? $(,)?)*) => {
        $($(
            #[doc = concat!("`", $name, "`")]
            pub const $constant: $crate::Setting<$type> = $crate::Setting {
                name: $name,
                default: $default,
                help: $help,
                parse: $parse,
                unset: $crate::settings!(@optional $(|| $unset)?),
                stored: $crate::settings!(@optional $($stored)?),
                former: $crate::settings!(@optional $($former)?),
            };
        )?)*

        /// Every setting, in the order in which they are listed.
        pub const ALL: &[&dyn $crate::AnySetting] = &[$(&$constant),*];

        #[test]
        fn every_default_is_valid() {
            $(let _ = $constant.default_value();)*
        }
    };
}
