#!/usr/bin/env bash
# Checks what we depend on against deny.toml: licences, sources, crates that are not to come in.
# `deploy/deny.sh advisories` looks for known vulnerabilities in the RustSec database, which it fetches. ADVISORY_DB=FOLDER
# names a clone to fetch it from.
set -euo pipefail
cd "$(dirname "$0")/.."
venv=${DENY_VENV:-$HOME/.cache/lakeport-venv-deny}
deploy/venv.sh "$venv" deploy/deny.txt
[ $# -gt 0 ] || set -- bans licenses sources
if [ -n "${ADVISORY_DB:-}" ]; then
  export GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0="url.file://$(realpath "$ADVISORY_DB").insteadOf" GIT_CONFIG_VALUE_0=https://github.com/RustSec/advisory-db
fi
"$venv/bin/cargo-deny" --locked check "$@"
if [ "$1" = advisories ]; then
  for database in "${CARGO_HOME:-$HOME/.cargo}"/advisory-dbs/*/; do git -C "$database" log -1 --format='result note: database of %cs'; done
fi
