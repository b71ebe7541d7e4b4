#!/bin/sh
# `make up`: installs what is missing, builds and installs the plugin, and demonstrates it.
. "$(dirname "$0")/../lib.sh"
. "$(dirname "$0")/engine.sh"

demo=$top/plugin/dev/demo/compose.yml
project=openebs-demo
volume=openebs-demo

# try REMEDY COMMAND...: shows the command and runs it.
try() {
    remedy=$1
    shift
    say "\$ $*"
    "$@" || die "this command has failed: $*" "$remedy"
}
engine_log='find the reason with docker volume inspect (Status), or in the log of the Docker engine (/var/log/dockerd.log or journalctl -u docker)'

check_kernel() {
    [ "$(uname -s)" = Linux ] || return 0
    for module in fuse:/dev/fuse loop:/dev/loop-control; do
        [ -e "${module#*:}" ] || { have modprobe && modprobe "${module%%:*}" 2>/dev/null; } ||
            say "warning: this host has no ${module#*:}, which volumes need: load the kernel module (modprobe ${module%%:*})"
    done
}

# The Ceph client is optional: `make ceph` has asked for it, or this host has one already.
wants_ceph() { [ -e "$build/ceph" ] || [ -e "$state_dir/ceph-client" ]; }

# Installs the plugin in the same way as the release archive.
install_plugin() {
    set --
    ! wants_ceph || set -- --ceph-client "$build/ceph/image.tar.gz"
    try "$engine_log" node "$build/docker-openebs" install "$build/packed" "$@"
}

# The demonstration uses the shell of the data-plane image, so it needs no image from a registry.
make_demo_image() {
    reference=$(sed -n 's/.*"reference":"\([^"]*\)".*/\1/p' "$build/image.json")
    docker tag "$reference" openebs/demo 2>/dev/null || docker image inspect openebs/demo >/dev/null 2>&1 || {
        say 'importing a small image for the demonstration'
        docker import --change "LABEL openebs.image=demo" "$build/image.tar.gz" openebs/demo >/dev/null
    }
}

# Overrides the entry point, because that of the data-plane image would start a role.
in_demo() { docker run --rm --network none --volume "$volume:/data" --entrypoint /bin/sh openebs/demo -c "$1"; }

show_volume() {
    step 'A volume: one container writes, another one reads'
    try "$engine_log" docker volume create --driver openebs --opt size=1G "$volume"
    say "\$ docker run ... sh -c 'echo hello > /data/greeting'"
    in_demo 'echo "hello from a container" > /data/greeting' || die 'the first container cannot write to the volume' "$engine_log"
    say "\$ docker run ... cat /data/greeting"
    [ "$(in_demo 'cat /data/greeting')" = 'hello from a container' ] ||
        die 'the second container cannot read the data of the first one' "$engine_log"
    say 'hello from a container'
    try "$engine_log" docker volume inspect "$volume"
}

show_compose() {
    step 'A Compose project: two services share a volume'
    say '$ docker compose --file plugin/dev/demo/compose.yml up --detach'
    compose --file "$demo" --project-name "$project" up --detach || die 'the Compose project did not start' \
        "see the message above, and the output of: docker compose -f plugin/dev/demo/compose.yml -p $project logs"
    waited=0
    until compose --file "$demo" --project-name "$project" logs --no-color reader 2>/dev/null | grep -q 'read [A-Z]'; do
        [ "$waited" -lt 60 ] || die 'the Compose service "reader" has read nothing within a minute' \
            "see: docker compose -f plugin/dev/demo/compose.yml -p $project logs"
        sleep 1
        waited=$((waited + 1))
    done
    compose --file "$demo" --project-name "$project" logs --no-color --tail=2 reader
}

show_state() {
    step 'The containers of the plugin (docker ps)'
    docker ps --filter label=openebs.role --format 'table {{.Names}}\t{{.Status}}\t{{.Label "openebs.role"}}'
    step 'The records in etcd (without secrets)'
    records=$(curl --silent --show-error --fail --unix-socket "$run_dir/admin.sock" http://localhost/v1/records) ||
        die "the plugin does not answer at its admin socket $run_dir/admin.sock" \
            "see the plugin's messages in the log of the Docker engine"
    printf '%s' "$records" | node -e '
        const { entries } = JSON.parse(require("node:fs").readFileSync(0, "utf8"));
        const shown = entries.filter(({ key }) => /^\/openebs\/(volumes|vsms)\//.test(key));
        for (const { key, value } of shown) console.log(key + "\n    " + JSON.stringify(value));
        console.log(`and ${entries.length - shown.length} others: hosts, containers, services, events`);'
}

show_status() {
    step 'The status of the cluster'
    say '$ docker openebs status'
    # Ignores the exit code: the command reports problems itself.
    "$command_dir/docker-openebs" status || true
}

is_root || die 'only root can install the plugin' 'run the same command as root'
step 'Set-up'
"$top/plugin/dev/setup.sh" up
check_kernel
ensure_engine
step 'Build'
! wants_ceph || "$top/plugin/build/ceph.sh"
FAST_GZIP=1 "$top/plugin/release/pack.sh"
step 'Install'
install_plugin
make_demo_image
show_volume
show_compose
show_state
show_status
step 'Done'
say "The volume driver openebs is ready. Create a volume: docker volume create --driver openebs --opt size=10G NAME
Show all options: docker volume create --driver openebs --opt help any
make down removes the plugin and keeps the data; make down PURGE=1 removes both."
