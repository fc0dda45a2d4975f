//! Rights to a table's data, and the files in its location.

use crate::world::{ROOT, World};
use lakeport_gateway::{Context, Principal, Resource};
use lakeport_iam::Action;

fn object(bucket: &str, key: &str) -> Resource {
    Resource::Object { bucket: bucket.to_owned(), key: key.to_owned() }
}

/// The warehouse `lake` with the tables `orders` and `people`, and a plain bucket.
async fn lake() -> World {
    let world = World::new().await;
    world.bucket("lake", true).await;
    world.bucket("plain", false).await;
    world.table("lake", "orders").await;
    world.table("lake", "people").await;
    world
}

async fn check(world: &World, who: &str, cases: &[(Action, &str, bool)]) {
    let principal = world.principal(who).await;
    for (action, path, expected) in cases {
        let (bucket, key) = path.split_once('/').unwrap();
        let may = world.may(&principal, *action, &object(bucket, key)).await;
        assert_eq!(may, *expected, "{who}: {action} {path}");
    }
}

async fn may_list(world: &World, who: &str, bucket: &str, prefix: Option<&str>) -> bool {
    let principal = world.principal(who).await;
    let context = Context { prefix: prefix.map(str::to_owned), ..world.context() };
    let resource = Resource::Bucket(bucket.to_owned());
    let decided = world.gateway.authorize(&principal, Action::ListBucket, &resource, &context);
    decided.await.is_ok()
}

#[tokio::test]
async fn who_may_read_a_table_may_get_its_files() {
    let world = lake().await;
    let read = r#"{"Effect":"Allow","Action":"s3tables:GetTableData","Resource":
        "arn:aws:s3tables:::bucket/lake/table/*",
        "Condition":{"StringEquals":{"s3tables:namespace":"sales","s3tables:tableName":"orders"}}}"#;
    world.user("reader", read).await;
    let cases = [
        (Action::GetObject, "lake/orders/data/1.parquet", true),
        (Action::ListMultipartUploadParts, "lake/orders/x", true),
        (Action::GetObject, "lake/people/data/1.parquet", false),
        (Action::GetObject, "lake/orders", false),
        (Action::GetObject, "lake/orders2/x", false),
        (Action::GetObject, "lake/other", false),
        (Action::GetObject, "plain/orders/x", false),
        (Action::GetObject, "missing/orders/x", false),
        (Action::GetObjectVersion, "lake/orders/x", false),
        (Action::PutObject, "lake/orders/x", false),
        (Action::DeleteObject, "lake/orders/x", false),
    ];
    check(&world, "reader", &cases).await;
    assert!(!may_list(&world, "reader", "lake", Some("orders/")).await);
}

#[tokio::test]
async fn who_may_write_a_table_may_put_and_list_its_files() {
    let world = lake().await;
    let id = "6f6f6f6f-6f6f-6f6f-6f6f-6f6f6f6f6f6f";
    let write = format!(
        r#"{{"Effect":"Allow","Action":"s3tables:PutTableData",
            "Resource":"arn:aws:s3tables:::bucket/lake/table/{id}"}}"#
    );
    world.user("writer", &write).await;
    let cases = [
        (Action::PutObject, "lake/orders/data/1.parquet", true),
        (Action::AbortMultipartUpload, "lake/orders/x", true),
        (Action::PutObject, "lake/people/x", false),
        (Action::GetObject, "lake/orders/x", false),
        (Action::DeleteObject, "lake/orders/x", false),
    ];
    check(&world, "writer", &cases).await;
    for (prefix, expected) in [
        (Some("orders/"), true),
        (Some("orders/data/"), true),
        // It shows the neighbour `orders2` as well.
        (Some("orders"), false),
        (Some("people/"), false),
        (Some(""), false),
        (None, false),
    ] {
        let may = may_list(&world, "writer", "lake", prefix).await;
        assert_eq!(may, expected, "{prefix:?}");
    }
    assert!(!may_list(&world, "writer", "plain", Some("orders/")).await);
}

#[tokio::test]
async fn who_may_drop_a_table_may_delete_its_files() {
    let world = lake().await;
    let drop = r#"{"Effect":"Allow","Action":"s3tables:DeleteTable","Resource":"*"}"#;
    world.user("dropper", drop).await;
    let cases = [
        (Action::DeleteObject, "lake/orders/x", true),
        (Action::DeleteObject, "lake/other", false),
        (Action::DeleteObjectVersion, "lake/orders/x", false),
        (Action::PutObject, "lake/orders/x", false),
    ];
    check(&world, "dropper", &cases).await;
}

