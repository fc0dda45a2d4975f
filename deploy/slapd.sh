#!/usr/bin/env bash
# Puts Debian's OpenLDAP server and its tools into the folder $1, for tests. Installing the package would start a
# server on port 389; this needs no root and starts nothing.
set -euo pipefail
to=$1
[ -x "$to/usr/sbin/slapd" ] && exit 0
echo "fetching OpenLDAP into $to"
fresh=$(mktemp -d)
trap 'rm -rf "$fresh"' EXIT
cd "$fresh"
download() {
  # The names of these libraries differ between Debian's releases.
  apt-cache depends slapd | awk '$1 == "Depends:" && $2 ~ /^lib(ldap|ltdl|sasl|wrap)/ { print $2 }' |
    xargs apt-get download -qq -o APT::Sandbox::User=root slapd ldap-utils libnsl2
}
# The package lists may be out of date.
download || { $([ "$(id -u)" -eq 0 ] || echo sudo) apt-get update -qq && download; }
for package in *.deb; do dpkg-deb --extract "$package" root; done
LD_LIBRARY_PATH=$(echo root/usr/lib/*-linux-gnu) root/usr/sbin/slapd -VV 2>&1 | sed -n 1p
rm -rf "$to"
mkdir -p "$(dirname "$to")"
mv root "$to"
