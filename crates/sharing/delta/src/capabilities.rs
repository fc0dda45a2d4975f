//! `delta-sharing-capabilities`: which answers a client understands.

use crate::error::Error;
use http::header::USER_AGENT;
use http::{HeaderMap, HeaderValue};
use lakeport_diagnostics::clients::{Client, Quirk};
use lakeport_table_read::{Feature, Features, Needs};
use serde::{Deserialize, Serialize};

/// Name of the header, in requests and answers.
pub(crate) const CAPABILITIES: &str = "delta-sharing-capabilities";
const FILE_ID_HASH: &str = "fileidhash";

pub(crate) fn client_of(headers: &HeaderMap) -> Client {
    Client::of(headers.get(USER_AGENT).map(HeaderValue::as_bytes).unwrap_or_default())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Format {
    Parquet,
    Delta,
}

impl Format {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Parquet => "parquet",
            Self::Delta => "delta",
        }
    }
}

/// What a client can take.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Capabilities {
    pub(crate) parquet: bool,
    pub(crate) delta: bool,
    /// Lower-case names.
    pub(crate) reader_features: Vec<String>,
    pub(crate) end_stream_action: bool,
    pub(crate) async_query: bool,
    pub(crate) client: Client,
    /// Whether its `User-Agent` names version 3 of Spark.
    pub(crate) runs_on_spark_3: bool,
    /// Echoed when asked for; there is one scheme of ids for all.
    pub(crate) file_id_hash: Option<&'static str>,
}

