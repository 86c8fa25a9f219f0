#!/usr/bin/env bash
# Lays out the files of the container image (O-22): the programs, under etcd's names too, the libraries that they are
# linked with, and no shell. Usage: rootfs.sh DIRECTORY_OF_RUSD ETCDCTL ROOT
set -euo pipefail
built=$1 etcdctl=$2 root=$3
bin=$root/usr/local/bin

install -D -t "$bin" "$built/rusd" "$built/rusdutl" "$built/rusdctl" "$etcdctl"
ln -s rusd "$bin/etcd"
ln -s rusdutl "$bin/etcdutl"
# Static programs list no library.
{ ldd "$bin/rusd" "$bin/rusdutl" "$bin/rusdctl" 2>/dev/null | grep -oP '/\S+(?= \(0x)' || true; } | sort -u | while read -r library; do
    install -D "$library" "$root$library"
    # The loader needs it for a library outside the standard directories.
    install -D -m 644 -t "$root/etc" /etc/ld.so.cache
done
install -D -m 644 -t "$root/etc/ssl/certs" /etc/ssl/certs/ca-certificates.crt
install -d "$root/var/etcd" "$root/var/lib/etcd"
install -d -m 1777 "$root/tmp"
echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
