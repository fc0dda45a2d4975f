//! Credentials with which recipients read the files of a shared table.

use crate::world::{ROOT, World, info};
use bytes::Bytes;
use http::HeaderMap;
use lakeport_gateway::{
    AuthError, CurrentFiles, GeneratedFile, Grant, Principal, RecipientInfo, Resource,
    SessionError, TemporaryCredentials, VendError, token_hash,
};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, SharedTable};
use lakeport_proto::control::{
    AlterTable, CreateRecipient, CreateShare, CreateToken, DeltaSource, GrantShare, NewTable,
    RemoveToken, RevokeShare, TableName, UniformSource, UpdateShare, command, new_table,
};
use lakeport_types::ErrorClass;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use uuid::Uuid;

const TOKEN: &str = "dapi0000000000000000000000000000000000000000000000000000000000000001";
const SHARE: u128 = 1;
const TOKEN_ID: u128 = 2;
const RECIPIENT: u128 = 3;

static SNAPSHOTS: LazyLock<Arc<Snapshots>> = LazyLock::new(|| Arc::new(Snapshots));

/// Snapshots that name every file but an orphan.
struct Snapshots;

#[async_trait::async_trait]
impl CurrentFiles for Snapshots {
    async fn contains(
        &self,
        _: &ControlView,
        _: &SharedTable,
        _: &Grant,
        key: &str,
    ) -> Option<bool> {
        Some(!key.contains("orphan"))
    }

    async fn generate(
        &self,
        _: &ControlView,
        _: &Grant,
        _: &SharedTable,
        _: &str,
        _: &str,
    ) -> Result<GeneratedFile, ErrorClass> {
        Err(ErrorClass::NotFound)
    }

    async fn generate_for_entry(
        &self,
        _: &ControlView,
        _: &str,
        _: &lakeport_proto::control::EntryRow,
        _: &str,
        _: &str,
    ) -> Result<GeneratedFile, ErrorClass> {
        Err(ErrorClass::NotFound)
    }
}

fn id(number: u128) -> Bytes {
    Bytes::copy_from_slice(Uuid::from_u128(number).as_bytes())
}

fn table(number: u128, name: &str, source: new_table::Source) -> NewTable {
    NewTable {
        table_id: id(number),
        schema: "s".to_owned(),
        name: name.to_owned(),
        source: Some(source),
        history: true,
        ..NewTable::default()
    }
}

/// The tables `orders` and `people` of a warehouse, of which `orders` is shared as `s.sold`, beside a Delta
/// table in the same bucket.
async fn lake() -> World {
    let world = World::new().await;
    let files = Arc::downgrade(&*SNAPSHOTS);
    world.gateway.set_current_files(files);
    world.bucket("lake", true).await;
    world.table("lake", "orders").await;
    world.table("lake", "people").await;
    let iceberg = new_table::Source::Uniform(UniformSource {
        warehouse: "lake".to_owned(),
        namespace: vec!["sales".to_owned()],
        table: "orders".to_owned(),
        ..UniformSource::default()
    });
    let delta = new_table::Source::Delta(DeltaSource {
        bucket: "lake".to_owned(),
        location: "delta".to_owned(),
        entry: None,
    });
    world
        .propose(command::Kind::CreateShare(CreateShare {
            share_id: id(SHARE),
            name: "share".to_owned(),
            tables: vec![table(10, "sold", iceberg), table(11, "delta", delta)],
            ..CreateShare::default()
        }))
        .await;
    world
        .propose(command::Kind::CreateRecipient(CreateRecipient {
            recipient_id: id(RECIPIENT),
            name: "ada".to_owned(),
            ..CreateRecipient::default()
        }))
        .await;
    world
        .propose(command::Kind::GrantShare(GrantShare {
            recipient_id: id(RECIPIENT),
            share_id: id(SHARE),
        }))
        .await;
    world
        .propose(command::Kind::CreateToken(CreateToken {
            token_id: id(TOKEN_ID),
            recipient_id: id(RECIPIENT),
            secret_hash: Bytes::copy_from_slice(&token_hash(TOKEN)),
            created_by: ROOT.to_owned(),
            ..CreateToken::default()
        }))
        .await;
    world
}

