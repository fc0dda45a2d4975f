#!/usr/bin/env bash
# Installs the MinIO client and server, Vault, an OpenID Connect provider and Prometheus under $1. Where that is not possible it says so, and their tests are skipped.
set -euo pipefail
to=$1
cd "$(dirname "$0")/.."
mkdir -p "$to/bin"

# Debian 12 has no package of the MinIO client (its `mc` is Midnight Commander).
MC_VERSION=2025.08.13.08.35.41
if [ ! -x "$to/bin/mc" ]; then
  if conda=$(command -v micromamba || command -v mamba || command -v conda); then
    echo "installing the MinIO client into $to"
    "$conda" create --quiet --yes --prefix "$to/mc" --override-channels --channel conda-forge "minio-client=$MC_VERSION" >/dev/null
    ln -sf ../mc/bin/mc "$to/bin/mc"
  elif own=$(command -v minio-client || command -v mcli); then
    ln -sf "$own" "$to/bin/mc"
  else
    echo "the tests of mc will be skipped: install micromamba or conda, or put the MinIO client at $to/bin/mc" >&2
  fi
fi

# A KMS for the tests of encryption, and a store to migrate from. Debian has neither.
for program in vault:vault=1.21.4 minio:minio-server=2025.01.20.14.49.07; do
  name=${program%%:*}
  [ -x "$to/bin/$name" ] && continue
  if [ -x "$to/$name/bin/$name" ] || { conda=$(command -v micromamba || command -v mamba || command -v conda) &&
    "$conda" create --quiet --yes --prefix "$to/$name" --override-channels --channel conda-forge "${program#*:}" >/dev/null; }; then
    ln -sf "../$name/bin/$name" "$to/bin/$name"
  else
    echo "the tests with $name will be skipped: install micromamba or conda, or put the program at $to/bin/$name" >&2
  fi
done

# An OpenID Connect provider, for the tests of recipients that bring their own.
OIDC_PROVIDER_VERSION=9.13.3
if [ ! -d "$to/oidc/node_modules/oidc-provider" ]; then
  if command -v npm >/dev/null; then
    npm install --silent --no-audit --no-fund --ignore-scripts --prefix "$to/oidc" "oidc-provider@$OIDC_PROVIDER_VERSION"
  else
    echo "the tests of OIDC federation will be skipped: install Node.js and npm" >&2
  fi
fi

# Unpacked, because installing the package would start a server.
if [ ! -x "$to/bin/prometheus" ]; then
  mkdir -p "$to/prometheus" && cd "$to/prometheus"
  download() { apt-get download -qq -o APT::Sandbox::User=root prometheus; }
  if download || { $([ "$(id -u)" -eq 0 ] || echo sudo) apt-get update -qq && download; }; then
    dpkg-deb --extract prometheus_*.deb . && rm prometheus_*.deb
    ln -sf ../prometheus/usr/bin/prometheus ../prometheus/usr/bin/promtool "$to/bin/"
  else
    echo "the tests of monitoring will be skipped: put prometheus and promtool into $to/bin" >&2
  fi
fi
