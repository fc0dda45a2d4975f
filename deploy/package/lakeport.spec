# Packs the files that build.sh has staged, as they are.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _binary_payload w6.gzdio

Name: lakeport
Version: %{lakeport_version}
Release: 1
Summary: Distributed object store that shares its tables
License: Apache-2.0
Requires(pre): /usr/sbin/useradd
Recommends: ca-certificates

%description
One binary per node serves S3 with erasure coding, an Iceberg REST catalog
and Delta Sharing. It is also the command-line client.

Built from commit %{lakeport_commit}.

%install
cp -a %{staged}/etc %{staged}/usr %{buildroot}
cp -a %{staged}/lib %{buildroot}/usr
mv %{buildroot}/usr/share/zsh/vendor-completions %{buildroot}/usr/share/zsh/site-functions

%pre
getent passwd lakeport >/dev/null || useradd --system --user-group --home-dir /var/lib/lakeport --shell /sbin/nologin lakeport

%post
# The service is neither started nor restarted: it needs its drives first, and a cluster is upgraded one node at a time.
install -d -o lakeport -g lakeport /var/lib/lakeport
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi

%preun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then systemctl disable --now lakeport; fi

%postun
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi

%files
%dir /etc/lakeport
%config(noreplace) /etc/lakeport/lakeport.env
/usr/bin/lakeport
/usr/lib/systemd/system/lakeport.service
/usr/lib/systemd/system/lakeport-mirror@.service
/usr/share/bash-completion/completions/lakeport
/usr/share/doc/lakeport
/usr/share/fish/vendor_completions.d/lakeport.fish
/usr/share/lakeport
/usr/share/man/man1/*
/usr/share/zsh/site-functions/_lakeport
