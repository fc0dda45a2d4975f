#!/usr/bin/env bash
# Runs ruff on the Python files that ruff.toml does not exclude, and mypy on those of them that are not tests. The Python client
# is checked strictly, against its dependencies' types.
set -euo pipefail
cd "$(dirname "$0")/.."
venv=${LINT_VENV:-$HOME/.cache/lakeport-venv-lint}
deploy/venv.sh "$venv" deploy/lint-python.txt
"$venv/bin/ruff" check --no-cache
(cd clients/python && "$venv/bin/mypy" --cache-dir "$venv/mypy-client-cache")
mapfile -t sources < <("$venv/bin/ruff" check --show-files | grep '\.py$' | grep -vF "$PWD/clients/python/" |
  grep -vE '/(test_[^/]*|conftest|clients/.*/__init__)\.py$')
[ ${#sources[@]} -gt 0 ] || exit 0
"$venv/bin/mypy" --cache-dir "$venv/mypy-cache" --disallow-untyped-defs --ignore-missing-imports --follow-imports skip "${sources[@]}"
