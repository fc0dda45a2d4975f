use crate::error::Error;
use crate::query::request::parse_timestamp;
use crate::query::request::{QueryRequest, check_max_files};
use crate::wire::parameter;
use lakeport_table_read::{At, ChangesOf};
use serde_json::{Value, json};

/// Which commits a client asks for, and what of them.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ChangesRequest {
    pub(super) wanted: ChangesOf,
    /// The first version, or the first at or after a time.
    pub(super) start: At,
    /// The last version, or the last at or before a time.
    pub(super) end: At,
    /// Whether to tell how commits changed the metadata. The head is then that of the first one.
    pub(super) with_metadata: bool,
    /// The same for the protocol.
    pub(super) with_protocols: bool,
}

impl ChangesRequest {
    /// Of a query that follows a table.
    pub(super) fn of_query(request: &QueryRequest) -> Option<Self> {
        Some(Self {
            wanted: ChangesOf::Files,
            start: At::Version(request.starting_version?),
            end: request.ending_version.map_or(At::Latest, At::Version),
            with_metadata: true,
            with_protocols: request.include_historical_protocol,
        })
    }

    /// Of the change data feed. Unknown parameters are passed over.
    pub(super) fn parse(query: Option<&str>) -> Result<Self, Error> {
        let start = bound(query, "startingVersion", "startingTimestamp")?;
        let start = start.ok_or_else(|| {
            Error::parameter("one of 'startingVersion' and 'startingTimestamp' must be given")
        })?;
        let end = bound(query, "endingVersion", "endingTimestamp")?;
        Ok(Self {
            wanted: ChangesOf::Rows,
            start,
            end: end.unwrap_or(At::Latest),
            with_metadata: boolean(query, "includeHistoricalMetadata")?,
            with_protocols: boolean(query, "includeHistoricalProtocol")?,
        })
    }

    /// `maxFiles` and `pageToken` of the change data feed.
    pub(super) fn parse_paging(query: Option<&str>) -> Result<QueryRequest, Error> {
        let max_files = number(query, "maxFiles")?;
        check_max_files(max_files)?;
        Ok(QueryRequest {
            max_files,
            page_token: parameter(query, "pageToken"),
            ..QueryRequest::default()
        })
    }

    /// What a page token is bound to.
    pub(super) fn parameters(&self) -> Value {
        let bound = |at| match at {
            At::Latest => Value::Null,
            At::Version(version) => json!({ "version": version }),
            At::Timestamp(timestamp) => json!({ "timestamp": timestamp }),
        };
        let is_feed = self.wanted == ChangesOf::Rows;
        let start = bound(self.start);
        let end = bound(self.end);
        json!([is_feed, start, end, self.with_metadata, self.with_protocols])
    }
}

/// The version or the time that one of two parameters names.
pub(crate) fn bound(
    query: Option<&str>,
    version: &str,
    timestamp: &str,
) -> Result<Option<At>, Error> {
    let time = parameter(query, timestamp).map(|text| parse_timestamp(&text));
    match (number(query, version)?, time.transpose()?) {
        (Some(_), Some(_)) => {
            Err(Error::parameter(format!("only one of '{version}' and '{timestamp}' can be given")))
        }
        (Some(version), None) => Ok(Some(At::Version(version))),
        (None, time) => Ok(time.map(At::Timestamp)),
    }
}

fn number(query: Option<&str>, name: &str) -> Result<Option<u64>, Error> {
    let number = parameter(query, name).map(|text| text.parse::<u64>());
    let wrong = |_| Error::parameter(format!("'{name}' must be a non-negative integer"));
    number.transpose().map_err(wrong)
}

/// The Python client writes `True`.
fn boolean(query: Option<&str>, name: &str) -> Result<bool, Error> {
    let text = parameter(query, name).unwrap_or_default();
    match text.to_ascii_lowercase().as_str() {
        "true" => Ok(true),
        "false" | "" => Ok(false),
        _ => Err(Error::parameter(format!("'{name}' must be true or false"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(query: &str) -> Result<ChangesRequest, Error> {
        ChangesRequest::parse(Some(query))
    }

    #[test]
    fn parameters_of_clients() {
        let python = "startingVersion=0&includeHistoricalMetadata=True";
        let expected = ChangesRequest {
            wanted: ChangesOf::Rows,
            start: At::Version(0),
            end: At::Latest,
            with_metadata: true,
            with_protocols: false,
        };
        assert_eq!(parse(python).unwrap(), expected);
        let spark = "startingTimestamp=1970-01-01T00%3A00%3A01Z&endingVersion=7&maxFiles=9&x=y";
        let spark = parse(spark).unwrap();
        let bounds = (At::Timestamp(1_000), At::Version(7));
        assert_eq!((spark.start, spark.end), bounds);
        assert!(!spark.with_metadata);
    }

    #[test]
    fn bad_parameters() {
        for bad in [
            "",
            "endingVersion=3",
            "startingVersion=-1",
            "startingVersion=x",
            "startingVersion=99999999999999999999",
            "startingVersion=1&startingTimestamp=2026-01-01T00:00:00Z",
            "startingVersion=1&endingVersion=2&endingTimestamp=2026-01-01T00:00:00Z",
            "startingTimestamp=yesterday",
            "startingVersion=1&includeHistoricalMetadata=maybe",
        ] {
            assert_eq!(parse(bad).unwrap_err().status, 400, "{bad}");
        }
        assert!(ChangesRequest::parse_paging(Some("maxFiles=0")).is_err());
        assert_eq!(ChangesRequest::parse(None).unwrap_err().status, 400);
    }

    #[test]
    fn a_query_follows_a_table_from_a_version_on() {
        let of = |body: &str| {
            let request = QueryRequest::parse(body.as_bytes()).unwrap();
            ChangesRequest::of_query(&request)
        };
        assert_eq!(of(r#"{"version":1}"#), None);
        let body = r#"{"startingVersion":"3","endingVersion":5,"includeHistoricalProtocol":true}"#;
        let followed = of(body).unwrap();
        let bounds = (At::Version(3), At::Version(5));
        assert_eq!((followed.start, followed.end), bounds);
        assert!(followed.with_metadata && followed.with_protocols);
    }
}
