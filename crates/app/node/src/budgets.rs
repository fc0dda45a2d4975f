//! Sizes of the node's buffers, caches and pools: derived from the machine unless a flag sets them.

use crate::args::ServerArgs;
use crate::machine::Machine;
use clap::{Args, value_parser};
use lakeport_diagnostics::{Advice, Warning};

const MIB: usize = 1 << 20;
/// The smallest budget. The widest stripe has this size.
const BUDGET_MIN: usize = 16 * MIB;
/// Above this a size is a typing error.
const BUDGET_MAX: usize = 64 << 40;
/// Below this, ordinary files would end a worker.
const WORKER_BYTES_MIN: usize = 128 * MIB;
/// About one stripe. With more in flight, clients queue behind heal at the drives.
const HEAL_BYTES_PER_DRIVE: usize = 16 * MIB;

#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Resources")]
pub(crate) struct BudgetArgs {
    /// Memory from which the budgets below are derived, such as 16GiB (default: the physical memory or the cgroup's
    /// limit, whichever is lower)
    #[arg(long, env = "LAKEPORT_MEMORY", value_name = "SIZE", value_parser = parse_budget)]
    memory: Option<usize>,
    /// Buffers of all uploads (default: 1/8 of --memory)
    #[arg(long, env = "LAKEPORT_UPLOAD_MEMORY", value_name = "SIZE", value_parser = parse_budget)]
    upload_memory: Option<usize>,
    /// Buffers of all downloads, including read-ahead and reconstruction (default: 3/16 of --memory)
    #[arg(long, env = "LAKEPORT_DOWNLOAD_MEMORY", value_name = "SIZE", value_parser = parse_budget)]
    download_memory: Option<usize>,
    /// Buffers of heal and rebalance (default: 16MiB per drive and at least 64MiB, but no more than 1/128 of --memory)
    #[arg(long, env = "LAKEPORT_HEAL_MEMORY", value_name = "SIZE", value_parser = parse_budget)]
    heal_memory: Option<usize>,
    /// Cache of object data that is read repeatedly, or `off` (default: 1/8 of --memory)
    #[arg(long, env = "LAKEPORT_BLOCK_CACHE", value_name = "SIZE", value_parser = parse_budget_or_off)]
    block_cache: Option<usize>,
    /// Cache of block hashes, and the index of the read cache (default: 1/64 of --memory)
    #[arg(long, env = "LAKEPORT_OBJECT_CACHE", value_name = "SIZE", value_parser = parse_budget)]
    object_cache: Option<usize>,
    /// Cache of the file lists, manifests and deletes of shared tables (default: 1/16 of --memory)
    #[arg(long, env = "LAKEPORT_TABLE_CACHE", value_name = "SIZE", value_parser = parse_budget)]
    table_cache: Option<usize>,
    /// Cache of the Iceberg catalog's table metadata (default: 1/32 of --memory)
    #[arg(long, env = "LAKEPORT_CATALOG_CACHE", value_name = "SIZE", value_parser = parse_budget)]
    catalog_cache: Option<usize>,
    /// RocksDB block cache of all metadata stores (default: 1/8 of --memory)
    #[arg(long, env = "LAKEPORT_METADATA_CACHE", value_name = "SIZE", value_parser = parse_budget)]
    metadata_cache: Option<usize>,
    /// RocksDB write buffers of all metadata stores (default: 1/16 of --memory, at most 4GiB)
    #[arg(long, env = "LAKEPORT_METADATA_WRITE_BUFFER", value_name = "SIZE", value_parser = parse_budget)]
    metadata_write_buffer: Option<usize>,
    /// CPUs from which thread pools are sized (default: those that the affinity and the cgroup's quota allow)
    #[arg(long, env = "LAKEPORT_CPUS", value_name = "N", value_parser = value_parser!(u16).range(1..=1024))]
    cpus: Option<u16>,
    /// Threads that read Delta logs and Iceberg manifests (default: two per CPU and at least 16, but no more than one
    /// per 128MiB of --memory)
    #[arg(long, env = "LAKEPORT_QUERY_THREADS", value_name = "N", value_parser = value_parser!(u16).range(1..=1024))]
    query_threads: Option<u16>,
    /// Limit of one worker process, which decodes Parquet files and runs the console's imports (default: 1/8 of
    /// --memory, at least 512MiB and at most 2GiB)
    #[arg(long, env = "LAKEPORT_WORKER_MEMORY", value_name = "SIZE", value_parser = parse_worker_memory)]
    worker_memory: Option<usize>,
    /// Client connections at once; more wait (default: one per 2MiB of --memory and at least 10000, but no more than
    /// a third of the open file limit, or a quarter with --public-address)
    #[arg(long, env = "LAKEPORT_MAX_CONNECTIONS", value_name = "N", value_parser = value_parser!(u32).range(1..=10_000_000))]
    max_connections: Option<u32>,
    /// Connections to --public-address at once, which don't count against --max-connections (default: one per 2MiB of
    /// --memory and at least 10000, but no more than a sixth of the open file limit)
    #[arg(long, env = "LAKEPORT_PUBLIC_MAX_CONNECTIONS", value_name = "N", value_parser = value_parser!(u32).range(1..=10_000_000))]
    public_max_connections: Option<u32>,
}

