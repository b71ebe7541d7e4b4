# What `make up` and `make down` do with the Docker engine. Sourced after lib.sh. POSIX sh.
# shellcheck shell=sh disable=SC2154,SC2034 # lib.sh sets the variables, and other scripts use those of this file

# remove_demo: removes the containers and the image of the demonstration, but not its volumes. Uses labels, because Compose may
# not be installed any more.
remove_demo() {
    ids=$(docker ps --all --quiet --filter label=openebs-demo=true)
    # shellcheck disable=SC2086 # one word per ID
    [ -z "$ids" ] || docker rm --force $ids >/dev/null
    docker rmi --force openebs/demo >/dev/null 2>&1 || true
}

has_systemd() { [ -d /run/systemd/system ]; }

# ensure_engine: starts an engine if none answers.
ensure_engine() {
    if engine_answers; then
        say "using the running engine, Docker $(docker version --format '{{.Server.Version}}')"
        return 0
    fi
    [ -z "${DOCKER_HOST:-}" ] || die "no Docker engine answers at DOCKER_HOST=$DOCKER_HOST" 'start that engine, or unset DOCKER_HOST'
    is_root || die 'no Docker engine answers, and only root can start one' \
        'run the same command as root; if an engine is running, add this user to the group docker'
    have dockerd || die 'the Docker engine is not installed' 'install Docker Engine 20.10 or newer'
    mkdir -p "$up_dir"
    if has_systemd; then
        say 'starting the engine (systemctl start docker)'
        systemctl start docker || die 'systemd cannot start the Docker engine' 'see: journalctl -u docker -n 50'
        echo systemd >"$up_dir/engine"
    else
        start_dockerd
    fi
    say "the engine answers, Docker $(docker version --format '{{.Server.Version}}')"
}

start_dockerd() {
    log=/var/log/dockerd.log
    say "starting dockerd (its log: $log)"
    # Tries three times, because the containerd of an engine that has just stopped may still run for a few seconds.
    for _ in 1 2 3; do
        setsid dockerd >>"$log" 2>&1 </dev/null 9>&- &
        pid=$!
        waited=0
        while [ "$waited" -lt 60 ] && kill -0 "$pid" 2>/dev/null; do
            if engine_answers; then
                echo "$pid $(started_at "$pid")" >"$up_dir/engine"
                return 0
            fi
            sleep 1
            waited=$((waited + 1))
        done
        ! kill -0 "$pid" 2>/dev/null || break
        sleep 5
    done
    ! kill -0 "$pid" 2>/dev/null || kill "$pid"
    tail -n 10 "$log" >&2
    die 'dockerd does not answer' "fix the problem that the end of $log reports (above), then run the same command again"
}

# started_at PID: prints the start time of a process. It identifies the process, because process IDs are reused.
started_at() { sed 's/.*) //' "/proc/$1/stat" 2>/dev/null | cut -d' ' -f20; }

# stop_engine: stops the engine if ensure_engine started it.
stop_engine() {
    [ -e "$up_dir/engine" ] || return 0
    read -r pid started <"$up_dir/engine" || true
    if [ "$pid" = systemd ]; then
        say 'stopping the engine that make up started (systemctl stop docker)'
        systemctl stop docker.socket docker 2>/dev/null || systemctl stop docker || true
    elif [ "$(started_at "$pid")" = "$started" ]; then
        say 'stopping the engine that make up started'
        kill "$pid"
        waited=0
        while [ "$(started_at "$pid")" = "$started" ]; do
            [ "$waited" -lt 120 ] || die "dockerd (process $pid) has not stopped after 2 minutes" 'see /var/log/dockerd.log'
            sleep 1
            waited=$((waited + 1))
        done
    fi
    rm -f "$up_dir/engine"
}

# try REMEDY COMMAND...: shows the command and runs it.
try() {
    remedy=$1
    shift
    say "\$ $*"
    "$@" || die "this command has failed: $*" "$remedy"
}
engine_log='find the reason with docker volume inspect (Status), or in the log of the Docker engine (/var/log/dockerd.log or journalctl -u docker)'
