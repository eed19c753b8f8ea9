# `ci/lib/pack` stages the files, and defines `staged` and `holdfast_version`.

# The files stay as they were staged, and the package names neither the machine nor the time of its build.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _buildhost holdfast
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1
%global source_date_epoch_from_changelog 0
%global __requires_exclude_from ^/usr/share/

Name: holdfast
Version: %{holdfast_version}
Release: 1
Summary: Highly available secrets server that speaks the Vault HTTP API
License: Apache-2.0
Requires: ca-certificates
Requires(pre): shadow-utils
Requires(post): coreutils, openssl, shadow-utils
Recommends: logrotate
# Both have a program and a service of the name vault.
Conflicts: vault

%description
The server, its client under the names holdfast and vault, a hardened service,
log rotation and the manual. The package starts nothing: write
/etc/vault.d/vault.hcl first.

%install
cp -a %{staged}/. %{buildroot}

# rpm sets owners and modes again at each update, so the group must exist before the files.
%pre
getent group vault >/dev/null || groupadd --system vault

# An update leaves the running server alone: another start would seal the node.
%post
/usr/lib/holdfast/prepare-machine
[ ! -d /run/systemd/system ] || systemctl daemon-reload || true

%preun
[ "$1" != 0 ] || [ ! -d /run/systemd/system ] || systemctl disable --now holdfast.service || true

# Secrets are not deleted with a package: /opt/vault and the user stay.
%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload || true

%files
%dir %attr(0750, root, vault) /etc/vault.d
%config(noreplace) %attr(0640, root, vault) /etc/vault.d/vault.hcl
%config(noreplace) /etc/logrotate.d/holdfast
/usr/bin/*
/usr/lib/holdfast
/usr/lib/systemd/system/*
/usr/lib/sysusers.d/*
/usr/share/bash-completion/completions/*
/usr/share/doc/holdfast
/usr/share/holdfast
/usr/share/man/*/*