fn parse_worker_memory(text: &str) -> Result<usize, String> {
    let bytes = parse_budget(text)?;
    if bytes < WORKER_BYTES_MIN {
        return Err("a worker needs at least 128MiB".to_owned());
    }
    Ok(bytes)
}

fn parse_budget(text: &str) -> Result<usize, String> {
    let bytes = lakeport_types::parse_size(text).map_err(|error| error.to_string())?;
    let bytes = usize::try_from(bytes).ok().filter(|n| (BUDGET_MIN..=BUDGET_MAX).contains(n));
    bytes.ok_or_else(|| {
        "expected a whole number with a unit, at least 16MiB and at most 64TiB, such as 4GiB".into()
    })
}

fn parse_budget_or_off(text: &str) -> Result<usize, String> {
    match text {
        "off" | "0" => Ok(0),
        size => parse_budget(size).map_err(|expected| format!("{expected}, or off")),
    }
}

/// What this node may use. Each size is an upper bound: memory is allocated when it is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Budgets {
    pub(crate) memory_bytes: usize,
    pub(crate) upload_bytes: usize,
    pub(crate) download_bytes: usize,
    pub(crate) heal_bytes: usize,
    pub(crate) block_cache_bytes: usize,
    pub(crate) object_cache_bytes: usize,
    pub(crate) table_cache_bytes: usize,
    pub(crate) catalog_cache_bytes: usize,
    pub(crate) metadata_cache_bytes: usize,
    pub(crate) metadata_write_buffer_bytes: usize,
    pub(crate) worker_bytes: usize,
    pub(crate) cpus: usize,
    pub(crate) query_threads: usize,
    pub(crate) connections: usize,
    pub(crate) public_connections: usize,
}

impl ServerArgs {
    /// For use before the node knows which drives are its own. Only the heal budget depends on them.
    pub(crate) fn budgets(&self) -> Budgets {
        self.resources.on(Machine::detect(), 0, self.public.address().is_some())
    }

    /// The final budgets, which it also reports.
    pub(crate) fn publish_budgets(&self, n_drives: usize) -> Budgets {
        let budgets =
            self.resources.on(Machine::detect(), n_drives, self.public.address().is_some());
        budgets.report();
        budgets
    }
}

