#!/usr/bin/env bash
# Installs the MinIO client and server, Vault, an OpenID Connect provider and Prometheus under $1.
# The tests of one that can't be installed are skipped. With CI=true this script fails instead.
set -euo pipefail
to=$1
mkdir -p "$to/bin"

unavailable() {
  if [ "${CI:-}" = true ]; then
    echo "could not install $1, which CI=true requires: $2" >&2
    exit 1
  fi
  echo "could not install $1, so its tests will be skipped: $2" >&2
}

from_conda() {
  local name=$1 package=$2 conda
  if [ ! -x "$to/$name/bin/$name" ]; then
    conda=$(command -v micromamba || command -v mamba || command -v conda) || return
    echo "installing $name into $to"
    # An interrupted installation leaves a folder that conda refuses.
    rm -rf "${to:?}/$name"
    "$conda" create --quiet --yes --prefix "$to/$name" --override-channels --channel conda-forge "$package" >/dev/null || return
  fi
  ln -sf "../$name/bin/$name" "$to/bin/$name"
}

# Unpacked, because installing the package would start a server.
unpack_prometheus() (
  download() { apt-get download -qq -o APT::Sandbox::User=root prometheus; }
  mkdir -p "$to/prometheus" && cd "$to/prometheus" && rm -f prometheus_*.deb &&
    { download || { $([ "$(id -u)" -eq 0 ] || echo sudo) apt-get update -qq && download; }; } &&
    dpkg-deb --extract prometheus_*.deb . && rm prometheus_*.deb &&
    ln -sf ../prometheus/usr/bin/prometheus ../prometheus/usr/bin/promtool ../bin/
)

# The MinIO client, a KMS for the tests of encryption, and a store to migrate from. Debian 12 has none of them: its `mc` is
# Midnight Commander.
for program in mc:minio-client=2025.08.13.08.35.41 vault:vault=2.0.1 minio:minio-server=2025.01.20.14.49.07; do
  name=${program%%:*}
  [ -x "$to/bin/$name" ] || from_conda "$name" "${program#*:}" || true
  if [ "$name" = mc ] && [ ! -x "$to/bin/mc" ] && own=$(command -v minio-client || command -v mcli); then
    ln -sf "$own" "$to/bin/mc"
  fi
  [ -x "$to/bin/$name" ] || unavailable "$name" "install micromamba or conda, or put the program at $to/bin/$name"
done

# An OpenID Connect provider, for the tests of recipients that bring their own.
oidc_version=9.17.0
if ! grep -qs "\"version\": \"$oidc_version\"" "$to/oidc/node_modules/oidc-provider/package.json"; then
  command -v npm >/dev/null || "$(dirname "$0")/setup.sh" nodejs npm
  npm install --silent --no-audit --no-fund --ignore-scripts --prefix "$to/oidc" "oidc-provider@$oidc_version" ||
    unavailable oidc-provider "check that npm can reach its registry"
fi

[ -x "$to/bin/prometheus" ] || unpack_prometheus || unavailable Prometheus "put prometheus and promtool into $to/bin"
