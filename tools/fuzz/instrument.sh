#!/usr/bin/env bash
# RUSTC_WORKSPACE_WRAPPER for `make fuzz`: adds libFuzzer's coverage counters to our crates. Dependencies are not
# instrumented, so those of the release build are reused. Works on stable Rust.
exec "$@" -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
  -Cllvm-args=-sanitizer-coverage-pc-table -Cllvm-args=-sanitizer-coverage-trace-compares
