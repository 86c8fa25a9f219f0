#!/usr/bin/env bash
# Drives the web console in headless Chromium. Needs Node.js 26, and Chromium on PATH or in CHROMIUM_BIN.
#
#   scripts/console.sh test [NAME...]                     all tests, or tests/console/NAME.test.js
#   scripts/console.sh screenshots [--all] [--seconds N]  the images of docs/guides/console.md, after N seconds of load
#   scripts/console.sh bench [--keys N] [--seconds N]     time to the first view, CPU cost and size
#
# RUSD_BIN names the server (default: target/debug/rusd), and rusdctl is beside it. The tests also need etcd, from
# `scripts/tools.sh etcd` or ETCD_BIN, openssl, and nginx in /usr/sbin or NGINX_BIN.
set -euo pipefail
cd "$(dirname "$0")/.."

install() {
    [[ tests/console/node_modules/.package-lock.json -nt tests/console/package-lock.json ]] ||
        npm ci --prefix tests/console --ignore-scripts --no-audit --no-fund --loglevel=error
}

case ${1:-} in
test)
    install
    files=()
    for name in "${@:2}"; do files+=("tests/console/$name.test.js"); done
    ((${#files[@]})) || files=(tests/console/*.test.js)
    node --test --test-concurrency=3 --test-reporter=spec "${files[@]}"
    ;;
screenshots | bench)
    install
    node "tests/console/$1.js" "${@:2}"
    ;;
*)
    sed -n '2,/^set /s/^# \?//p' "$0" >&2
    exit 2
    ;;
esac
