//! Files of tables in the catalog, which nobody loses by a slip of the hand.

use crate::signatures::Signer;
use crate::world::{ROOT, World};
use lakeport_checksum::s3::Md5;

const FILE: &str = "/lake/t/data/1.parquet";

/// A table at `t` with one file, and an object beside it. To `writer` every object is allowed.
async fn lake() -> World {
    let world = World::new().await;
    for (target, body) in [("/lake", ""), (FILE, "one"), ("/lake/notes", "notes")] {
        let (status, answer) = world.ask(ROOT, "PUT", target, &[], body).await;
        assert_eq!(status, 200, "{answer}");
    }
    world.table("lake", "t").await;
    world.user("writer", &[("s3:*", "*")]).await;
    world
}

fn check_refused(response: &(u16, String), requested: &str) {
    let (status, answer) = response;
    assert_eq!(*status, 403, "{answer}");
    assert!(answer.contains("belongs to a table"), "{answer}");
    let named = format!("{requested} on arn:aws:s3:::lake/t/");
    assert!(answer.contains(&named), "{answer}");
}

fn check_done(response: &(u16, String)) {
    let (status, answer) = response;
    assert!([200, 204].contains(status), "{answer}");
}

async fn check_whole(world: &World) {
    let (status, answer) = world.ask(ROOT, "GET", FILE, &[], "").await;
    assert!(status == 200 && answer.ends_with("one"), "{answer}");
}

/// They could not be deleted, but written over.
#[tokio::test]
async fn another_file_does_not_take_the_place_of_one() {
    let world = lake().await;
    for who in ["writer", ROOT] {
        let put = async |target: &str, body: &str| world.ask(who, "PUT", target, &[], body).await;
        check_refused(&put(FILE, "two").await, "s3:PutObject");
        // So does a client that never heard of its success.
        check_done(&put(FILE, "one").await);
        check_done(&put(&format!("{FILE}-{who}"), "new").await);
        check_done(&put("/lake/notes", who).await);
        for condition in [("if-none-match", "*"), ("if-match", "\"0\"")] {
            let (status, answer) = world.ask(who, "PUT", FILE, &[condition], "one").await;
            assert_eq!(status, 412, "{condition:?}: {answer}");
        }
    }
    check_whole(&world).await;
}

#[tokio::test]
async fn nor_does_a_copy() {
    let world = lake().await;
    let copy = async |source: &str, target: &str| {
        let signer = Signer { copies: Some(source.to_owned()), ..Signer::named("writer") };
        let now = world.gateway.clock().wall();
        let request = signer.by_header(&world, now, "PUT", target, "");
        request.send(&world, "").await
    };
    check_refused(&copy("/lake/notes", FILE).await, "s3:PutObject");
    check_done(&copy(FILE, "/lake/t/data/2.parquet").await);
    check_done(&copy("/lake/t/data/2.parquet", FILE).await);
    check_whole(&world).await;
}

#[tokio::test]
async fn nor_does_an_upload_in_parts() {
    let world = lake().await;
    let upload = async |target: &str, body: &str| {
        let ask = async |method: &str, query: &str, body: &str| {
            let target = format!("{target}?{query}");
            world.ask("writer", method, &target, &[], body).await
        };
        let begun = ask("POST", "uploads", "").await;
        check_done(&begun);
        let (_, id) = begun.1.split_once("<UploadId>").unwrap();
        let (id, _) = id.split_once('<').unwrap();
        let part = ask("PUT", &format!("partNumber=1&uploadId={id}"), body).await;
        check_done(&part);
        let etag = Md5::digest(body.as_bytes()).to_hex();
        let parts = format!(
            "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>\
             </CompleteMultipartUpload>"
        );
        ask("POST", &format!("uploadId={id}"), &parts).await
    };
    check_refused(&upload(FILE, "two").await, "s3:PutObject");
    let other = "/lake/t/data/2.parquet";
    check_done(&upload(other, "two").await);
    check_done(&upload(other, "two").await);
    check_refused(&upload(other, "three").await, "s3:PutObject");
    check_whole(&world).await;
}

/// A Delta table may share the folder, whose writers note every checkpoint in the same file: the commit was made then, and
/// who was told that it failed made it again. They also delete old entries of their log.
#[tokio::test]
async fn what_is_none_of_its_own_is_written_again_and_deleted() {
    let world = lake().await;
    let files = ["_delta_log/_last_checkpoint", "metadata/version-hint.text"];
    for who in ["writer", ROOT] {
        for target in files.map(|file| format!("/lake/t/{file}")) {
            for (method, body) in [("PUT", "1"), ("PUT", "2"), ("DELETE", "")] {
                check_done(&world.ask(who, method, &target, &[], body).await);
            }
        }
        check_refused(&world.ask(who, "DELETE", FILE, &[], "").await, "s3:DeleteObject");
    }
}

/// `aws s3 rm --recursive` took a table along, without a word.
#[tokio::test]
async fn the_root_deletes_them_on_purpose_only() {
    let world = lake().await;
    let delete = async |target: &str| world.ask(ROOT, "DELETE", target, &[], "").await;
    check_refused(&delete(FILE).await, "s3:DeleteObject");
    check_done(&delete("/lake/notes").await);
    check_whole(&world).await;

    let policy = r#"{"Version":"2012-10-17","Statement":[
        {"Effect":"Allow","Action":"s3:DeleteObject","Resource":"arn:aws:s3:::lake/t/*"}]}"#;
    let root = world.gateway.credential(ROOT, None).await.unwrap();
    let made = world.gateway.assume_role(&root.principal, None, Some(policy));
    let signer = Signer::session(&made.await.unwrap());
    let now = world.gateway.clock().wall();
    let request = signer.by_header(&world, now, "DELETE", FILE, "");
    check_done(&request.send(&world, "").await);
}
