#!/usr/bin/env bash
# `make demo`: runs demo.py with the release binary if that is current, and otherwise builds the demo binary.
set -euo pipefail
cd "$(dirname "$0")/../.."
venv=${DEMO_VENV:-$HOME/.cache/lakeport-venv-demo}
release=$CARGO_TARGET_DIR/release/lakeport

# `make build` dates this stamp at its start.
is_release_current() {
  [ -f "$release.stamp" ] && "$release" --version &>/dev/null &&
    [ -z "$(find crates Cargo.toml Cargo.lock docs/operations/metrics.md -type f -newer "$release.stamp" -print -quit)" ]
}

# This can ask for a password, so it must not run in the background.
python3 -c 'import venv, ensurepip' 2>/dev/null || deploy/setup.sh python3-venv
deploy/venv.sh "$venv" deploy/demo/requirements.txt &
installing=$!

if [ "${DEMO_BUILD:-}" != always ] && is_release_current; then
  binary=$release
else
  if [ -z "${ROCKSDB_LIB_DIR:-}" ]; then
    export ROCKSDB_LIB_DIR=$CARGO_TARGET_DIR/demo/rocksdb ROCKSDB_STATIC=1
    deploy/demo/rocksdb.sh "$ROCKSDB_LIB_DIR"
  fi
  cargo build --profile demo --locked --package lakeport --no-default-features
  binary=$CARGO_TARGET_DIR/demo/lakeport
fi

wait $installing
echo "$binary is $("$binary" --version)"
exec "$venv/bin/python" deploy/demo/demo.py --binary "$binary" "$@"
