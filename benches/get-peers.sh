#!/usr/bin/env bash
# Installs conda-forge's MinIO, SeaweedFS and Garage under $1, for the comparisons.
set -euo pipefail
to=$1
[ -x "$to/bin/minio" ] && [ -x "$to/bin/weed" ] && [ -x "$to/bin/garage" ] && exit 0
conda=$(command -v micromamba || command -v mamba || command -v conda)
"$conda" create --quiet --yes --prefix "$to" --override-channels --channel conda-forge \
  minio-server=2025.01.20.14.49.07 seaweedfs=4.18 garage=2.2.0 >/dev/null
