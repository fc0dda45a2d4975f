//! Credentials that come with a table's metadata.

use crate::world::{ROOT, World, info};
use lakeport_gateway::{Context, Principal, Resource, TableFiles, TemporaryCredentials, VendError};
use lakeport_iam::Action;
use std::time::Duration;

const TABLES: &str = r#"{"Effect":"Allow","Action":"s3tables:*","Resource":"*"}"#;

async fn lake() -> World {
    let world = World::new().await;
    world.bucket("lake", true).await;
    world.table("lake", "orders").await;
    world.table("lake", "people").await;
    world
}

fn files(prefix: &str, write: bool) -> TableFiles<'_> {
    TableFiles { bucket: "lake", prefix, write }
}

async fn vend(
    world: &World,
    principal: &Principal,
    files: TableFiles<'_>,
) -> Result<TemporaryCredentials, VendError> {
    world.gateway.vend(principal, &world.context(), files).await
}

async fn proven(world: &World, made: &TemporaryCredentials) -> Principal {
    let token = made.session_token.expose();
    let credential = world.gateway.credential(&made.access_key, Some(token));
    credential.await.unwrap().principal
}

/// What of reading, writing, deleting and listing is allowed at a key.
async fn rights(world: &World, principal: &Principal, key: &str) -> String {
    let object = Resource::Object { bucket: "lake".to_owned(), key: key.to_owned() };
    let mut rights = String::new();
    for (letter, action) in
        [('r', Action::GetObject), ('w', Action::PutObject), ('d', Action::DeleteObject)]
    {
        let context = Context { over_s3: true, ..world.context() };
        let may = world.gateway.authorize(principal, action, &object, &context);
        if may.await.is_ok() {
            rights.push(letter);
        }
    }
    let context = Context { prefix: Some(key.to_owned()), over_s3: true, ..world.context() };
    let bucket = Resource::Bucket("lake".to_owned());
    let list = world.gateway.authorize(principal, Action::ListBucket, &bucket, &context);
    if list.await.is_ok() {
        rights.push('l');
    }
    rights
}

#[tokio::test]
async fn they_open_one_table() {
    let world = lake().await;
    world.user("engine", TABLES).await;
    let read = r#"{"Effect":"Allow","Action":"s3tables:GetTableData","Resource":"*"}"#;
    world.user("reader", read).await;
    for (who, write, expected) in [
        (ROOT, true, "rwdl"),
        (ROOT, false, "rl"),
        ("engine", true, "rwdl"),
        ("engine", false, "rl"),
        ("reader", true, "r"),
    ] {
        let principal = world.principal(who).await;
        let made = vend(&world, &principal, files("orders/", write)).await;
        let session = proven(&world, &made.unwrap()).await;
        let found = rights(&world, &session, "orders/data/x").await;
        assert_eq!(found, expected, "{who} write={write}");
        for elsewhere in ["people/x", "orders", "orders2/x", ""] {
            assert_eq!(rights(&world, &session, elsewhere).await, "", "{elsewhere}");
        }
    }
}

/// Spark, DuckDB and PyIceberg write the files of a table before they make it: they were refused, unless
/// their user had rights of S3 too.
#[tokio::test]
async fn the_first_files_come_before_their_table() {
    let world = lake().await;
    let in_sales = r#"{"Effect":"Allow","Action":"s3tables:*","Resource":"*",
        "Condition":{"StringEquals":{"s3tables:namespace":"sales"}}}"#;
    world.user("engine", in_sales).await;
    let engine = world.principal("engine").await;
    assert_eq!(rights(&world, &engine, "new/x").await, "");
    let vend_in = async |namespace: &str, prefix: &str| {
        let context = Context {
            namespace: Some(vec![namespace.to_owned()]),
            table_name: Some("new".to_owned()),
            ..world.context()
        };
        let files = files(prefix, true);
        world.gateway.vend(&engine, &context, files).await
    };
    assert!(matches!(vend_in("people", "new/").await, Err(VendError::Denied)));
    let made = vend_in("sales", "new/").await.unwrap();
    let session = proven(&world, &made).await;
    assert_eq!(rights(&world, &session, "new/x").await, "rwdl");
    assert_eq!(rights(&world, &session, "newer/x").await, "");
    // What holds for the table holds for its files from the moment that it is there.
    world.table("lake", "new").await;
    assert_eq!(rights(&world, &session, "new/x").await, "rwdl");
    let denied = format!(
        r#"{in_sales},{{"Effect":"Deny","Action":"s3tables:*",
            "Resource":"arn:aws:s3tables:::bucket/lake/table/6e6e6e6e-6e6e-6e6e-6e6e-6e6e6e6e6e6e"}}"#
    );
    world.policy("engine", &denied).await;
    let session = proven(&world, &made).await;
    assert_eq!(rights(&world, &session, "new/x").await, "");
}

