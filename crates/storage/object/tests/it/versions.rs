use crate::bytes::pattern;
use crate::world::{Shape, World, key, make_bucket};
use bytes::Bytes;
use lakeport_object::{BucketHandle, Error, GetRequest, ListVersions, SettingsChange, Versioning};

const LEN: usize = 50_000;

async fn versions(world: &World, bucket: &BucketHandle) -> Vec<(String, bool, bool)> {
    let request = ListVersions {
        bucket,
        prefix: String::new(),
        delimiter: String::new(),
        key_marker: String::new(),
        version_marker: String::new(),
        max_keys: 1_000,
    };
    let page = world.engine.list_versions(&request).await.unwrap();
    let listed = page.versions.into_iter();
    listed.map(|v| (v.version_id, v.delete_marker, v.is_latest)).collect()
}

async fn get_version(world: &World, bucket: &BucketHandle, id: &str) -> Result<Bytes, Error> {
    let mut request = GetRequest::new(bucket, key("o"));
    request.version_id = Some(id.to_owned());
    world.engine.get(&request).await?.body.collect(u64::MAX).await
}

#[tokio::test]
async fn former_versions_stay_until_they_are_named() {
    let world = Shape::new(2, 1).build().await;
    let bucket = make_bucket(&world.engine, "versioned", Versioning::Enabled).await;
    let a = world.put_in(&bucket, "o", &pattern(1, LEN)).await.unwrap().version_id;
    let b = world.put_in(&bucket, "o", &pattern(2, LEN)).await.unwrap().version_id;
    assert!(get_version(&world, &bucket, &a).await.unwrap() == pattern(1, LEN));
    assert!(world.get_from(&bucket, "o").await.unwrap() == pattern(2, LEN));

    let marker = world.delete_version(&bucket, "o", None).await.unwrap();
    assert!(marker.delete_marker);
    let Err(Error::NoSuchKey { marker: Some(reported) }) = world.get_from(&bucket, "o").await
    else {
        panic!("a marker hides the key");
    };
    assert_eq!(reported.version_id, marker.version_id);
    let got = get_version(&world, &bucket, &marker.version_id).await;
    assert!(matches!(got, Err(Error::IsDeleteMarker { .. })), "{got:?}");
    assert!(get_version(&world, &bucket, &b).await.unwrap() == pattern(2, LEN));
    let expected = vec![
        (marker.version_id.clone(), true, true),
        (b.clone(), false, false),
        (a.clone(), false, false),
    ];
    assert_eq!(versions(&world, &bucket).await, expected);

    world.delete_version(&bucket, "o", Some(&marker.version_id)).await.unwrap();
    assert!(world.get_from(&bucket, "o").await.unwrap() == pattern(2, LEN));
    world.delete_version(&bucket, "o", Some(&b)).await.unwrap();
    assert!(world.get_from(&bucket, "o").await.unwrap() == pattern(1, LEN));
    assert_eq!(get_version(&world, &bucket, &b).await.unwrap_err(), Error::NoSuchVersion);
    world.delete_version(&bucket, "o", Some(&a)).await.unwrap();
    assert!(versions(&world, &bucket).await.is_empty());
    world.collect_garbage().await;
    world.assert_no_bytes();
}

#[tokio::test]
async fn a_suspended_bucket_writes_the_null_version() {
    let world = Shape::new(2, 1).build().await;
    let bucket = &world.bucket;
    let first = world.put("o", &pattern(1, LEN)).await.unwrap();
    assert_eq!(first.version_id, "", "never versioned");
    let set = |v| world.engine.set_bucket_settings(bucket, 0, SettingsChange::Versioning(v));
    set(Versioning::Enabled).await.unwrap();
    let second = world.put("o", &pattern(2, LEN)).await.unwrap();
    assert!(get_version(&world, bucket, "null").await.unwrap() == pattern(1, LEN));
    set(Versioning::Suspended).await.unwrap();
    let third = world.put("o", &pattern(3, LEN)).await.unwrap();
    assert_eq!(third.version_id, "null");
    assert!(get_version(&world, bucket, "null").await.unwrap() == pattern(3, LEN));
    assert!(get_version(&world, bucket, &second.version_id).await.unwrap() == pattern(2, LEN));
    // The null version that was replaced is garbage, and nothing else is.
    world.collect_garbage().await;
    assert!(world.get("o").await.unwrap() == pattern(3, LEN));
    assert!(get_version(&world, bucket, &second.version_id).await.unwrap() == pattern(2, LEN));
    world.delete_version(bucket, "o", Some("null")).await.unwrap();
    world.delete_version(bucket, "o", Some(&second.version_id)).await.unwrap();
    world.collect_garbage().await;
    world.assert_no_bytes();
}

#[tokio::test]
async fn tags_of_a_version() {
    let world = Shape::new(2, 1).build().await;
    let bucket = make_bucket(&world.engine, "versioned", Versioning::Enabled).await;
    let a = world.put_in(&bucket, "o", &pattern(1, 10)).await.unwrap().version_id;
    let b = world.put_in(&bucket, "o", &pattern(2, LEN)).await.unwrap().version_id;
    let tags = |v: &str| vec![("v".to_owned(), v.to_owned())];
    let engine = &world.engine;
    let set = engine.set_tags(&bucket, &key("o"), Some(&a), &tags("a")).await.unwrap();
    assert_eq!(set, a);
    let set = engine.set_tags(&bucket, &key("o"), None, &tags("b")).await.unwrap();
    assert_eq!(set, b);
    assert_eq!(engine.tags(&bucket, &key("o"), Some(&a)).await.unwrap().tags, tags("a"));
    assert_eq!(engine.tags(&bucket, &key("o"), None).await.unwrap().tags, tags("b"));
    engine.set_tags(&bucket, &key("o"), None, &[]).await.unwrap();
    assert!(engine.tags(&bucket, &key("o"), None).await.unwrap().tags.is_empty());
    assert!(world.get_from(&bucket, "o").await.unwrap() == pattern(2, LEN));
    let missing = engine.tags(&bucket, &key("none"), None).await;
    assert!(matches!(missing, Err(Error::NoSuchKey { .. })));
}