impl BudgetArgs {
    /// The defaults add up to about three quarters of the memory. The rest is for connections, queries and the Raft logs.
    fn on(&self, machine: Machine, n_drives: usize, has_public_listener: bool) -> Budgets {
        let detected = usize::try_from(machine.memory_bytes).unwrap_or(BUDGET_MAX);
        let memory = self.memory.unwrap_or(detected);
        let part = |divisor: usize| (memory / divisor).max(BUDGET_MIN);
        let cpus = self.cpus.map_or(machine.cpus, usize::from);
        // They mostly wait for reads, so there are more of them than CPUs.
        let threads = (2 * cpus).max(16).min(memory / (128 * MIB)).max(4);
        let connections = |given: Option<u32>, divisor: u64| {
            let sockets = usize::try_from(machine.open_files / divisor).unwrap_or(usize::MAX);
            given.map_or((memory / (2 * MIB)).max(10_000).min(sockets).max(1), |n| n as usize)
        };
        Budgets {
            memory_bytes: memory,
            upload_bytes: self.upload_memory.unwrap_or(part(8)),
            download_bytes: self.download_memory.unwrap_or(3 * part(16)),
            heal_bytes: self
                .heal_memory
                .unwrap_or(part(128).min(n_drives.max(4) * HEAL_BYTES_PER_DRIVE)),
            block_cache_bytes: self.block_cache.unwrap_or(part(8)),
            object_cache_bytes: self.object_cache.unwrap_or(part(64)),
            table_cache_bytes: self.table_cache.unwrap_or(part(16)),
            catalog_cache_bytes: self.catalog_cache.unwrap_or(part(32)),
            metadata_cache_bytes: self.metadata_cache.unwrap_or(part(8)),
            metadata_write_buffer_bytes: self
                .metadata_write_buffer
                .unwrap_or(part(16).min(4096 * MIB)),
            worker_bytes: self.worker_memory.unwrap_or(part(8).clamp(512 * MIB, 2_048 * MIB)),
            cpus,
            query_threads: self.query_threads.map_or(threads, usize::from),
            // An upload may have a spool file besides its socket, and recipients upload nothing. That leaves a third
            // of the open files for segments and RocksDB.
            connections: connections(self.max_connections, if has_public_listener { 4 } else { 3 }),
            public_connections: connections(self.public_max_connections, 6),
        }
    }
}

impl Budgets {
    /// Publishes them in the log and as metrics.
    fn report(&self) {
        let sizes = [
            ("upload_memory", self.upload_bytes),
            ("download_memory", self.download_bytes),
            ("heal_memory", self.heal_bytes),
            ("block_cache", self.block_cache_bytes),
            ("object_cache", self.object_cache_bytes),
            ("table_cache", self.table_cache_bytes),
            ("catalog_cache", self.catalog_cache_bytes),
            ("metadata_cache", self.metadata_cache_bytes),
            ("metadata_write_buffer", self.metadata_write_buffer_bytes),
        ];
        for (name, bytes) in sizes.into_iter().chain([("memory", self.memory_bytes)]) {
            metrics::gauge!("lakeport_memory_budget_bytes", "budget" => name).set(bytes as f64);
        }
        let memory_mib = self.memory_bytes / MIB;
        let budgets_mib = sizes.iter().map(|(_, bytes)| bytes / MIB).sum::<usize>();
        tracing::info!(
            memory_mib,
            budgets_mib,
            cpus = self.cpus,
            query_threads = self.query_threads,
            worker_memory_mib = self.worker_bytes / MIB,
            max_connections = self.connections,
            "resource limits"
        );
        if budgets_mib > memory_mib {
            let text = format!(
                "buffers and caches may grow to {budgets_mib} MiB, but only {memory_mib} MiB are available; \
                 lower them (see `lakeport server --help`) or add memory"
            );
            tracing::warn!("{}", Warning::new(Advice::SlowHardware, text));
        }
    }

    pub(crate) fn of_objects(&self) -> lakeport_object::Settings {
        let sixth = self.download_bytes / 6;
        lakeport_object::Settings {
            upload_memory_bytes: self.upload_bytes,
            read_memory_bytes: 4 * sixth,
            prefetch_memory_bytes: sixth,
            rebuild_memory_bytes: sixth,
            heal_memory_bytes: self.heal_bytes,
            cache_bytes: self.object_cache_bytes,
            block_cache_bytes: self.block_cache_bytes,
            ..lakeport_object::Settings::default()
        }
    }