async fn recipient(world: &World) -> RecipientInfo {
    let mut headers = HeaderMap::new();
    let bearer = format!("Bearer {TOKEN}").parse().unwrap();
    headers.insert("authorization", bearer);
    match world.gateway.bearer(&headers, [127, 0, 0, 1].into()).await {
        Ok(Principal::Recipient(recipient)) => recipient,
        other => panic!("{other:?}"),
    }
}

async fn shared(world: &World, name: &str) -> SharedTable {
    let view = world.gateway.metadata().control(Freshness::Linearizable);
    let table = view.await.unwrap().table(Uuid::from_u128(SHARE), "s", name);
    table.unwrap().unwrap()
}

async fn vend(world: &World, name: &str) -> Result<TemporaryCredentials, VendError> {
    let recipient = recipient(world).await;
    let table = shared(world, name).await;
    let share = Uuid::from_u128(SHARE);
    let context = world.context();
    let gateway = &world.gateway;
    gateway.vend_shared(&recipient, &context, share, &table, 0).await
}

async fn prove(world: &World, made: &TemporaryCredentials) -> Result<Principal, AuthError> {
    let token = made.session_token.expose();
    let credential = world.gateway.credential(&made.access_key, Some(token));
    Ok(credential.await?.principal)
}

fn object(bucket: &str, key: &str) -> Resource {
    Resource::Object { bucket: bucket.to_owned(), key: key.to_owned() }
}

#[tokio::test]
async fn they_read_the_files_of_one_table() {
    let world = lake().await;
    let made = vend(&world, "sold").await.unwrap();
    let reader = prove(&world, &made).await.unwrap();
    assert_eq!(reader.name(), format!("token:{}", Uuid::from_u128(TOKEN_ID)));
    assert!(reader.access_key().is_none() && !reader.is_root());
    let may = async |action, bucket: &str, key: &str| {
        world.may(&reader, action, &object(bucket, key)).await
    };
    for key in ["orders/data/x.parquet", "orders/metadata/snap-1.avro"] {
        assert!(may(Action::GetObject, "lake", key).await, "{key}");
    }
    for (bucket, key) in [
        // Everything that the table ever was.
        ("lake", "orders/metadata/0.metadata.json"),
        ("lake", "orders/metadata/00001-x.gz.metadata.json"),
        ("lake", "orders/data/orphan.parquet"),
        ("lake", "orders"),
        ("lake", "orders2/x"),
        ("lake", "people/x"),
        ("lake", "delta/x"),
        ("lake", ""),
        ("other", "orders/x"),
    ] {
        assert!(!may(Action::GetObject, bucket, key).await, "{bucket}/{key}");
    }
    for action in [
        Action::GetObjectVersion,
        Action::GetObjectTagging,
        Action::PutObject,
        Action::DeleteObject,
        Action::AbortMultipartUpload,
    ] {
        assert!(!may(action, "lake", "orders/data/x").await, "{action}");
    }
    let share = Resource::Share(Uuid::from_u128(SHARE));
    for (action, resource) in [
        (Action::ListBucket, Resource::Bucket("lake".to_owned())),
        (Action::ListAllMyBuckets, Resource::Server),
        (Action::AssumeRole, Resource::Server),
        (Action::SharingQueryTable, share),
    ] {
        assert!(!world.may(&reader, action, &resource).await, "{action}");
    }
    let refused = world.gateway.assume_role(&reader, None, None).await;
    assert!(matches!(refused, Err(SessionError::NotAllowed)));
}

