//! Requests that are refused for what they are.

use crate::world::{ROOT, World};

#[tokio::test]
async fn an_unsigned_form_is_refused_before_its_file_has_come() {
    let world = World::new().await;
    let form = "POST /lake HTTP/1.1\r\ncontent-type: multipart/form-data; boundary=x\r\n\
                content-length: 5000000000\r\n";
    let field =
        |name: &str| format!("--x\r\ncontent-disposition: form-data; name=\"{name}\"\r\n\r\nk\r\n");
    let (status, answer) = world.say(form, &(field("key") + &field("file"))).await;
    assert_eq!(status, 403, "{answer}");
    assert!(answer.contains("<Code>AccessDenied</Code>"), "{answer}");
}

/// Whoever was given a presigned PUT once had with it whatever its signer may read.
#[tokio::test]
async fn a_header_that_is_not_signed_copies_nothing() {
    let world = World::new().await;
    assert_eq!(world.ask(ROOT, "PUT", "/lake", &[], "").await.0, 200);
    let put = world.ask(ROOT, "PUT", "/lake/secret", &[], "s").await;
    assert_eq!(put.0, 200, "{}", put.1);
    let copy = [("x-amz-copy-source", "/lake/secret")];
    let (status, answer) = world.ask(ROOT, "PUT", "/lake/copy", &copy, "").await;
    assert_eq!(status, 403, "{answer}");
    assert!(answer.contains("which were not signed"), "{answer}");
    assert_eq!(world.ask(ROOT, "GET", "/lake/copy", &[], "").await.0, 404);
}
