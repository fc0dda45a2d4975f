//! Index groups that come after the bootstrap.

use crate::support::{bootstrap, create, deps, settings};
use lakeport_cluster::ClusterNode;
use lakeport_kv::{Kv, MemKv};
use lakeport_metadata::{Freshness, MetadataClient};
use lakeport_proto::control::{
    AddIndexGroups, IndexGroupRow, command::Kind as Command, outcome::Kind as Outcome,
};
use lakeport_proto::index::{GetBucket, answer, outcome, query};
use lakeport_types::IndexGroupId;
use std::sync::Arc;
use std::time::Duration;

const NEW: IndexGroupId = IndexGroupId(7);

async fn has_begun(client: &dyn MetadataClient) {
    let begins = async {
        loop {
            let view = client.control(Freshness::Linearizable).await.unwrap();
            if view.map().unwrap().unwrap().index_groups.contains_key(&NEW) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), begins).await.unwrap();
}

#[tokio::test]
async fn a_group_that_is_added_takes_buckets_and_stays() {
    let kv: Arc<dyn Kv> = Arc::new(MemKv::with_crashes());
    let node = ClusterNode::initialize(bootstrap(3), settings().0, deps(&kv)).await.unwrap();
    let group = IndexGroupRow { index_group: NEW.0, voters: vec![1], ..IndexGroupRow::default() };
    let add = Command::AddIndexGroups(AddIndexGroups { groups: vec![group] });
    let added = node.client().propose_control(add).await.unwrap();
    assert!(matches!(added, Outcome::Done(_)), "{added:?}");
    has_begun(&*node.client()).await;
    let made = node.client().propose_index(NEW, create(1)).await.unwrap();
    assert!(matches!(made, outcome::Kind::Bucket(_)), "{made:?}");
    assert_eq!(node.index_groups().len(), 4);
    node.shutdown().await;
    drop(node);

    let node = ClusterNode::start(settings().0, deps(&kv)).await.unwrap();
    let ask = query::Kind::GetBucket(GetBucket { bucket_id: 1 });
    let found = node.client().query_index(NEW, ask).await.unwrap();
    assert!(matches!(found, answer::Kind::Bucket(_)), "{found:?}");
}