/// As URLs of the same files do.
#[tokio::test]
async fn they_end_with_what_they_were_given_for() {
    let update = |update: UpdateShare| {
        command::Kind::UpdateShare(UpdateShare { share_id: id(SHARE), ..update })
    };
    let schema = "s".to_owned();
    let name = "sold".to_owned();
    for change in [
        command::Kind::RemoveToken(RemoveToken { token_id: id(TOKEN_ID) }),
        command::Kind::RevokeShare(RevokeShare {
            recipient_id: id(RECIPIENT),
            share_id: id(SHARE),
        }),
        update(UpdateShare {
            remove_tables: vec![TableName { schema: schema.clone(), table: name.clone() }],
            ..UpdateShare::default()
        }),
        update(UpdateShare {
            alter_tables: vec![AlterTable {
                schema: schema.clone(),
                table: name.clone(),
                ..AlterTable::default()
            }],
            ..UpdateShare::default()
        }),
    ] {
        let world = lake().await;
        let made = vend(&world, "sold").await.unwrap();
        assert!(prove(&world, &made).await.is_ok());
        world.propose(change.clone()).await;
        let refused = prove(&world, &made).await;
        let is_invalid = matches!(refused, Err(AuthError::InvalidToken));
        assert!(is_invalid, "{change:?}: {refused:?}");
    }
    let world = lake().await;
    let made = vend(&world, "sold").await.unwrap();
    // Control state may be some milliseconds ahead of the clock.
    world.clock.advance(Duration::from_secs(3_601));
    let refused = prove(&world, &made).await;
    assert!(matches!(refused, Err(AuthError::Expired)), "{refused:?}");
}

/// Another table that gets the name is not shared.
#[tokio::test]
async fn they_are_for_a_table_and_not_for_its_name() {
    let world = lake().await;
    let made = vend(&world, "sold").await.unwrap();
    let reader = prove(&world, &made).await.unwrap();
    world.rename_table("lake", "orders", "former").await;
    world.rename_table("lake", "people", "orders").await;
    for (key, expected) in [("orders/data/x", true), ("people/data/x", false)] {
        let file = object("lake", key);
        let may = world.may(&reader, Action::GetObject, &file).await;
        assert_eq!(may, expected, "{key}");
    }
}

/// The folder of a Delta table may hold anything: so its files have names that only the store can make.
#[tokio::test]
async fn they_read_the_files_of_a_delta_table_by_their_names() {
    let world = lake().await;
    let made = vend(&world, "delta").await.unwrap();
    let reader = prove(&world, &made).await.unwrap();
    let names = world.gateway.file_names();
    let name = |table: &str, key: &str| names.name_of("lake", table, key).unwrap();
    let file = name("delta", "delta/p=1/x.parquet");
    let foreign = name("other", "other/x.parquet");
    for (key, expected) in [
        (file.as_str(), true),
        ("delta/.lakeport-shared/1/m0.avro", true),
        ("delta/.lakeport-shared/1.json", false),
        ("delta/.lakeport-shared/files/AAAA.parquet", false),
        ("delta/p=1/x.parquet", false),
        ("delta/_delta_log/00000000000000000000.json", false),
        (foreign.as_str(), false),
        ("other/.lakeport-shared/1/m0.avro", false),
    ] {
        let object = object("lake", key);
        let may = world.may(&reader, Action::GetObject, &object).await;
        assert_eq!(may, expected, "{key}");
    }
    let gateway = &world.gateway;
    let meant = gateway.named_file(&reader, "lake", &file);
    assert_eq!(meant.as_deref(), Some("delta/p=1/x.parquet"));
    assert_eq!(gateway.named_file(&Principal::Root, "lake", &file), None);
}

/// They sign requests. Alone they prove nothing, and without their token neither.
#[tokio::test]
async fn they_are_good_with_signatures_only() {
    let world = lake().await;
    let made = vend(&world, "sold").await.unwrap();
    let alone = world.gateway.credential(&made.access_key, None).await;
    assert!(matches!(alone, Err(AuthError::UnknownKey)));
    let secret = world.gateway.signing_secret(&made.access_key).await;
    assert_eq!(secret.unwrap(), made.secret_key);
}

#[tokio::test]
async fn refusals() {
    let world = lake().await;
    let known = recipient(&world).await;
    let table = shared(&world, "sold").await;
    let other_share = Uuid::from_u128(99);
    let context = world.context();
    let gateway = &world.gateway;
    let elsewhere = gateway.vend_shared(&known, &context, other_share, &table, 0);
    let error = elsewhere.await.unwrap_err();
    assert!(matches!(error, VendError::Denied), "{error:?}");

    gateway.set_on_loopback(false);
    let error = vend(&world, "sold").await.unwrap_err();
    assert!(matches!(error, VendError::Insecure), "{error:?}");
    let secure = gateway.context(&info(true));
    let share = Uuid::from_u128(SHARE);
    let made = gateway.vend_shared(&known, &secure, share, &table, 0).await;
    assert!(made.is_ok());
}
