use super::recipient::{expected, read};
use super::story::Lake;
use lakeport_table_read::{Error, IcebergState};

/// Every version, as it was when it was the last and as it is found later.
async fn check(name: &str) {
    let lake = Lake::new();
    let story = lake.story(name);
    assert!(story.versions.len() > 1);
    for (n, version) in story.versions.iter().enumerate() {
        let expected = expected(version.rows());
        for state in [story.state(n), story.state_from_now(n)] {
            let found = read(&lake, &state).await.unwrap();
            assert_eq!(found, expected, "{name}, version {n}");
            // And once more, from what is remembered.
            assert_eq!(read(&lake, &state).await.unwrap(), expected);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn appends_and_rewrites() {
    check("plain").await;
    // Nothing special is needed: every client can read it.
    let lake = Lake::new();
    let snapshot = lake.reader.open_iceberg(&lake.story("plain").last()).await.unwrap();
    assert_eq!(snapshot.schema_features(), []);
    assert_eq!(snapshot.protocol.min_reader_version, 1);
    assert!(snapshot.metadata.schema_string.contains(r#""comment":"what it is called""#));
}

/// A reader that has indexed the manifests of earlier versions lists what a new reader lists.
#[tokio::test(flavor = "multi_thread")]
async fn indexed_manifests_are_reused_only_where_they_mean_the_same() {
    async fn files(lake: &Lake, state: &IcebergState) -> Result<Vec<String>, Error> {
        let snapshot = lake.reader.open_iceberg(state).await?;
        let mut stream = lake.reader.files(&snapshot).await?;
        let mut files = Vec::new();
        while let Some(batch) = stream.next().await {
            files.extend(batch?.rows().map(|row| {
                let values: Vec<_> = row.partition_values().chain(row.tags()).collect();
                let facts = (row.path(), row.size(), row.modification_time(), row.stats());
                format!("{facts:?} {values:?} {:?}", row.deletion_vector())
            }));
        }
        Ok(files)
    }
    let lake = Lake::new();
    for story in &lake.stories {
        for state in (0..story.versions.len()).map(|n| story.state(n)) {
            let expected = files(&lake.reopened(), &state).await;
            assert_eq!(files(&lake, &state).await, expected, "{state:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn columns_with_other_names() {
    check("renamed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_types_and_wider_ones() {
    check("types").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hidden_partitions() {
    check("partitioned").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn format_version_1() {
    check("version1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_columns_that_nobody_reads() {
    check("unreadable").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn files_from_elsewhere() {
    check("added").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_positions() {
    check("positions").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_values() {
    check("equalities").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn vectors_in_puffin_files() {
    check("vectors").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_of_them_are_told() {
    let lake = Lake::new();
    let names: Vec<&str> = lake.stories.iter().map(|story| &*story.name).collect();
    let told = [
        "plain",
        "renamed",
        "types",
        "partitioned",
        "version1",
        "unreadable",
        "added",
        "positions",
        "equalities",
        "vectors",
    ];
    assert_eq!(names, told);
}
