#!/bin/sh
# The end of `make up`: demonstrates the installed plugin, and then removes what it has created. After a failure, that stays for
# the diagnosis.
. "$(dirname "$0")/../lib.sh"
. "$(dirname "$0")/engine.sh"

demo=$top/plugin/dev/demo/compose.yml
# New names each time. Names count for a whole cluster, and `status` reports a project that returns with an empty volume.
project=openebs-demo-$(od -An -N4 -tx1 /dev/urandom | tr -d ' ')
volume=$project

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

clean_up() {
    step 'The end of the demonstration'
    remove_demo
    try "$engine_log" "$command_dir/docker-openebs" volume rm --now "$volume" "${project}_shared"
}

show_status() {
    step 'The status of the cluster'
    say '$ docker openebs status'
    # Ignores the exit code: the command reports problems itself.
    "$command_dir/docker-openebs" status || true
}

make_demo_image
show_volume
show_compose
show_state
clean_up
show_status
