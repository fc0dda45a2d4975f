use crate::error::Error;
use lakeport_table_read::{At, Pruning};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use time::OffsetDateTime;
use time::format_description::well_known::{Iso8601, Rfc3339};

/// Largest body. Hints have at most a megabyte.
pub(crate) const BODY_MAX: usize = 4 * 1024 * 1024;

/// A query as the client meant it. It is serialised into the id of an asynchronous query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QueryRequest {
    /// The first ones, as many as are looked at.
    pub(crate) predicate_hints: Vec<String>,
    pub(crate) json_predicate_hints: Option<String>,
    pub(crate) limit: Option<u64>,
    pub(crate) version: Option<u64>,
    /// Milliseconds since the epoch.
    pub(crate) timestamp: Option<i64>,
    pub(crate) starting_version: Option<u64>,
    pub(crate) ending_version: Option<u64>,
    pub(crate) include_historical_protocol: bool,
    pub(crate) max_files: Option<u64>,
    #[serde(skip)]
    pub(crate) page_token: Option<String>,
    pub(crate) include_refresh_token: bool,
    #[serde(skip)]
    pub(crate) refresh_token: Option<String>,
    #[serde(skip)]
    pub(crate) idempotency_key: Option<String>,
}

impl QueryRequest {
    /// Unknown fields are passed over, null is absence, numbers may be strings.
    pub(crate) fn parse(body: &[u8]) -> Result<Self, Error> {
        let json: Value = serde_json::from_slice(body).map_err(|error| {
            Error::malformed(format!("the request body is not valid JSON: {error}"))
        })?;
        let Value::Object(fields) = json else {
            return Err(Error::malformed("the body must be a JSON object"));
        };
        let fields = Fields(fields);
        let request = Self {
            predicate_hints: fields.strings("predicateHints", Pruning::HINTS_MAX)?,
            json_predicate_hints: fields.string("jsonPredicateHints")?,
            limit: fields.number("limitHint")?,
            version: fields.number("version")?,
            timestamp: fields.string("timestamp")?.map(|t| parse_timestamp(&t)).transpose()?,
            starting_version: fields.number("startingVersion")?,
            ending_version: fields.number("endingVersion")?,
            include_historical_protocol: fields.boolean("includeHistoricalProtocol")?,
            max_files: fields.number("maxFiles")?,
            page_token: fields.string("pageToken")?.filter(|t| !t.is_empty()),
            include_refresh_token: fields.boolean("includeRefreshToken")?,
            refresh_token: fields.string("refreshToken")?.filter(|t| !t.is_empty()),
            // The Spark connector sends the second spelling.
            idempotency_key: fields.string("idempotencyKey")?.or(fields.string("idempotency_key")?),
        };
        request.check()?;
        Ok(request)
    }

    fn check(&self) -> Result<(), Error> {
        let wants =
            [self.version.is_some(), self.timestamp.is_some(), self.starting_version.is_some()];
        let n_wants = wants.into_iter().filter(|w| *w).count();
        if n_wants > 1 {
            return Err(Error::parameter(
                "only one of 'version', 'timestamp' and 'startingVersion' can be given",
            ));
        }
        if let Some(end) = self.ending_version {
            match self.starting_version {
                None => {
                    return Err(Error::parameter("'endingVersion' needs 'startingVersion'"));
                }
                Some(start) if start > end => {
                    return Err(Error::parameter(
                        "'endingVersion' must not be less than 'startingVersion'",
                    ));
                }
                Some(_) => {}
            }
        }
        check_max_files(self.max_files)?;
        // A client may repeat `includeRefreshToken` on later pages.
        let is_refresh = self.refresh_token.is_some();
        if ((is_refresh || self.include_refresh_token) && n_wants > 0)
            || (is_refresh && self.page_token.is_some())
        {
            return Err(Error::parameter(
                "refresh tokens apply only to the first page of a query of the latest version",
            ));
        }
        Ok(())
    }

    /// `limitHint`, which counts only when nothing else limits the rows: a file that may match a predicate may also have
    /// no row that does. Nor does it count for a refresh, which must list the files of the first response in any order.
    pub(crate) fn row_limit(&self) -> Option<u64> {
        let has_hints = !self.predicate_hints.is_empty() || self.json_predicate_hints.is_some();
        self.limit.filter(|_| !has_hints && self.refresh_token.is_none())
    }

    /// Which state of the table is asked for.
    pub(crate) fn at(&self) -> At {
        match (self.version, self.timestamp) {
            (Some(version), _) => At::Version(version),
            (None, Some(timestamp)) => At::Timestamp(timestamp),
            (None, None) => At::Latest,
        }
    }
}

pub(super) fn check_max_files(max_files: Option<u64>) -> Result<(), Error> {
    match max_files {
        Some(n) if n == 0 || n > i32::MAX.unsigned_abs().into() => {
            Err(Error::parameter("'maxFiles' must be a positive integer"))
        }
        _ => Ok(()),
    }
}

struct Fields(Map<String, Value>);

impl Fields {
    fn get(&self, name: &str) -> Option<&Value> {
        self.0.get(name).filter(|v| !v.is_null())
    }

