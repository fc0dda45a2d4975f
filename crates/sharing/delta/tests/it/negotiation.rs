//! Which format an answer has, for each client and table.

use crate::support::{World, add, error_code, metadata, orders};
use serde_json::{Value, json};

const CAPABILITIES: &str = "delta-sharing-capabilities";
const TABLE: &str = "/shares/sales/schemas/s/tables/orders";

/// The format of metadata and query, which must be the same, or the reason why there is none.
async fn format(world: &World, capabilities: Option<&str>) -> Result<String, String> {
    let headers: Vec<_> = capabilities.map(|c| (CAPABILITIES, c)).into_iter().collect();
    let metadata = world.get_with(&format!("{TABLE}/metadata"), &headers).await;
    let query = world.query(&json!({}), &headers).await;
    assert_eq!(metadata.status, query.status);
    if metadata.status != 200 {
        assert_eq!(error_code(&metadata), error_code(&query));
        return Err(format!("{} {}", query.status.as_u16(), query.json()["message"]));
    }
    assert_eq!(metadata.header(CAPABILITIES), query.header(CAPABILITIES));
    // A query states a table's size only if that is known without counting.
    let without_size = |lines: &[Value]| {
        let mut lines = lines[..2].to_vec();
        lines[1]["metaData"]
            .as_object_mut()
            .unwrap()
            .retain(|key, _| key != "size" && key != "numFiles");
        lines
    };
    assert_eq!(without_size(&metadata.lines()), without_size(&query.lines()));
    let is_delta = query.lines()[0]["protocol"].get("deltaProtocol").is_some();
    let echo = query.header(CAPABILITIES).to_owned();
    assert_eq!(is_delta, echo.contains("responseformat=delta"));
    Ok(echo)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ordinary_table_comes_as_asked() {
    let world = orders().await;
    let parquet = "responseformat=parquet";
    let delta = "responseformat=delta";
    for (requested, expected) in [
        (None, parquet),
        (Some(""), parquet),
        (Some("nonsense;;=;a=b"), parquet),
        (Some("readerfeatures=deletionvectors"), parquet),
        (Some("responseformat=parquet"), parquet),
        (Some("responseformat=delta"), delta),
        (Some("ResponseFormat=DELTA"), delta),
        (Some(" responseformat = delta , parquet ; x = y"), parquet),
        (Some("responseformat=iceberg,delta"), delta),
        (Some("responseformat="), parquet),
    ] {
        assert_eq!(format(&world, requested).await.as_deref(), Ok(expected), "{requested:?}");
    }
    let refused = format(&world, Some("responseformat=avro")).await.unwrap_err();
    assert!(refused.starts_with("400"), "{refused}");
}

/// Tables that plain Parquet readers would get wrong: name, field, protocol, configuration.
fn special_tables() -> Vec<(&'static str, Value, Value, Value)> {
    let field = |kind: &str, metadata: Value| json!({"name": "n", "type": kind, "nullable": true, "metadata": metadata});
    let features = |name: &str| {
        json!({"protocol": {"minReaderVersion": 3, "minWriterVersion": 7,
            "readerFeatures": [name], "writerFeatures": [name]}})
    };
    let mapped = json!({"delta.columnMapping.id": 1, "delta.columnMapping.physicalName": "c1"});
    let widened = json!({"delta.typeChanges": [{"fromType": "integer", "toType": "long"}]});
    vec![
        (
            "columnMapping",
            field("long", mapped),
            features("columnMapping"),
            json!({"delta.columnMapping.mode": "name"}),
        ),
        ("timestampNtz", field("timestamp_ntz", json!({})), features("timestampNtz"), json!({})),
        (
            "typeWidening",
            field("long", widened),
            features("typeWidening"),
            json!({"delta.enableTypeWidening": "true"}),
        ),
        ("variantType", field("variant", json!({})), features("variantType"), json!({})),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_feature_goes_only_to_clients_that_name_it() {
    for (feature, field, protocol, configuration) in special_tables() {
        let world = World::new().await;
        let mut head = metadata(configuration);
        head["metaData"]["schemaString"] =
            json!({"type": "struct", "fields": [field]}).to_string().into();
        head["metaData"]["partitionColumns"] = json!([]);
        world.commit(0, &[protocol, head]);
        for lacking in [
            None,
            Some("responseformat=parquet".to_owned()),
            Some("responseformat=delta".to_owned()),
            Some("responseformat=delta,parquet;readerfeatures=deletionvectors".to_owned()),
            Some(format!("responseformat=parquet;readerfeatures={feature}")),
        ] {
            let chosen = format(&world, lacking.as_deref()).await.unwrap();
            let only_delta = lacking.as_deref() == Some("responseformat=delta");
            assert_eq!(chosen == "responseformat=delta", only_delta, "{lacking:?}");
            let headers: Vec<_> =
                lacking.iter().map(|text| (CAPABILITIES, text.as_str())).collect();
            let text = world.query(&json!({}), &headers).await.text();
            for trace in [feature, "timestamp_ntz", "variant", "delta.typeChanges"] {
                assert!(!text.contains(trace), "{lacking:?}: {text}");
            }
        }
        for served in [
            format!("responseformat=delta;readerfeatures={feature}"),
            format!("responseformat=parquet,delta;readerfeatures=x,{feature}-preview"),
        ] {
            if served.ends_with("variantType-preview") {
                // Spark 3 lists it, and has no variant type.
                continue;
            }
            let format = format(&world, Some(&served)).await;
            assert_eq!(format.as_deref(), Ok("responseformat=delta"), "{served}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_feature_that_nobody_knows_is_refused_by_name() {
    let world = World::new().await;
    let protocol = json!({"protocol": {"minReaderVersion": 3, "minWriterVersion": 7,
        "readerFeatures": ["timeTravelBackwards"], "writerFeatures": ["timeTravelBackwards"]}});
    world.commit(0, &[protocol, metadata(json!({}))]);
    let all = "responseformat=delta,parquet;readerfeatures=timetravelbackwards";
    let why = format(&world, Some(all)).await.unwrap_err();
    assert!(why.starts_with("400") && why.contains("timeTravelBackwards"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_with_deletion_vectors_is_never_given_out_bare() {
    let world = orders().await;
    // The property is off again, but a vector is left: the file alone would show deleted rows.
    let upgraded = json!({"protocol": {"minReaderVersion": 3, "minWriterVersion": 7,
        "readerFeatures": ["deletionVectors"], "writerFeatures": ["deletionVectors"]}});
    let both = [(CAPABILITIES, "responseformat=delta,parquet;readerfeatures=deletionvectors")];
    world.commit(2, &[upgraded]);
    let before = world.query(&json!({}), &both).await;
    // Clients keep the format, which must still fit after the next commit.
    assert_eq!(before.header(CAPABILITIES), "responseformat=delta");
    for requested in [None, Some("responseformat=delta,parquet")] {
        let chosen = format(&world, requested).await;
        assert_eq!(chosen.as_deref(), Ok("responseformat=parquet"));
    }
    let mut file = add("3.parquet", "a", 0, 9);
    file["add"]["deletionVector"] = json!({"storageType": "i", "pathOrInlineDv": "wi5b=000010000siXQKl0rr91000f55c8Xg0@@D72lkbi5=-{L", "sizeInBytes": 40, "cardinality": 6});
    world.commit(3, &[file]);
    for headers in [
        &[][..],
        &[(CAPABILITIES, "responseformat=delta")],
        &[(CAPABILITIES, "responseformat=parquet,delta")],
    ] {
        // It takes a copy, whose source this store lacks.
        let failed = world.query(&json!({}), headers).await;
        assert!(failed.status == 400 && failed.text().contains("was deleted"), "{}", failed.text());
        assert_eq!(world.get_with(&format!("{TABLE}/metadata"), headers).await.status, 200);
    }
    let served = world.query(&json!({}), &both).await;
    assert_eq!(served.header(CAPABILITIES), "responseformat=delta");
    let with_vector = served.files().into_iter().find(|f| f.get("deletionVectorFileId").is_some());
    assert_eq!(
        with_vector.unwrap()["deltaSingleAction"]["add"]["deletionVector"]["storageType"],
        "i"
    );
}

fn end_of(answer: &crate::support::Answer) -> Option<Value> {
    let lines = answer.lines();
    let ends: Vec<_> = lines.iter().filter(|l| l.get("endStreamAction").is_some()).collect();
    assert!(ends.len() <= 1);
    let last = lines.last().unwrap().get("endStreamAction").cloned();
    assert_eq!(last.is_some(), ends.len() == 1, "it is the last line");
    last
}

/// Clients that did not ask for it fail on it; clients that did fail without it.
#[tokio::test(flavor = "multi_thread")]
async fn the_end_stream_action_is_sent_on_request() {
    let world = orders().await;
    let requested = [(CAPABILITIES, "includeendstreamaction=true")];
    let echo = "responseformat=parquet;includeendstreamaction=true";
    for body in [json!({}), json!({"limitHint": 1}), json!({"version": 1})] {
        let answer = world.query(&body, &requested).await;
        assert_eq!(answer.header(CAPABILITIES), echo);
        let end = end_of(&answer).unwrap();
        let expiry = answer.files()[0]["expirationTimestamp"].clone();
        assert_eq!(end, json!({"minUrlExpirationTimestamp": expiry}));
        assert_eq!(end_of(&world.query(&body, &[]).await), None);
    }
    let off = [(CAPABILITIES, "includeendstreamaction=false")];
    let answer = world.query(&json!({}), &off).await;
    assert_eq!(answer.header(CAPABILITIES), "responseformat=parquet");
    assert_eq!(end_of(&answer), None);
    // Spark asks with its queries of the latest state, without the header.
    for body in [json!({"includeRefreshToken": true}), json!({"maxFiles": 2})] {
        let answer = world.query(&body, &[]).await;
        assert!(end_of(&answer).is_some() && answer.files().len() == 2);
    }
    let nothing = world.query(&json!({"predicateHints": ["n > 100"]}), &requested).await;
    assert_eq!(end_of(&nothing), Some(json!({})));
    let metadata = world.get_with(&format!("{TABLE}/metadata"), &requested).await;
    assert_eq!(metadata.header(CAPABILITIES), "responseformat=parquet");
    assert_eq!(metadata.lines().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hash_of_file_ids_is_echoed() {
    let world = orders().await;
    let path = format!("{TABLE}/metadata");
    for (requested, echo) in [("parquet", "parquet"), ("DELTA", "delta")] {
        let headers = [("fileidhash", requested)];
        let metadata = world.get_with(&path, &headers).await;
        assert_eq!(metadata.header("fileidhash"), echo);
        let query = world.query(&json!({}), &headers).await;
        assert_eq!(query.header("fileidhash"), echo);
    }
    for bad in ["", "md5"] {
        let refused = world.get_with(&path, &[("fileidhash", bad)]).await;
        assert_eq!(error_code(&refused), (400, "INVALID_PARAMETER_VALUE".into()));
    }
    let none = world.query(&json!({}), &[]).await;
    assert_eq!(none.header("fileidhash"), "");
}
