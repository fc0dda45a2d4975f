//! Expiry and file removal keep what a share publishes.

use crate::maintenance::{Kept, TABLE};
use bytes::Bytes;
use lakeport_metadata::control::Publishing;
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    CreateShare, NewTable, Publish, UniformSource, UpdateShare, new_table,
};
use serde_json::json;

static ID: Bytes = Bytes::from_static(&[1; 16]);
const FILES: [&str; 4] = ["data/1.parquet", "data/2.parquet", "data/3.parquet", "data/4.parquet"];

fn pinned_share(history: bool) -> Kind {
    let source = UniformSource {
        warehouse: "lake".into(),
        namespace: vec!["n".into()],
        table: "t".into(),
        ..UniformSource::default()
    };
    let table = NewTable {
        table_id: ID.clone(),
        schema: "s".into(),
        name: "t".into(),
        source: Some(new_table::Source::Uniform(source)),
        history,
        ..NewTable::default()
    };
    Kind::CreateShare(CreateShare {
        share_id: ID.clone(),
        name: "pinned".into(),
        tables: vec![table],
        publishing: Some(Publishing::Manual.into()),
        ..CreateShare::default()
    })
}

async fn publish(kept: &Kept) {
    let publish = UpdateShare {
        share_id: ID.clone(),
        publish: Some(Publish::default()),
        ..UpdateShare::default()
    };
    kept.world.propose(Kind::UpdateShare(publish)).await;
}

async fn expire_after(kept: &mut Kept, hours: u64) -> Vec<i64> {
    kept.after(hours).await;
    kept.world.post(&format!("{TABLE}/icebergSnapshotManagement/run"), json!({})).await.ok();
    kept.snapshots().await
}

#[tokio::test]
async fn a_published_snapshot_stays_until_a_later_one_has_been_published() {
    for (history, needed) in [(false, vec![2, 4]), (true, vec![2, 3, 4])] {
        let mut kept = Kept::new().await;
        kept.say(&format!("{TABLE}/icebergSnapshotManagement"), json!({"maxSnapshotAgeHours": 1}))
            .await;
        kept.world.propose(pinned_share(history)).await;
        kept.put_all(&FILES).await;
        for (number, file) in (1..).zip(FILES) {
            kept.append(number, &[file], "data/0.parquet").await;
            if number == 2 {
                publish(&kept).await;
            }
        }
        assert_eq!(expire_after(&mut kept, 48).await, needed);
        kept.sweep().await;
        assert_eq!(kept.remaining(&FILES[..2]).await, [FILES[1]]);

        publish(&kept).await;
        assert_eq!(expire_after(&mut kept, 0).await, needed, "reads are in progress");
        // Recipients then read a snapshot from the metadata file of its version.
        publish(&kept).await;
        kept.append(5, &[FILES[3]], "data/0.parquet").await;
        let by_an_engine = json!([{"action": "remove-snapshots", "snapshot-ids": [4]}]);
        assert_eq!(kept.world.commit("t", json!([]), by_an_engine).await.status, 200);
        assert_eq!(expire_after(&mut kept, 48).await, [5]);
    }
}
