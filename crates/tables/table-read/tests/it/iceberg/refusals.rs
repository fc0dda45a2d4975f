use super::recipient::read;
use super::story::Lake;
use lakeport_table_read::{Error, IcebergState, StoreError, VectorLocation, VirtualVector};
use lakeport_types::TimestampMs;

async fn refusal(lake: &Lake, state: &IcebergState) -> Error {
    read(lake, state).await.unwrap_err()
}

#[tokio::test(flavor = "multi_thread")]
async fn columns_that_nobody_reads_are_named() {
    let lake = Lake::new();
    let state = IcebergState {
        leaves_out_columns: false,
        used: Default::default(),
        has_column_list: false,
        ..lake.story("unreadable").last()
    };
    let message = refusal(&lake, &state).await.to_string();
    for name in ["'u' (uuid)", "'f' (fixed[3])", "'t' (time)", "'l.element' (time)"] {
        assert!(message.contains(name), "{message}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_gone_is_gone() {
    let lake = Lake::new();
    let state = IcebergState { snapshot_id: Some(1), ..lake.story("plain").last() };
    let error = refusal(&lake, &state).await;
    assert_eq!(error, Error::Expired { version: state.version });
}

/// Whoever may write into a table could write another's files into its manifests.
#[tokio::test(flavor = "multi_thread")]
async fn nothing_outside_of_the_table_is_shared() {
    let lake = Lake::new();
    let story = lake.story("plain");
    let elsewhere = IcebergState { location: "s3://lake/ns/renamed".to_owned(), ..story.last() };
    let message = refusal(&lake, &elsewhere).await.to_string();
    let command = "lakeport table location add ALIAS/lake/ns/plain s3://lake/ns/plain";
    assert!(message.contains(command), "{message}");
    let with_location =
        IcebergState { further_locations: vec!["ns/plain".to_owned()], ..elsewhere };
    let snapshot = lake.reader.open_iceberg(&with_location).await.unwrap();
    let mut files = lake.reader.files(&snapshot).await.unwrap();
    let batch = files.next().await.unwrap().unwrap();
    let key = snapshot.table.resolve(batch.row(0).path()).unwrap();
    assert!(key.starts_with("ns/plain/data/"), "{key}");
    let other = IcebergState {
        metadata_location: lake.story("renamed").last().metadata_location,
        ..story.last()
    };
    assert!(matches!(refusal(&lake, &other).await, Error::InvalidMetadata { .. }));
}

/// Each file of a table in turn is missing, cut off or garbage: there is an error, never other rows.
#[tokio::test(flavor = "multi_thread")]
async fn broken_files_are_noticed() {
    for name in ["positions", "equalities", "vectors"] {
        let lake = Lake::new();
        let state = lake.story(name).last();
        let whole = read(&lake, &state).await.unwrap();
        let keys = lake.store.keys("lake", &format!("ns/{name}/"));
        // Puffin files are sent as they are: their readers look at the checksums.
        let is_metadata = |key: &&String| {
            !key.contains("/data/0") && !key.contains("/part=") && !key.ends_with(".puffin")
        };
        for key in keys.iter().filter(is_metadata) {
            let lake = Lake::new();
            let bytes = lake.store.get("lake", key).unwrap();
            for broken in [None, Some(bytes.slice(..bytes.len() / 2)), Some(bytes.slice(1..))] {
                match broken {
                    None => lake.store.delete("lake", key),
                    Some(bytes) => lake.store.put("lake", key, bytes, TimestampMs(1)),
                }
                let lake = lake.reopened();
                match read(&lake, &state).await {
                    // It was no file of this version.
                    Ok(rows) => assert_eq!(rows, whole, "{key}"),
                    Err(Error::InvalidMetadata { .. } | Error::Store(_)) => {}
                    Err(error) => panic!("{key}: {error}"),
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_vector_that_is_gone_is_not_sent() {
    let lake = Lake::new();
    let state = lake.story("vectors").last();
    let snapshot = lake.reader.open_iceberg(&state).await.unwrap();
    let mut files = lake.reader.files(&snapshot).await.unwrap();
    let batch = files.next().await.unwrap().unwrap();
    let listed = batch.row(0).deletion_vector().unwrap();
    let resolved = snapshot.table.resolve_vector(&listed).unwrap();
    let VectorLocation::Virtual(path) = resolved else {
        panic!("{resolved:?}");
    };
    let vector = VirtualVector::parse(&path).unwrap();
    let VirtualVector::Stored { key, .. } = &vector else {
        panic!("{vector:?}");
    };
    let whole = lake.store.get("lake", key).unwrap();
    lake.store.put("lake", key, whole.slice(..9), TimestampMs(1));
    let cut_off = lake.reader.open_vector(&state, &vector).await.unwrap_err();
    assert_eq!(cut_off, Error::Store(StoreError::Range { size: 9 }));
    lake.store.delete("lake", key);
    let gone = lake.reader.open_vector(&state, &vector).await.unwrap_err();
    assert!(matches!(gone, Error::Store(StoreError::NotFound { .. })), "{gone:?}");
}
