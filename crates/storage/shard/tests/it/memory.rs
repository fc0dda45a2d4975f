use lakeport_shard::suite;
use lakeport_shard::testing::MemShards;
use lakeport_types::DriveId;
use uuid::Uuid;

#[tokio::test]
async fn memory_passes_the_suite() {
    let drives = [1, 2, 3].map(|n| DriveId(Uuid::from_u128(n)));
    suite::run(&MemShards::new(&drives), &drives).await;
}
