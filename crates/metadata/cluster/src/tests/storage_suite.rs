use super::support::{state, store};
use crate::log::GroupLogStorage;
use crate::state::RaftMachine;
use crate::types::TypeConfig;
use lakeport_kv::{Kv, MemKv};
use lakeport_kv_rocksdb::{RocksKv, RocksOptions};
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use std::sync::Arc;
use tempfile::TempDir;

type Built = Result<(Option<TempDir>, GroupLogStorage, RaftMachine), StorageError<TypeConfig>>;

/// Where the stores are. Of one type: openraft's suite is large, and compiled for each.
enum Home {
    Memory,
    RocksDb,
}

impl StoreBuilder<TypeConfig, GroupLogStorage, RaftMachine, Option<TempDir>> for Home {
    async fn build(&self) -> Built {
        let dir = match self {
            Self::Memory => None,
            Self::RocksDb => Some(tempfile::tempdir().unwrap()),
        };
        let kv: Arc<dyn Kv> = match &dir {
            None => Arc::new(MemKv::new()),
            Some(dir) => {
                let path = dir.path().join("kv");
                let kv = RocksKv::open(&path, &crate::FAMILIES, RocksOptions::default());
                Arc::new(kv.unwrap())
            }
        };
        let guards: Vec<_> = dir.iter().map(|dir| dir.path().join("guard")).collect();
        let storage = store(&kv, &guards).storage;
        Ok((dir, storage, RaftMachine::new(state(&kv))))
    }
}

#[tokio::test]
async fn openraft_suite_in_memory() {
    Suite::test_all(Home::Memory).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openraft_suite_on_rocksdb() {
    Suite::test_all(Home::RocksDb).await.unwrap();
}