/// `aws s3 rm --recursive` on a bucket took the data of every table in it along.
#[tokio::test]
async fn files_of_a_table_go_only_by_a_policy_that_speaks_of_it() {
    let world = lake().await;
    let allow = |action: &str, resource: &str| {
        format!(r#"{{"Effect":"Allow","Action":"{action}","Resource":"{resource}"}}"#)
    };
    let objects = allow("s3:*", "arn:aws:s3:::*");
    world.user("cleaner", &objects).await;
    let cases = [
        (Action::DeleteObject, "lake/orders/x", false),
        (Action::DeleteObjectVersion, "lake/orders/x", false),
        (Action::DeleteObject, "lake/orders/_delta_log/0.json", true),
        (Action::DeleteObjectVersion, "lake/orders/.hoodie/x", true),
        (Action::PutObject, "lake/orders/x", true),
        (Action::DeleteObject, "lake/orders2/x", true),
        (Action::DeleteObject, "lake/other", true),
        (Action::DeleteObject, "plain/orders/x", true),
    ];
    check(&world, "cleaner", &cases).await;
    let principal = world.principal("cleaner").await;
    let context = world.context();
    let file = object("lake", "orders/x");
    let delete = world.gateway.authorize(&principal, Action::DeleteObject, &file, &context);
    assert!(delete.await.unwrap_err().is_of_table);

    let of_tables = "arn:aws:s3tables:::bucket/lake/table/*";
    for (more, expected) in [
        (allow("s3tables:DeleteTable", of_tables), true),
        (allow("s3:DeleteObject", "arn:aws:s3:::lake/orders/*"), true),
        // Who writes a table need not be able to destroy it.
        (allow("s3tables:PutTableData", of_tables), false),
    ] {
        world.policy("cleaner", &format!("{objects},{more}")).await;
        let cases = [(Action::DeleteObject, "lake/orders/x", expected)];
        check(&world, "cleaner", &cases).await;
    }
}

/// A request over S3 for an object.
fn over_s3(world: &World) -> Context {
    Context { over_s3: true, ..world.context() }
}

#[tokio::test]
async fn the_root_says_which_table_it_means() {
    let world = lake().await;
    let delete = async |principal: &Principal, key: &str| {
        let context = over_s3(&world);
        let file = object("lake", key);
        let decided = world.gateway.authorize(principal, Action::DeleteObject, &file, &context);
        decided.await
    };
    let root = world.principal(ROOT).await;
    let refused = delete(&root, "orders/x").await.unwrap_err();
    assert!(refused.is_of_table);
    let requested = "s3:DeleteObject on arn:aws:s3:::lake/orders/x";
    assert!(refused.to_string().ends_with(requested), "{refused}");
    assert!(delete(&root, "other").await.is_ok());
    assert!(delete(&root, "orders/_delta_log/0.json").await.is_ok());
    // Elsewhere it is no slip of the hand.
    let cases = [(Action::DeleteObject, "lake/orders/x", true)];
    check(&world, ROOT, &cases).await;

    let all_in = |resource: &str| {
        format!(
            r#"{{"Version":"2012-10-17","Statement":[
                {{"Effect":"Allow","Action":"s3:*","Resource":"arn:aws:s3:::{resource}"}}]}}"#
        )
    };
    for (policy, expected) in
        [(None, false), (Some(all_in("lake/*")), false), (Some(all_in("lake/orders/*")), true)]
    {
        let made = world.gateway.assume_role(&root, None, policy.as_deref());
        let made = made.await.unwrap();
        let token = made.session_token.expose();
        let session = world.gateway.credential(&made.access_key, Some(token));
        let session = session.await.unwrap().principal;
        let found = delete(&session, "orders/x").await;
        assert_eq!(found.is_ok(), expected, "{policy:?}");
    }
    world.drop_table("lake", "orders").await;
    assert!(delete(&root, "orders/x").await.is_ok());
}

