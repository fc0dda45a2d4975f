use crate::encryption::CustomerKey;
use crate::error::Error;
use lakeport_types::TimestampMs;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EtagSet {
    /// `*`: whatever there is.
    Any,
    /// One of these, without quotes.
    Of(Vec<String>),
}

impl EtagSet {
    fn matches(&self, etag: &str) -> bool {
        match self {
            Self::Any => true,
            Self::Of(etags) => etags.iter().any(|e| e == etag),
        }
    }
}

/// Conditions of a read. Times are compared in whole seconds, as HTTP writes them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadConditions {
    pub if_match: Option<EtagSet>,
    pub if_none_match: Option<EtagSet>,
    pub if_modified_since: Option<TimestampMs>,
    pub if_unmodified_since: Option<TimestampMs>,
    /// Needed to read the bytes of an object with SSE-C, and refused for any other.
    pub customer_key: Option<CustomerKey>,
}

impl ReadConditions {
    /// Evaluates the conditions in the order of RFC 9110 §13.2.2: a match of ETags outranks a date.
    pub fn evaluate(&self, etag: &str, modified: TimestampMs) -> Result<(), Error> {
        match (&self.if_match, self.if_unmodified_since) {
            (Some(set), _) if !set.matches(etag) => return Err(Error::PreconditionFailed),
            (None, Some(since)) if modified.secs() > since.secs() => {
                return Err(Error::PreconditionFailed);
            }
            _ => {}
        }
        let unchanged = match (&self.if_none_match, self.if_modified_since) {
            (Some(set), _) => set.matches(etag),
            (None, Some(since)) => modified.secs() <= since.secs(),
            (None, None) => false,
        };
        if unchanged {
            return Err(Error::NotModified { etag: etag.to_owned(), modified });
        }
        Ok(())
    }

    /// As conditions on the source of a copy, where "not modified" is a failed precondition too.
    pub(crate) fn evaluate_source(&self, etag: &str, modified: TimestampMs) -> Result<(), Error> {
        match self.evaluate(etag, modified) {
            Err(Error::NotModified { .. }) => Err(Error::PreconditionFailed),
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: TimestampMs = TimestampMs(10_500);

    fn etags(list: &[&str]) -> Option<EtagSet> {
        Some(EtagSet::Of(list.iter().map(|e| (*e).to_owned()).collect()))
    }

    fn check(conditions: &ReadConditions, expected: &str) {
        let got = match conditions.evaluate("a", NOW) {
            Ok(()) => "200",
            Err(Error::PreconditionFailed) => "412",
            Err(Error::NotModified { .. }) => "304",
            Err(other) => panic!("{other}"),
        };
        assert_eq!(got, expected, "{conditions:?}");
    }

    #[test]
    fn precedence_of_the_rfc() {
        let earlier = Some(TimestampMs(9_000));
        let same_second = Some(TimestampMs(10_000));
        let none = ReadConditions::default;
        check(&none(), "200");
        check(&ReadConditions { if_match: etags(&["a", "b"]), ..none() }, "200");
        check(&ReadConditions { if_match: Some(EtagSet::Any), ..none() }, "200");
        check(&ReadConditions { if_match: etags(&["b"]), ..none() }, "412");
        check(&ReadConditions { if_none_match: etags(&["a"]), ..none() }, "304");
        check(&ReadConditions { if_none_match: etags(&["b"]), ..none() }, "200");
        check(&ReadConditions { if_unmodified_since: earlier, ..none() }, "412");
        check(&ReadConditions { if_unmodified_since: same_second, ..none() }, "200");
        check(&ReadConditions { if_modified_since: same_second, ..none() }, "304");
        check(&ReadConditions { if_modified_since: earlier, ..none() }, "200");
        // An ETag that matches makes the date beside it meaningless.
        let both =
            ReadConditions { if_match: etags(&["a"]), if_unmodified_since: earlier, ..none() };
        check(&both, "200");
        let both = ReadConditions {
            if_none_match: etags(&["b"]),
            if_modified_since: same_second,
            ..none()
        };
        check(&both, "200");
        // If-Match is evaluated before If-None-Match.
        let both =
            ReadConditions { if_match: etags(&["b"]), if_none_match: etags(&["a"]), ..none() };
        check(&both, "412");
    }
}
