#!/usr/bin/env bash
# Compiles the RocksDB in Cargo.lock without optimisation, as $1/librocksdb.a.
#
# Most of RocksDB's build time goes into parsing the same headers for each of its 340 files. This is a unity build, which
# compiles many files as one. The definitions are those that librocksdb-sys uses on Linux.
set -euo pipefail
out=$(realpath --canonicalize-missing "$1")
FILES_PER_UNIT=43
# A unit takes over a gigabyte of memory.
JOBS_MAX=4
cd "$(dirname "$0")/../.."
packages=$(cargo metadata --locked --format-version 1 --filter-platform "$(rustc --print host-tuple)")
folder_of() { dirname "$(jq -r --arg name "$1" '.packages[] | select(.name == $name) | .manifest_path' <<<"$packages")"; }
crate=$(folder_of librocksdb-sys)
lz4=$(folder_of lz4-sys)/liblz4/lib
[ -f "$out/librocksdb.a" ] && [ "$(cat "$out/source")" = "$crate" ] && exit 0

echo "compiling RocksDB without optimisation"
rm -rf "$out"
mkdir -p "$out/units"
cd "$out/units"
sed 's|^util/build_version.cc|../build_version.cc|; s|.*|#include "&"|' "$crate/rocksdb_lib_sources.txt" |
  split --lines=$FILES_PER_UNIT --additional-suffix=.cc - unit-
printf '%s\n' *.cc | xargs --max-args=1 --max-procs=$(($(nproc) < JOBS_MAX ? $(nproc) : JOBS_MAX)) \
  clang++ -c -std=c++20 -O0 -w -fPIC -include cstdint -I"$crate/rocksdb" -I"$crate/rocksdb/include" -I"$lz4" \
  -I"$crate/rocksdb/third-party/gtest-1.8.1/fused-src" -DNDEBUG -DLZ4 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX \
  -DROCKSDB_{PLATFORM,LIB_IO}_POSIX -DROCKSDB_{SCHED_GETCPU,AUXV_GETAUXVAL,FALLOCATE,RANGESYNC}_PRESENT
ar crs librocksdb.a ./*.o
echo "$crate" >"$out/source"
mv librocksdb.a "$out"
rm -r "$out/units"
