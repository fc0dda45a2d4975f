#!/usr/bin/env bash
# Installs conda-forge's MinIO server under $1, for the comparisons. Debian has no package of it.
set -euo pipefail
to=$1
VERSION=2025.01.20.14.49.07
command -v minio >/dev/null && exit 0
[ -x "$to/bin/minio" ] && exit 0
conda=$(command -v micromamba || command -v mamba || command -v conda)
"$conda" create --quiet --yes --prefix "$to" --override-channels --channel conda-forge "minio-server=$VERSION" >/dev/null
