#!/usr/bin/env bash
# Builds the binary of the release $1, a commit in git's history, as $2/$1/lakeport. Upgrade tests start from it.
set -euo pipefail
commit=$1 to=$2/$1
cd "$(dirname "$0")/.."
if [ ! -x "$to/lakeport" ]; then
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  git archive "$commit" | tar --extract --touch --directory "$work"
  # The build has its own target directory, so that it does not replace the present binary.
  env -u MAKEFLAGS CARGO_TARGET_DIR="$work/target" make -C "$work" build
  install -D "$work/target/release/lakeport" "$to/lakeport.new"
  mv "$to/lakeport.new" "$to/lakeport"
fi
echo "$to/lakeport"