/// Spark drops a table and deletes its files then: it was refused, and they stayed.
#[tokio::test]
async fn the_last_files_go_after_their_table() {
    let world = lake().await;
    world.user("engine", TABLES).await;
    let engine = world.principal("engine").await;
    let made = vend(&world, &engine, files("orders/", true)).await.unwrap();
    world.drop_table("lake", "orders").await;
    let session = proven(&world, &made).await;
    assert_eq!(rights(&world, &session, "orders/data/x").await, "rwdl");
    assert_eq!(rights(&world, &session, "people/x").await, "");
    // By themselves, rights to tables are none to what lies around.
    assert_eq!(rights(&world, &engine, "orders/data/x").await, "");
}

/// The engine had got them while its user might write.
#[tokio::test]
async fn they_follow_their_holders_rights() {
    let world = lake().await;
    world.user("engine", TABLES).await;
    let engine = world.principal("engine").await;
    let made = vend(&world, &engine, files("orders/", true)).await.unwrap();
    let read = r#"{"Effect":"Allow","Action":"s3tables:GetTableData","Resource":"*"}"#;
    world.policy("engine", read).await;
    let session = proven(&world, &made).await;
    assert_eq!(rights(&world, &session, "orders/x").await, "r");
}

/// Those that a session of a quarter of an hour asked for were good for an hour.
#[tokio::test]
async fn they_end_with_the_session_that_asked() {
    let world = lake().await;
    world.user("engine", TABLES).await;
    let engine = world.principal("engine").await;
    let ttl = Duration::from_secs(900);
    let short = world.gateway.assume_role(&engine, Some(ttl), None).await;
    let short = short.unwrap();
    let session = proven(&world, &short).await;
    assert_eq!(session.ends(), Some(short.expires));
    world.clock.advance(Duration::from_secs(300));
    let files = files("orders/", true);
    let made = vend(&world, &session, files).await.unwrap();
    assert_eq!(made.expires, short.expires);
    // A key has no end.
    let made = vend(&world, &engine, files).await.unwrap();
    assert!(made.expires > short.expires);
}

#[tokio::test]
async fn refusals() {
    let world = lake().await;
    world.user("engine", TABLES).await;
    let other = r#"{"Effect":"Allow","Action":"s3tables:GetTable","Resource":"*"}"#;
    world.user("other", other).await;
    let engine = world.principal("engine").await;
    for prefix in ["", "/", "orders", "orders/data"] {
        let error = vend(&world, &engine, files(prefix, false)).await.unwrap_err();
        assert!(matches!(error, VendError::Unscopable), "{prefix}: {error:?}");
    }
    let long = format!("orders/{}/", "x".repeat(1_000));
    let error = vend(&world, &engine, files(&long, false)).await.unwrap_err();
    assert!(matches!(error, VendError::Unscopable), "{error:?}");
    for denied in [&world.principal("other").await, &Principal::Anonymous] {
        let error = vend(&world, denied, files("orders/", false)).await.unwrap_err();
        assert!(matches!(error, VendError::Denied), "{error:?}");
    }
    // Narrowed credentials would be exchanged for wider ones.
    let made = vend(&world, &engine, files("orders/", false)).await.unwrap();
    let session = proven(&world, &made).await;
    let error = vend(&world, &session, files("orders/", true)).await.unwrap_err();
    assert!(matches!(error, VendError::Narrowed), "{error:?}");

    world.gateway.set_on_loopback(false);
    let error = vend(&world, &engine, files("orders/", false)).await.unwrap_err();
    assert!(matches!(error, VendError::Insecure), "{error:?}");
    let secure = world.gateway.context(&info(true));
    let files = files("orders/", false);
    assert!(world.gateway.vend(&engine, &secure, files).await.is_ok());
}
