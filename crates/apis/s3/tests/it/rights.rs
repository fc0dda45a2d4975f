//! What users may do and see, and for how long.

use crate::world::{ROOT, World};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::{StreamExt, stream};
use lakeport_checksum::s3::Md5;
use lakeport_gateway::{Allowed, Context, Resource};
use lakeport_iam::Action;
use std::io::ErrorKind;
use std::time::Duration;
use tokio::time::Instant;

async fn with_objects(keys: &[&str]) -> World {
    let world = World::new().await;
    assert_eq!(world.ask(ROOT, "PUT", "/lake", &[], "").await.0, 200);
    for key in keys {
        let (status, answer) = world.ask(ROOT, "PUT", &format!("/lake/{key}"), &[], "x").await;
        assert_eq!(status, 200, "{answer}");
    }
    world
}

/// A byte that is no UTF-8 anywhere in the query hid `versionId` from authorisation.
#[tokio::test]
async fn a_version_takes_the_right_to_versions() {
    let world = with_objects(&["k"]).await;
    world.user("reader", &[("s3:GetObject", "lake/*")]).await;
    let get = async |target| world.ask("reader", "GET", target, &[], "").await.0;
    assert_eq!(get("/lake/k").await, 200);
    assert_eq!(get("/lake/k?versionId=null").await, 403);
    assert_eq!(get("/lake/k?versionId=null&x=%ff").await, 403);
    assert_eq!(get("/lake/k?x=%ff").await, 200);
}

#[tokio::test]
async fn many_are_deleted_by_the_right_to_each() {
    let world = with_objects(&["tmp/a", "kept"]).await;
    world.user("cleaner", &[("s3:DeleteObject", "lake/tmp/*")]).await;
    let body = "<Delete><Object><Key>tmp/a</Key></Object><Object><Key>kept</Key></Object></Delete>";
    let mut md5 = Md5::new();
    md5.update(body.as_bytes());
    let md5 = STANDARD.encode(md5.finish().0);
    let headers = [("content-md5", md5.as_str())];
    let (status, answer) = world.ask("cleaner", "POST", "/lake?delete", &headers, body).await;
    assert_eq!(status, 200, "{answer}");
    assert!(answer.contains("<Deleted><Key>tmp/a</Key>"), "{answer}");
    assert!(answer.contains("AccessDenied"), "{answer}");
    assert_eq!(world.ask(ROOT, "GET", "/lake/kept", &[], "").await.0, 200);
    assert_eq!(world.ask(ROOT, "GET", "/lake/tmp/a", &[], "").await.0, 404);

    // Nobody's request has no rights to ask about.
    let head = format!(
        "POST /lake?delete HTTP/1.1\r\ncontent-md5: {md5}\r\ncontent-length: {}\r\n",
        body.len()
    );
    assert_eq!(world.say(&head, body).await.0, 403);
}

#[tokio::test]
async fn a_table_is_not_deleted_by_way_of_its_bucket() {
    let world = with_objects(&["t/data/1.parquet", "notes"]).await;
    world.table("lake", "t").await;
    world.user("cleaner", &[("s3:*", "*")]).await;
    let (status, answer) = world.ask("cleaner", "DELETE", "/lake/t/data/1.parquet", &[], "").await;
    assert_eq!(status, 403, "{answer}");
    assert!(answer.contains("belongs to a table"), "{answer}");
    let (status, answer) = world.ask("cleaner", "DELETE", "/lake/notes", &[], "").await;
    assert_eq!(status, 204, "{answer}");
    let get = world.ask(ROOT, "GET", "/lake/t/data/1.parquet", &[], "");
    assert_eq!(get.await.0, 200);
}

#[tokio::test]
async fn buckets_are_shown_to_who_may_see_them() {
    let world = World::new().await;
    for bucket in ["/listed", "/placed", "/hidden"] {
        assert_eq!(world.ask(ROOT, "PUT", bucket, &[], "").await.0, 200);
    }
    let allowed = [
        ("s3:ListAllMyBuckets", "*"),
        ("s3:CreateBucket", "own"),
        ("s3:ListBucket", "listed"),
        ("s3:GetBucketLocation", "placed"),
    ];
    world.user("analyst", &allowed).await;
    assert_eq!(world.ask("analyst", "PUT", "/own", &[], "").await.0, 200);
    let visible_buckets = async |who| {
        let (status, answer) = world.ask(who, "GET", "/", &[], "").await;
        assert_eq!(status, 200, "{answer}");
        ["hidden", "listed", "own", "placed"].map(|b| answer.contains(&format!("<Name>{b}</Name>")))
    };
    assert_eq!(visible_buckets("analyst").await, [false, true, true, true]);
    assert_eq!(visible_buckets(ROOT).await, [true; 4]);
    let (_, page) = world.ask("analyst", "GET", "/?max-buckets=2", &[], "").await;
    assert!(page.contains("<ContinuationToken>own<"), "{page}");
}

/// An open body of somebody who may perform `action` on the bucket `lake`, until `revoke` is done after a minute: how it
/// ends.
async fn ends(world: &World, action: Action, revoke: impl Future<Output = ()>) -> ErrorKind {
    let found = world.gateway.credential("reader", None).await.unwrap();
    let object = Resource::Object { bucket: "lake".to_owned(), key: "k".to_owned() };
    let allowed = Allowed {
        principal: found.principal,
        action,
        resource: object,
        context: Context::default(),
    };
    let never = stream::pending::<Result<Bytes, std::io::Error>>();
    let mut body = world.gateway.watch_request(never, allowed);
    let started = Instant::now();
    let revoke = async {
        tokio::time::sleep(Duration::from_secs(60)).await;
        revoke.await;
    };
    let ((), piece) = tokio::join!(revoke, body.next());
    assert!((60..=61).contains(&started.elapsed().as_secs()));
    piece.unwrap().unwrap_err().kind()
}

#[tokio::test(start_paused = true)]
async fn an_open_body_ends_with_its_key() {
    let world = World::new().await;
    world.user("reader", &[("s3:GetObject", "lake/*")]).await;
    let end = ends(&world, Action::GetObject, world.disable_key("reader")).await;
    assert_eq!(end, ErrorKind::PermissionDenied);
}

/// Downloads went on to their end after the policy was gone, and uploads became objects.
#[tokio::test(start_paused = true)]
async fn an_open_body_ends_with_the_right_to_it() {
    for (action, name) in [(Action::GetObject, "s3:GetObject"), (Action::PutObject, "s3:PutObject")]
    {
        let world = World::new().await;
        world.user("reader", &[(name, "lake/*")]).await;
        let taken = world.allow("reader", &[("s3:ListBucket", "lake")]);
        let end = ends(&world, action, taken).await;
        assert_eq!(end, ErrorKind::PermissionDenied, "{name}");
    }
}