    /// Downloads of recipients at once. Once half of the memory for reads is in use, a new download gets
    /// 256 KiB of it, so these always leave a quarter to the store's own users.
    pub(crate) fn recipient_downloads(&self) -> usize {
        self.of_objects().read_memory_bytes / MIB
    }

    /// Memory for the request bodies of recipients. Its reserve, a quarter, must have room for the largest query.
    pub(crate) fn recipient_body_bytes(&self) -> usize {
        (self.memory_bytes / 32).max(20 * MIB)
    }

    pub(crate) fn of_tables(&self) -> lakeport_table_read::Settings {
        lakeport_table_read::Settings {
            threads: self.query_threads,
            // The mappings of restricted tables take a quarter as much again, which is the last fifth.
            cache_bytes: self.table_cache_bytes as u64 / 5 * 4,
            ..lakeport_table_read::Settings::default()
        }
    }

    /// Each query thread may have a worker. Their allowances take up to a quarter of the memory, their shared memory an eighth,
    /// and the large ones another quarter, or one limit if that is more.
    pub(crate) fn of_workers(&self) -> lakeport_worker::Limits {
        let allowance = (self.memory_bytes / 4 / self.query_threads).clamp(32 * MIB, 128 * MIB);
        lakeport_worker::Limits {
            allowance_bytes: allowance as u64,
            shared_bytes: self.memory_bytes as u64 / 8,
            n_large: (self.memory_bytes / 4 / self.worker_bytes).max(1),
            limit_bytes: self.worker_bytes as u64,
        }
    }

    /// Shared files that are rewritten at once: on half of the query threads, in about a fourteenth of the memory.
    pub(crate) fn rewrites(&self) -> usize {
        (self.query_threads / 2).min(self.memory_bytes / (2_048 * MIB)).max(2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(memory_gib: u64, cpus: usize, open_files: u64) -> Machine {
        Machine { memory_bytes: memory_gib << 30, cpus, open_files }
    }

    #[test]
    fn defaults_follow_the_machine() {
        let small = BudgetArgs::default().on(machine(1, 1, 4_096), 24, false);
        let large = BudgetArgs::default().on(machine(512, 64, 1 << 20), 24, false);
        assert_eq!((small.upload_bytes, large.upload_bytes), (128 * MIB, 64 << 30));
        assert_eq!((small.heal_bytes, large.heal_bytes), (16 * MIB, 384 * MIB));
        assert_eq!((small.query_threads, large.query_threads), (8, 128));
        assert_eq!((small.worker_bytes, large.worker_bytes), (512 * MIB, 2 << 30));
        assert_eq!((small.of_workers().n_large, large.of_workers().n_large), (1, 64));
        assert_eq!(small.rewrites(), 2);
        assert_eq!(large.rewrites(), 64);
        assert_eq!((small.connections, large.connections), (1_365, 262_144));
        let public = BudgetArgs::default().on(machine(1, 1, 6_000), 24, true);
        assert_eq!((public.connections, public.public_connections), (1_500, 1_000));
    }

    #[test]
    fn flags_override_the_machine() {
        let args = BudgetArgs {
            memory: Some(8 << 30),
            upload_memory: Some(100 * MIB),
            cpus: Some(12),
            ..BudgetArgs::default()
        };
        let budgets = args.on(machine(512, 64, 1 << 20), 1, false);
        assert_eq!(budgets.upload_bytes, 100 * MIB);
        assert_eq!(budgets.metadata_cache_bytes, 1 << 30);
        assert_eq!(budgets.heal_bytes, 64 * MIB);
        assert_eq!(budgets.query_threads, 24);
    }

    #[test]
    fn a_size_needs_a_unit() {
        assert_eq!(parse_budget("4GiB"), Ok(4 << 30));
        assert_eq!(parse_budget("2TiB"), Ok(2 << 40));
        for bad in ["", "512", "15MiB", "1.5GiB", "-1GiB", "99999999GiB"] {
            assert!(parse_budget(bad).is_err(), "{bad}");
        }
    }
}