/// A file that could not be deleted was lost by writing over it.
#[tokio::test]
async fn what_may_not_be_deleted_may_not_be_written_over() {
    let world = lake().await;
    let put = r#"{"Effect":"Allow","Action":"s3:PutObject","Resource":"arn:aws:s3:::*"}"#;
    world.user("writer", put).await;
    let drop = r#"{"Effect":"Allow","Action":"s3tables:DeleteTable","Resource":"*"}"#;
    world.user("owner", &format!("{put},{drop}")).await;
    let context = over_s3(&world);
    for (who, bucket, key, expected) in [
        ("writer", "lake", "orders/x", true),
        ("writer", "lake", "orders2/x", false),
        ("writer", "lake", "other", false),
        ("writer", "plain", "orders/x", false),
        ("owner", "lake", "orders/x", false),
        (ROOT, "lake", "orders/x", true),
        (ROOT, "lake", "other", false),
    ] {
        let principal = world.principal(who).await;
        let file = object(bucket, key);
        let keeps = world.gateway.must_keep(&principal, &file, &context);
        assert_eq!(keeps.await.unwrap(), expected, "{who} {bucket}/{key}");
        let may = world.gateway.authorize_overwriting(&principal, &file, &context);
        assert_eq!(may.await.is_err(), expected, "{who} {bucket}/{key}");
    }
}

#[tokio::test]
async fn a_deny_wins_at_either_api() {
    let world = lake().await;
    let all = r#"{"Effect":"Allow","Action":["s3:*","s3tables:*"],"Resource":"*"}"#;
    let no_files = format!(
        r#"{all},{{"Effect":"Deny","Action":"s3:GetObject","Resource":"arn:aws:s3:::lake/orders/*"}}"#
    );
    world.user("anna", &no_files).await;
    let cases =
        [(Action::GetObject, "lake/orders/x", false), (Action::GetObject, "lake/people/x", true)];
    check(&world, "anna", &cases).await;
    let no_data = format!(
        r#"{all},{{"Effect":"Deny","Action":["s3tables:GetTableData","s3tables:PutTableData"],
            "Resource":"*","Condition":{{"StringEquals":{{"s3tables:tableName":"people"}}}}}}"#
    );
    world.user("bob", &no_data).await;
    let cases = [
        (Action::GetObject, "lake/people/x", false),
        (Action::GetObjectVersion, "lake/people/x", false),
        (Action::PutObject, "lake/people/x", false),
        (Action::DeleteObject, "lake/people/x", false),
        (Action::GetObject, "lake/orders/x", true),
        (Action::PutObject, "lake/orders/x", true),
        (Action::GetObject, "plain/people/x", true),
    ];
    check(&world, "bob", &cases).await;
    // Nor does who may drop no table delete the files of one.
    let no_drop =
        format!(r#"{all},{{"Effect":"Deny","Action":"s3tables:DeleteTable","Resource":"*"}}"#);
    world.user("carl", &no_drop).await;
    check(&world, "carl", &[(Action::DeleteObject, "lake/orders/x", false)]).await;
}

/// The first file of a new table came half a second after its creation, by another node.
#[tokio::test]
async fn a_table_counts_from_the_moment_it_was_made() {
    let world = lake().await;
    let write = r#"{"Effect":"Allow","Action":"s3tables:*","Resource":"*"}"#;
    world.user("writer", write).await;
    world.confirm_no_more().await;
    world.table("lake", "new").await;
    check(&world, "writer", &[(Action::PutObject, "lake/new/x", true)]).await;
}

#[tokio::test]
async fn a_session_needs_both() {
    let world = lake().await;
    let own = r#"{"Effect":"Allow","Action":"s3tables:*","Resource":"*"}"#;
    world.user("anna", own).await;
    let anna = world.principal("anna").await;
    // One that names files, and one that names tables.
    let files = r#""Action":"s3:GetObject","Resource":"arn:aws:s3:::lake/orders/*""#;
    let tables = r#""Action":"s3tables:GetTableData","Resource":
        "arn:aws:s3tables:::bucket/lake/table/6f6f6f6f-6f6f-6f6f-6f6f-6f6f6f6f6f6f""#;
    for narrowed in [files, tables] {
        let policy =
            format!(r#"{{"Version":"2012-10-17","Statement":[{{"Effect":"Allow",{narrowed}}}]}}"#);
        let made = world.gateway.assume_role(&anna, None, Some(&policy)).await;
        let made = made.unwrap();
        let token = made.session_token.expose();
        let session = world.gateway.credential(&made.access_key, Some(token)).await;
        let session = session.unwrap().principal;
        for (action, key, expected) in [
            (Action::GetObject, "orders/x", true),
            (Action::GetObject, "people/x", false),
            (Action::PutObject, "orders/x", false),
        ] {
            let may = world.may(&session, action, &object("lake", key)).await;
            assert_eq!(may, expected, "{narrowed}: {action} {key}");
        }
    }
}