impl Capabilities {
    /// Unknown keys and parts that can't be read are passed over.
    pub(crate) fn parse(headers: &HeaderMap) -> Result<Self, Error> {
        let agent = headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok());
        let runs_on_spark_3 = agent.is_some_and(|agent| agent.contains(" Spark/3."));
        let mut this = Self { client: client_of(headers), runs_on_spark_3, ..Self::default() };
        let mut formats: Option<Vec<String>> = None;
        for value in headers.get_all(CAPABILITIES) {
            let text = value.to_str().unwrap_or_default().to_ascii_lowercase();
            for part in text.split(';') {
                let Some((key, values)) = part.split_once('=') else {
                    continue;
                };
                let values =
                    values.split(',').map(|v| v.trim().to_owned()).filter(|v| !v.is_empty());
                match key.trim() {
                    "responseformat" => {
                        // Nothing named is nothing asked for.
                        formats = Some(values.collect()).filter(|f: &Vec<_>| !f.is_empty());
                    }
                    "readerfeatures" => this.reader_features = values.collect(),
                    "includeendstreamaction" => {
                        this.end_stream_action = values.into_iter().any(|v| v == "true");
                    }
                    "asyncquery" => this.async_query = values.into_iter().any(|v| v == "true"),
                    _ => {}
                }
            }
        }
        match formats {
            None => this.parquet = true,
            Some(formats) => {
                this.parquet = formats.iter().any(|f| f == "parquet");
                this.delta = formats.iter().any(|f| f == "delta");
                if !this.parquet && !this.delta {
                    return Err(Error::parameter(
                        "'responseformat' must name 'parquet' or 'delta'",
                    ));
                }
            }
        }
        if let Some(value) = headers.get(FILE_ID_HASH) {
            this.file_id_hash = match value.to_str().map(str::to_ascii_lowercase).as_deref() {
                Ok("parquet") => Some("parquet"),
                Ok("delta") => Some("delta"),
                _ => {
                    return Err(Error::parameter("'fileidhash' must be 'parquet' or 'delta'"));
                }
            };
        }
        Ok(this)
    }

    /// Whether a feature was listed, by its name without regard to case; a name that ends in
    /// `-preview` counts as the feature.
    pub(crate) fn has(&self, feature: &str) -> bool {
        self.reader_features.iter().any(|f| f.strip_suffix("-preview").unwrap_or(f) == feature)
    }

    /// Whether the client lists a feature among its reader features.
    pub(crate) fn reads(&self, feature: Feature) -> bool {
        feature.wire_names().iter().any(|name| self.has(name))
    }

    /// Derives what the client can read from what it announces and from its known defects. `is_feed` says that it asks for
    /// the change data feed.
    pub(crate) fn needs(&self, is_feed: bool) -> Needs {
        let has = |quirk| self.client.has(quirk);
        let mut lacks = Features::ALL;
        for feature in Feature::ALL.into_iter().filter(|feature| self.delta && self.reads(*feature))
        {
            lacks.remove(feature);
        }
        // The Python client reads this type in a feed, but lists it for snapshots only. A client that does not know it
        // fails on the protocol and the schema, and reads no wrong value.
        if is_feed && self.delta && !self.parquet {
            lacks.remove(Feature::TimestampNtz);
        }
        if has(Quirk::IgnoresVectors) {
            lacks.insert(Feature::DeletionVectors);
        }
        // The preview's name does not count: Spark 3 lists it, and has no variant type.
        if !self.reader_features.iter().any(|name| name == "varianttype") {
            lacks.insert(Feature::Variant);
        }
        let is_spark_3 = has(Quirk::NeedsSpark4ForNewTypes) && self.runs_on_spark_3;

        // A stream of the delta format lists mostly new files, and would stop at the loss of its column mapping.
        let fails_on_promoted_types = is_spark_3 && !(has(Quirk::ChecksTableId) && self.delta);
        if fails_on_promoted_types {
            lacks.insert(Feature::TypeWidening);
        }
        let uses_kernel = has(Quirk::ReadsWithKernel) && !self.parquet;
        Needs {
            lacks,
            misreads_int96: !has(Quirk::ReadsInt96),
            misreads_legacy_calendar: !has(Quirk::ReadsLegacyCalendar),
            ignores_partition_values: has(Quirk::MixesPartitionValues),
            ignores_schema: has(Quirk::ReadsBareFiles),
            ignores_field_ids: has(Quirk::IgnoresFieldIds) || has(Quirk::ReadsSomeDelta),
            fails_on_iceberg_mapping: has(Quirk::ReadsSomeDelta) || (is_feed && uses_kernel),
            fails_on_promoted_types,
            uses_kernel,
            flattens_paths: has(Quirk::ReadsSomeDelta) && self.delta,
            ..Needs::default()
        }
    }

    /// Adds to what [`Self::echo`] wrote that the query is asynchronous.
    pub(crate) fn echo_async(headers: &mut HeaderMap) {
        let echoed = headers.get(CAPABILITIES).map(HeaderValue::as_bytes);
        let text = [echoed.unwrap_or_default(), b";asyncquery=true"].concat();
        if let Ok(value) = HeaderValue::from_bytes(&text) {
            headers.insert(CAPABILITIES, value);
        }
    }

    /// Says in an answer what it is.
    pub(crate) fn echo(&self, headers: &mut HeaderMap, format: Format, end_stream_action: bool) {
        let mut text = format!("responseformat={}", format.as_str());
        if end_stream_action {
            text.push_str(";includeendstreamaction=true");
        }
        if let Ok(value) = HeaderValue::from_str(&text) {
            headers.insert(CAPABILITIES, value);
        }
        if let Some(hash) = self.file_id_hash {
            headers.insert(FILE_ID_HASH, HeaderValue::from_static(hash));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Capabilities, Error> {
        let mut headers = HeaderMap::new();
        headers.insert(CAPABILITIES, text.parse().unwrap());
        Capabilities::parse(&headers)
    }

    #[test]
    fn headers_of_clients() {
        let none = Capabilities::parse(&HeaderMap::new()).unwrap();
        assert!(none.parquet && !none.delta);
        let python = parse(
            "responseformat=delta,parquet;readerfeatures=deletionvectors,columnmapping,timestampntz",
        )
        .unwrap();
        assert!(python.parquet && python.delta && python.has("columnmapping"));
        let spark = parse(
            "ResponseFormat=DELTA; ReaderFeatures=variantType-preview;includeEndStreamAction=true",
        )
        .unwrap();
        assert!(
            spark.delta && !spark.parquet && spark.has("varianttype") && spark.end_stream_action
        );
        let odd = parse("nonsense;x=y;;=;readerfeatures=;responseformat=,").unwrap();
        assert!(odd.parquet && !odd.delta && odd.reader_features.is_empty());
        assert_eq!(parse("responseformat=avro").unwrap_err().status, 400);
    }

    #[test]
    fn echoes_are_lower_case_without_spaces() {
        let mut headers = HeaderMap::new();
        parse("responseformat=delta").unwrap().echo(&mut headers, Format::Delta, true);
        assert_eq!(headers[CAPABILITIES], "responseformat=delta;includeendstreamaction=true");
    }
}
