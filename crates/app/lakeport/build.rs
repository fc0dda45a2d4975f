//! Lets a binary with RocksDB compiled in run with the C++ library of GCC 11, which RHEL 9 has.

use std::env::var;

fn main() {
    println!("cargo::rerun-if-changed=libstdcxx_compat.c");
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    println!("cargo::rerun-if-env-changed=CXXSTDLIB");
    let is_gnu = var("TARGET").is_ok_and(|target| target.ends_with("-linux-gnu"));
    if is_gnu && var("ROCKSDB_LIB_DIR").is_err() && var("CXXSTDLIB").is_err() {
        // The C compiler links, and compiles the file on the way.
        let folder = var("CARGO_MANIFEST_DIR").expect("Cargo sets it");
        println!("cargo::rustc-link-arg-bins={folder}/libstdcxx_compat.c");
    }
}
