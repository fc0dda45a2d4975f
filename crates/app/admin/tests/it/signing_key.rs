//! Another key signs the URLs of shared files.

use crate::world::World;
use bytes::Bytes;
use lakeport_metadata::{Freshness, MetadataClient};
use lakeport_proto::control::{AddSigningKey, Sealed, command};
use serde_json::{Value, json};

async fn keys(world: &World) -> Vec<u64> {
    let view = world.metadata.control(Freshness::Linearizable).await;
    let keys = view.unwrap().signing_keys().unwrap();
    keys.iter().map(|key| key.number).collect()
}

/// There was no way to exchange it, whoever had got hold of it.
#[tokio::test(flavor = "multi_thread")]
async fn the_key_is_exchanged_and_the_old_one_kept_for_its_urls_or_not() {
    let world = World::new().await;
    let rotate = async |order: Value| world.done("root", "POST", "/signing-key", &order).await;
    let first = rotate(Value::Null).await;
    let before = keys(&world).await;
    let second = rotate(json!({})).await;
    assert_ne!(first["signingKey"], second["signingKey"]);
    assert_eq!(second["formerKeys"], json!([first["signingKey"]]));
    assert_eq!(keys(&world).await.len(), before.len() + 1);

    let third = rotate(json!({"endUrls": true})).await;
    assert_eq!(third["formerKeys"], json!([]));
    let view = world.metadata.control(Freshness::Linearizable).await;
    let signs = view.unwrap().current_signing_key().unwrap().unwrap();
    assert_eq!(third["signingKey"], json!(signs.access_key_id));
    assert_eq!(keys(&world).await, [signs.number]);
}

/// One that was made by an exchange that was cut off lay on the stolen drive too, and then signed.
#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_somebody_may_have_never_signs() {
    let world = World::new().await;
    let view = world.metadata.control(Freshness::Linearizable).await;
    let number = view.unwrap().next_signing_key();
    let made = AddSigningKey {
        number,
        secret: Some(Sealed { key_id: "1".to_owned(), ciphertext: Bytes::from_static(b"sealed") }),
    };
    world.command(command::Kind::AddSigningKey(made)).await;
    let order = json!({"endUrls": true});
    world.done("root", "POST", "/signing-key", &order).await;
    assert_eq!(keys(&world).await, [number + 1]);
}
