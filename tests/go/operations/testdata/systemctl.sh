#!/usr/bin/env bash
# Stands in for systemctl on the host whose files are under $ROOT. A command that is not listed fails.
#
# It reads ExecStart, ExecReload, Environment, EnvironmentFile and ReadWritePaths from a unit and its drop-ins. As with
# systemd, a change of those files needs daemon-reload. It applies no sandbox, and does not change the user.
# A service holds a lock on its PID file while it runs, and writes to $ROOT/log.
set -euo pipefail
shopt -s nullglob
unit=${*: -1} state=${ROOT?}/run
pid=$state/$unit.pid
declare -A variables

fail() { echo "systemctl: $*" >&2 && exit 1; }

load_units() {
    local file name
    mkdir -p "$state"
    for file in "$ROOT"/lib/systemd/system/*.service; do
        name=${file##*/}
        sed "s/%p/${name%.service}/g; s/%H/$HOSTNAME/g" "$file" "$ROOT/etc/systemd/system/$name.d"/*.conf >"$state/$name"
    done
}

# Prints the values of a directive, one per line. An empty value discards the earlier ones.
values() {
    awk -v key="$1=" '
        /^\[/ { section = $0 }
        section == "[Service]" && index($0, key) == 1 { all = $0 == key ? "" : all substr($0, length(key) + 1) "\n" }
        END { printf "%s", all }' "$state/$unit.service"
}

# Prints the paths of a directive that exist. Only a path with a leading "-" may be missing.
paths() {
    local path
    for path in $(values "$1"); do
        if [[ -e ${path#-} ]]; then echo "${path#-}"; elif [[ $path != -* ]]; then fail "$1: $path is missing"; fi
    done
}

assign() {
    local name value
    while IFS='=' read -r name value; do
        value=${value#[\"\']}
        [[ ! $name =~ ^[A-Z0-9_]+$ ]] || variables[$name]=${value%[\"\']}
    done
}

prepare() {
    local files file
    paths ReadWritePaths >/dev/null
    files=$(paths EnvironmentFile)
    assign <<<"$(values Environment)"
    for file in $files; do assign <"$file"; done
}

# Replaces this process with a command line of the unit.
execute() {
    local words word expanded command=()
    for word in "${!variables[@]}"; do command+=("$word=${variables[$word]}"); done
    read -ra words <<<"$1"
    for word in "${words[@]}"; do
        [[ $word != \$* ]] || word=${variables[${word#\$}]:-}
        read -ra expanded <<<"$word"
        command+=("${expanded[@]}")
    done
    exec env -i "${command[@]}"
}

is_running() { ! flock --nonblock "$pid" true; }
ready_count() { grep -c 'ready to serve client requests' "$ROOT/log" || true; }

start() {
    [[ ! -L $ROOT/etc/systemd/system/$unit.service ]] || fail "$unit is masked"
    [[ $(values ExecStart | wc -l) == 1 ]] || fail "$unit needs exactly one ExecStart"
    prepare
    exec 9>>"$pid"
    flock --nonblock 9
    execute "$(values ExecStart)" >>"$ROOT/log" 2>&1 &
    echo $! >"$pid"
    exec 9>&-
}

start_and_wait() {
    local before
    touch "$ROOT/log"
    before=$(ready_count)
    start
    until (($(ready_count) > before)); do
        is_running || fail "$unit has exited"
        ((SECONDS < 120)) || fail "$unit is not ready"
        sleep 0.1
    done
}

stop() { if is_running; then kill "$1" "$(<"$pid")" && flock "$pid" true; fi; }

reload() {
    local line
    is_running || fail "$unit is not running"
    [[ -n $(values ExecReload) ]] || fail "$unit has no ExecReload"
    prepare
    variables[MAINPID]=$(<"$pid")
    while read -r line; do (execute "$line"); done <<<"$(values ExecReload)"
}

request=$*
case ${request% *} in
    daemon-reload) load_units ;;
    "start --no-block" | "enable --now --no-block") start ;;
    start | "enable --now") start_and_wait ;;
    restart) stop -TERM; start_and_wait ;;
    stop | "disable --now") stop -TERM ;;
    "kill --signal=KILL") stop -KILL ;;
    mask) ln -s /dev/null "$ROOT/etc/systemd/system/$unit.service" ;;
    reload) reload ;;
    *) fail "no stand-in for $request" ;;
esac