    fn string(&self, name: &str) -> Result<Option<String>, Error> {
        match self.get(name) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text.clone())),
            Some(_) => Err(Error::parameter(format!("'{name}' must be a string"))),
        }
    }

    /// The first of them: a query may wait long, and a body has room for a million.
    fn strings(&self, name: &str, max: usize) -> Result<Vec<String>, Error> {
        match self.get(name) {
            None => Ok(Vec::new()),
            Some(Value::Array(items)) if items.iter().all(Value::is_string) => {
                let texts = items.iter().filter_map(Value::as_str);
                Ok(texts.take(max).map(str::to_owned).collect())
            }
            Some(_) => Err(Error::parameter(format!("'{name}' must be an array of strings"))),
        }
    }

    fn number(&self, name: &str) -> Result<Option<u64>, Error> {
        let number = match self.get(name) {
            None => return Ok(None),
            Some(Value::Number(number)) => number.as_i64(),
            Some(Value::String(text)) => text.trim().parse().ok(),
            Some(_) => None,
        };
        let number = number.and_then(|n| u64::try_from(n).ok());
        let wrong = || Error::parameter(format!("'{name}' must be a non-negative integer"));
        number.map(Some).ok_or_else(wrong)
    }

    fn boolean(&self, name: &str) -> Result<bool, Error> {
        match self.get(name) {
            None => Ok(false),
            Some(Value::Bool(yes)) => Ok(*yes),
            Some(Value::String(text)) if text.eq_ignore_ascii_case("true") => Ok(true),
            Some(Value::String(text)) if text.eq_ignore_ascii_case("false") => Ok(false),
            Some(_) => Err(Error::parameter(format!("'{name}' must be true or false"))),
        }
    }
}

/// ISO 8601 with an offset, to milliseconds since the epoch. Refuses a bare date, whose zone nobody
/// knows.
pub(crate) fn parse_timestamp(text: &str) -> Result<i64, Error> {
    let wrong = || {
        Error::parameter(format!(
            "'{text}' is not a timestamp like 2026-01-31T12:00:00Z, with 'Z' or an offset"
        ))
    };
    if !text.contains(['T', 't']) || text.len() > 64 {
        return Err(wrong());
    }
    let parsed = OffsetDateTime::parse(text, &Rfc3339)
        .or_else(|_| OffsetDateTime::parse(text, &Iso8601::PARSING));
    let nanos = parsed.map_err(|_| wrong())?.unix_timestamp_nanos();
    i64::try_from(nanos.div_euclid(1_000_000)).map_err(|_| wrong())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn parse(text: &str) -> Result<QueryRequest, Error> {
        QueryRequest::parse(text.as_bytes())
    }

    #[test]
    fn bodies_of_clients() {
        assert_eq!(parse("{}").unwrap(), QueryRequest::default());
        let query = parse(
            r#"{"predicateHints":["a = 1"],"limitHint":5,"version":"3","idempotency_key":"x",
                "requested_columns":["a"],"queryDeltaLog":true,"timestamp":null}"#,
        )
        .unwrap();
        assert_eq!((query.limit, query.version), (Some(5), Some(3)));
        assert_eq!(query.at(), At::Version(3));
        assert!(parse(r#"{"includeRefreshToken":"True"}"#).unwrap().include_refresh_token);
    }

    #[test]
    fn only_hints_that_are_looked_at_are_kept() {
        let body = |last: Value| {
            let mut hints = vec![Value::from("a = 1"); 200_000];
            hints.push(last);
            serde_json::json!({ "predicateHints": hints }).to_string()
        };
        let kept = parse(&body("a = 2".into())).unwrap().predicate_hints;
        assert_eq!(kept, vec!["a = 1"; Pruning::HINTS_MAX]);
        assert_eq!(parse(&body(5.into())).unwrap_err().status, 400);
    }

    #[test]
    fn bad_bodies() {
        for bad in [
            "",
            "{",
            "[]",
            "1",
            r#"{"version":-1}"#,
            r#"{"version":1.5}"#,
            r#"{"version":99999999999999999999}"#,
            r#"{"version":[1]}"#,
            r#"{"limitHint":"many"}"#,
            r#"{"predicateHints":"x"}"#,
            r#"{"predicateHints":[1]}"#,
            r#"{"jsonPredicateHints":{}}"#,
            r#"{"version":1,"timestamp":"2026-01-01T00:00:00Z"}"#,
            r#"{"version":1,"startingVersion":1}"#,
            r#"{"timestamp":"yesterday"}"#,
            r#"{"timestamp":5}"#,
            r#"{"endingVersion":5}"#,
            r#"{"startingVersion":6,"endingVersion":5}"#,
            r#"{"maxFiles":0}"#,
            r#"{"refreshToken":"x","version":1}"#,
        ] {
            assert_eq!(parse(bad).unwrap_err().status, 400, "{bad}");
        }
        assert!(parse(&"[".repeat(100_000)).is_err());
    }

    #[test]
    fn timestamps() {
        for (text, expected) in [
            ("1970-01-01T00:00:00Z", 0),
            ("1970-01-01T00:00:01.5Z", 1_500),
            ("1970-01-01T01:00:00+01:00", 0),
            ("1970-01-01T00:00Z", 0),
        ] {
            assert_eq!(parse_timestamp(text).ok(), Some(expected), "{text}");
        }
        for bad in ["1970-01-01", "1970-01-01T00:00:00", "1970-01-01 00:00:00", "0", "", "T"] {
            assert!(parse_timestamp(bad).is_err(), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn never_panics(body in ".{0,200}") {
            let _ = parse(&body);
            let _ = parse_timestamp(&body);
        }
    }
}
