//! jemalloc is the allocator of the whole process, including RocksDB's C++.
//!
//! glibc's allocator keeps the peak of each thread's arena, so memory grows with every large query and as RocksDB's
//! caches fragment.

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A background thread returns unused memory within a second, and there is one arena for each CPU instead of four.
/// Huge pages are used even where the kernel gives them only on request: a cell is then one segment for a drive instead of 256.
const OPTIONS: &[u8] =
    b"background_thread:true,dirty_decay_ms:1000,muzzy_decay_ms:0,narenas_ratio:1,thp:always\0";

/// Compiled in, so that it applies however the binary is built. The environment variable `MALLOC_CONF` overrides it.
// SAFETY: jemalloc declares `const char *malloc_conf` as a weak symbol for the application to define. This is a pointer
// to the first byte of a static, NUL-terminated string.
#[allow(unsafe_code, reason = "allocator set-up")]
#[unsafe(export_name = "malloc_conf")]
static MALLOC_CONF: &u8 = &OPTIONS[0];
