#!/bin/sh
# Removes the Docker plugin openebs, its containers and the command `docker openebs`. Volumes and data stay in
# /var/lib/openebs; they are available again after the plugin is installed again.
# usage: sudo uninstall.sh [--purge | --force] [--unprotect | --ignore-projects]
# --purge also removes all volumes and their data, except in your own Ceph.
# Protected projects get their data back first: --unprotect does that without a question; --ignore-projects leaves it in the volumes.
# If this host is in a cluster, run `docker openebs cluster leave` first; --force removes the plugin anyway.
set -eu

# Mounts are listed by their real paths.
state_dir=$(readlink -f /var/lib/openebs)
run_dir=/run/openebs
# The installer keeps a copy of the plugin here, and the Ceph client there.
kept_dir=$state_dir/plugin
ceph_dir=$state_dir/ceph-client
# The plugin puts the command and this script here, and a link to the command there.
command_dir=/var/lib/openebs-cli
link=/usr/local/lib/docker/cli-plugins/docker-openebs
# The archive has a command too, for hosts with REGISTER_COMMAND=no.
for command in "$command_dir/docker-openebs" "$(dirname "$0")/docker-openebs" "$link"; do [ ! -x "$command" ] || break; done
# The setting DATA_DIR, from the plugin's note.
data_dir=$(cat "$state_dir/data-dir" 2>/dev/null) || data_dir=
purge=
force=
# What happens to protected projects: unprotect, ignore, or empty to ask.
for_projects=

say() { printf '%s\n' "$*"; }
# die PROBLEM REMEDY
die() {
    printf 'error: %s\nwhat to do: %s\n' "$1" "$2" >&2
    exit 1
}
have() { command -v "$1" >/dev/null 2>&1; }
keep_command=

usage='usage: uninstall.sh [--purge | --force] [--unprotect | --ignore-projects]'
for option; do
    case $option in
    --purge) purge=1 ;;
    --force) force=1 ;;
    --unprotect) for_projects=unprotect ;;
    --ignore-projects) for_projects=ignore ;;
    -h | --help)
        sed -n 's/^# //p' "$0" | head -n 6
        exit 0
        ;;
    *) die "unknown option '$option'" "$usage" ;;
    esac
done
[ -z "$purge" ] || [ -z "$force" ] || die '--purge with --force could remove the volumes of other hosts' "$usage"

[ "$(id -u)" = 0 ] || die 'only root can remove the plugin' 'run the same command with sudo'
# Locks a folder that exists anyway, so that no file is left behind.
exec 9</var/lib
! have flock || flock -n 9 || die 'another install.sh or uninstall.sh is running' 'wait until it ends, then run the same command again'

# own_containers [ROLE]: prints the IDs of the plugin's containers. Any image can have the labels, but it cannot ask for a bind mount.
own_containers() {
    ids=$(docker ps --all --quiet --filter "label=openebs.role${1:+=$1}")
    [ -n "$ids" ] || return 0
    # shellcheck disable=SC2016 # a template for Docker
    format='{{$id := .Id}}{{range .Mounts}}{{println $id .Type .Destination .Source}}{{end}}'
    # shellcheck disable=SC2086 # one word per ID
    docker inspect --format "$format" $ids 2>/dev/null | sed -n 's,^\([0-9a-f]*\) bind /spec /.*/containers/openebs-[^/]*$,\1,p'
}

# This script also removes files of this host. So it needs the engine that runs the plugin here.
check_engine() {
    have docker || return 0
    endpoint=${DOCKER_HOST:-$(docker context inspect --format '{{.Endpoints.docker.Host}}' 2>/dev/null || true)}
    remedy='run this script on that host, or set DOCKER_HOST=unix:///var/run/docker.sock'
    case $endpoint in
    # The plugin's own sockets lead to other hosts, and end with the plugin.
    unix://*) case $(readlink -m "${endpoint#unix://}") in "$run_dir"/*) is_own= ;; *) is_own=1 ;; esac ;;
    '') is_own=1 ;;
    *) is_own= ;;
    esac
    [ -n "$is_own" ] || die "docker uses the engine at $endpoint, not the one on this host" "$remedy"
    # A socket can be the end of a tunnel.
    engine_host=$(docker info --format '{{.Name}}' 2>/dev/null || true)
    [ -z "$engine_host" ] || [ "$engine_host" = "$(uname -n)" ] ||
        die "docker uses the engine of host $engine_host, not the one on this host" "$remedy"
    docker plugin inspect openebs >/dev/null 2>&1 || ! "$command" host ls >/dev/null 2>&1 ||
        die "the plugin is running on this host, but docker does not find it in the engine at $endpoint" \
            'start that engine, or set DOCKER_HOST to the engine that runs the plugin. Then run the same command again'
}

# If the engine has neither the plugin nor its containers, it may be the wrong one: another engine may still run them.
check_purge() {
    [ -n "$purge" ] && [ -e "$run_dir" ] || return 0
    docker plugin inspect openebs >/dev/null 2>&1 || [ -n "$(own_containers)" ] ||
        die "the plugin has run on this host, but the engine at $endpoint does not have the plugin or its containers" \
            "set DOCKER_HOST to the engine that runs the plugin. If the plugin was removed by hand, remove $run_dir. Then run the same command again"
}

# Prints the protected projects whose directories or local volumes have become volumes. Reads files, because the plugin may be gone.
converted_projects() {
    {
        grep -Els '"(converted":\["|conversions":\[\{|overrideFile":)' "${data_dir:-$state_dir}"/projects/*/state.json | sed 's,/state.json$,,; s,.*/,,'
        # The first line of an override file of commit 87e67408, in the copy that the definition has.
        first_line=$(printf '# Written by "docker openebs project protect"' | base64 -w0)
        grep -Fls "$first_line" "${data_dir:-$state_dir}"/projects/*/definition.json | sed 's,/definition.json$,,; s,.*/,,'
        field_of_paths project
    } | sort -u | paste -s -d ' ' -
}

# field_of_paths NAME: prints that field of each path mount.
field_of_paths() { field_of "$1" "${data_dir:-$state_dir}/path-mounts.json"; }

# field_of NAME FILE...: prints each text with that name in these JSON files.
field_of() {
    field=$1
    shift
    grep -Ehos '"'"$field"'":"([^"\]|\\.)*"' "$@" | sed 's/^"[a-z]*":"//; s/"$//; s/\\\(.\)/\1/g'
}

# Prints what would be without its data, or nothing.
describe_converted() {
    projects=$(converted_projects)
    directories=$(field_of_paths path | paste -s -d ' ' -)
    say "${projects:+protected projects: $projects}${projects:+${directories:+; }}${directories:+directories: $directories}"
}

# Without the plugin, these projects would find empty directories, or no volumes.
unprotect_projects() {
    converted=$(describe_converted)
    [ -n "$converted" ] && [ "$for_projects" != ignore ] || return 0
    problem="openebs volumes have the data of applications ($converted)"
    loss='the applications cannot run until you install the plugin again'
    [ -z "$purge" ] || loss='--purge deletes their data'
    otherwise="With --ignore-projects this script goes on anyway, and $loss"
    "$command" host ls >/dev/null 2>&1 || die "$problem, and the plugin does not answer" \
        "enable the plugin (docker plugin enable openebs), or install it again if it was removed. Then run the same command again. $otherwise"
    [ -n "$for_projects" ] || agrees "$problem. Unprotect the projects now, which copies their data back, with a short stop?" ||
        die "$problem, so nothing was changed" "run docker openebs project unprotect PROJECT for each project, or add --unprotect. $otherwise"
    for project in $(converted_projects); do
        say "unprotecting project $project"
        "$command" project unprotect "$project" --yes ||
            die "cannot unprotect project $project, so the plugin stays" "see the message above, then run the same command again. $otherwise"
    done
    converted=$(describe_converted)
    [ -z "$converted" ] || die "openebs volumes still have the data of applications ($converted)" "see docker openebs status. $otherwise"
}

# agrees QUESTION: fails without a terminal.
agrees() {
    [ -t 0 ] || return 1
    printf '%s [y/N] ' "$1" >&2
    read -r answer || return 1
    case $answer in [yY] | [yY][eE][sS]) ;; *) return 1 ;; esac
}

# The immutable directories below these mounts stay, so that no application starts without its data.
unmount_directories() {
    field_of_paths path | while IFS= read -r directory; do umount --lazy "$directory" 2>/dev/null || true; done
}

# quoted WORD: prints it for a shell.
quoted() { printf "'%s'" "$(printf %s "$1" | sed "s/'/'\\\\''/g")"; }

# Also names those that a project has left behind when it moved. A guard has the mode 0.
name_guards() {
    { field_of_paths path; cat "${data_dir:-$state_dir}/former-paths" 2>/dev/null || true; } | sort -u | while IFS= read -r directory; do
        [ "$(stat -c %F:%a "$directory" 2>/dev/null)" = directory:0 ] || continue
        say "$directory is empty and immutable without its volume. To use it without that data, or to delete it: chattr -i $(quoted "$directory")"
    done
}

# Prints the hidden directories that may have originals: one for each local file system, and those that the projects know.
hiding_places() {
    {
        say /var/lib/openebs-originals
        findmnt -ln -o TARGET -t ext3,ext4,xfs,btrfs,zfs,f2fs 2>/dev/null | sed 's,/*$,/.openebs-originals,'
        field_of name "${data_dir:-$state_dir}"/projects/*/originals.json | sed -n 's,\(/\.openebs-originals\)/[^/]*$,\1,p'
    } | sort -u
}

# An original can be the only copy of its data, so only the user deletes it.
name_originals() {
    kept='has data from before a conversion, and stays. The command "docker openebs" is gone, so delete it with'
    hiding_places | while IFS= read -r place; do
        [ -d "$place" ] || continue
        is_empty=1
        for original in "$place"/*/; do
            [ -d "$original" ] || continue
            is_empty=
            say "${original%/} $kept: rm -r $(quoted "${original%/}")"
        done
        [ -n "$is_empty" ] || continue
        rm -f "$place/.gitignore" "$place/CACHEDIR.TAG"
        rmdir "$place" 2>/dev/null || say "not removed: $place"
    done
    for label in openebs.import openebs.import.late openebs.export; do
        for name in $(docker volume ls --quiet --filter driver=local --filter "label=$label" 2>/dev/null); do
            say "the local volume $name $kept: docker volume rm $name"
        done
    done
}

# These are outside of the state directory, on disks of the user.
name_pools() {
    for note in "$state_dir"/pool-images/*.xfs; do
        [ -L "$note" ] || continue
        image=$(readlink "$note")
        say "the image of pool $(basename "$note" .xfs) stays, with the data that its volumes had. To delete it: rm $(quoted "$image")"
    done
    for note in "$state_dir"/pool-devices/*.uuid; do
        [ -f "$note" ] || continue
        say "the device of pool $(basename "$note" .uuid) keeps its file system. To erase it: wipefs -a /dev/disk/by-uuid/$(cat "$note")"
    done
}

# volume_users [--all]: prints the names of the running containers that use an openebs volume, also at a converted directory; with
# --all, also of stopped ones.
# Inspects the containers, because the engine lists volumes only while their plugin is enabled.
volume_users() {
    ids=$(docker ps --quiet "$@")
    [ -n "$ids" ] || return 0
    # shellcheck disable=SC2086 # one word per ID
    docker inspect --format '{{$name := .Name}}{{range .Mounts}}{{printf "%s\t%s\t%s\n" $name .Driver .Source}}{{end}}' $ids 2>/dev/null |
        DIRECTORIES=$(field_of_paths path) awk -F '\t' '
            BEGIN { split(ENVIRON["DIRECTORIES"], directories, "\n") }
            $2 == "openebs:latest" { print $1 }
            { for (one in directories) if (index($3 "/", directories[one] "/") == 1) print $1 }' |
        sed -n 's,^/,,p' | sort -u | tr '\n' ' '
}

# Other hosts may use volumes that this host stores. And a volume that one host removes is removed for the whole cluster.
refuse_in_cluster() {
    [ -z "$force" ] || return 0
    if ! nodes=$("$command" host ls --format '{{.Self}}' 2>/dev/null); then
        # The whole cluster was taken down, or this host has neither the plugin nor its containers: nobody uses volumes of this host.
        [ ! -e "$state_dir/finished-teardown.json" ] || return 0
        docker plugin inspect openebs >/dev/null 2>&1 || [ -n "$(own_containers)" ] || return 0
        # The file has an address only if other hosts can join this one.
        grep -q '"advertise":"' "$state_dir/membership.json" 2>/dev/null ||
            docker plugin inspect openebs --format '{{.Settings.Env}}' 2>/dev/null | grep -q 'ETCD_ENDPOINTS=[^] ]' || return 0
        die 'this host is in a cluster, and the plugin does not answer: other hosts may use its volumes' \
            'enable the plugin (docker plugin enable openebs), or install it again if it was removed, and run docker openebs cluster leave first. If the plugin does not start, use --force: the other hosts then lose the volumes that this host stores'
    fi
    # Hosts without a heartbeat count, too: their containers can still use volumes.
    others=$(printf '%s\n' "$nodes" | grep -c '^false') || return 0
    die "this host is in a cluster with $others other host(s), which may use its volumes" \
        'run docker openebs cluster leave first, or take down the whole cluster: docker openebs cluster down. If the other hosts no longer exist, remove them: docker openebs host rm HOST. If the cluster uses your own etcd, move the volumes of this host away (docker openebs host drain --move HOST), run this script with --force, and then remove this host on another one: docker openebs host rm HOST'
}

# Only the plugin knows whether the pool needs this copy, and which device has it.
refuse_with_pool_copy() {
    [ -n "$purge" ] && [ -e "$state_dir/replicated/member.json" ] || return 0
    die 'this host has a copy of the replicated pool, which may be the last one' \
        "enable the plugin, and run docker openebs cluster leave, which moves the copy to the other hosts, or docker openebs cluster down --purge, which deletes the whole pool. If nobody needs this copy, delete $state_dir/replicated/member.json"
}

# Running containers would lose their volumes without the plugin. So --purge removes these containers; without it, the script
# ends here.
remove_users() {
    users=$(volume_users ${purge:+--all})
    [ -n "$users" ] || return 0
    [ -n "$purge" ] || die "these containers use openebs volumes: $users" "stop them first: docker stop $users"
    say "removing the containers that use openebs volumes: $users"
    # shellcheck disable=SC2086 # one word per container
    docker stop $users >/dev/null
    # Containers that ran with --rm are gone already.
    # shellcheck disable=SC2046 # one word per container
    docker rm --force $(volume_users --all) >/dev/null 2>&1 || true
}

# Data in Ceph stays. This host may be a clone, or may have been replaced from its state backup: then another one uses that data.
remove_volumes() {
    for name in $(docker volume ls --quiet --filter driver=openebs:latest); do
        pool=$(docker volume inspect --format '{{.Status.pool}}' "$name" 2>/dev/null) || pool=
        if [ -z "$pool" ] || [ ! -d "$state_dir/pools/$pool" ]; then
            say "keeping volume $name: the plugin does not find it in a pool of this host. Docker frees its name at its next restart"
            continue
        fi
        say "removing volume $name"
        docker volume rm --force "$name" >/dev/null || say "the plugin cannot remove volume $name: this script deletes its files later"
    done
    [ ! -e "$ceph_dir" ] ||
        say 'if you have used a Ceph of your own, its volumes and their trash stay there, as RBD images with the names openebs-*. If no other host needs them, delete them there: rbd ls, rbd snap purge, rbd rm'
}

# When the Docker engine removes a plugin, it deletes all files in the plugin's folder. A volume that is still mounted there
# would lose its data, so this unmounts everything first.
remove_plugin() {
    id=$(docker plugin inspect openebs --format '{{.Id}}' 2>/dev/null) || return 0
    say 'removing the plugin'
    docker plugin disable --force openebs >/dev/null 2>&1 || true
    mounts_of_plugin "$id" | while IFS= read -r mount; do umount --lazy "$mount" || true; done
    [ -z "$(mounts_of_plugin "$id")" ] || die "the plugin's folder still has a mount: $(mounts_of_plugin "$id" | head -n 1)" \
        'unmount it (umount), then run the same command again'
    docker plugin rm --force openebs >/dev/null || die 'Docker cannot remove the plugin' 'see the message above, then run the same command again'
}
mounts_of_plugin() { awk -v id="/plugins/$1/" 'index($5, id) { print $5 }' /proc/self/mountinfo 2>/dev/null | sort -r; }

# device_of CONTAINER: prints the loop device that the initiator reports.
device_of() {
    docker exec "$1" perl -MIO::Socket::UNIX -e '
        alarm 5;
        my $role = IO::Socket::UNIX->new(Peer => "/spec/ctl") or exit 1;
        print $role "status\n";
        print <$role>;' 2>/dev/null | sed -n 's,.*"device":"\(/dev/loop[0-9]*\)".*,\1,p'
}

# Removes the initiators first, because they detach their loop devices when they stop. Then the targets, which the initiators
# use, and etcd last.
remove_data_plane() {
    devices=
    # The containers end by themselves when their writes are complete, or after DRAIN_TIMEOUT. With --purge nobody needs the writes.
    limit=3700
    [ -z "$purge" ] || limit=20
    for role in job initiator target keeper ceph-daemon ceph etcd; do
        ids=$(own_containers "$role")
        [ -n "$ids" ] || continue
        say "removing the $role containers"
        # shellcheck disable=SC2086 # one word per ID
        [ "$role" != initiator ] || for id in $ids; do devices="$devices $(device_of "$id" || true)"; done
        # shellcheck disable=SC2086 # one word per ID
        docker stop --time $limit $ids >/dev/null 2>&1 || true
        # shellcheck disable=SC2086 # one word per ID
        docker rm --force --volumes $ids >/dev/null
    done
    ids=$(own_containers)
    # shellcheck disable=SC2086 # one word per ID
    [ -z "$ids" ] || docker rm --force --volumes $ids >/dev/null
}

# A killed initiator leaves its loop device behind. Nobody can use it, because its backing file does not exist any more.
detach_left_devices() {
    have losetup || return 0
    for device in $devices; do
        ! is_export "$device" || losetup --detach "$device" 2>/dev/null || true
    done
}

# Unmounts the plugin's mounts. Other mounts at or below the state directory belong to the user, for example the disk of a pool.
unmount_left() {
    sed 's/^[^ ]* [^ ]* [^ ]* [^ ]* \([^ ]*\) .* - [^ ]* \([^ ]*\) .*/\2 \1/' /proc/self/mountinfo | sort -r |
        while read -r source mount; do
            case $mount in
            "$run_dir" | "$run_dir"/*) ;;
            "$state_dir"/*) is_export "$source" || continue ;;
            *) continue ;;
            esac
            umount --lazy "$mount" || true
        done
}

# is_export DEVICE: succeeds if the device is a loop device of an initiator.
is_export() {
    case $1 in /dev/loop*) ;; *) return 1 ;; esac
    case $(cat "/sys/block/${1#/dev/}/loop/backing_file" 2>/dev/null) in
    */run/lun*) return 0 ;;
    esac
    return 1
}

# Unmounts the pools that the plugin has created, so that remove_state can delete their images.
unmount_pools() {
    for source in "$state_dir"/pool-images/*.xfs "$state_dir"/pool-devices/*.uuid; do
        [ -e "$source" ] || continue
        name=${source##*/}
        pool=$state_dir/pools/${name%.*}
        queue=/sys/block/$(awk -v pool="$pool" '$5 == pool { sub(/.*\//, "", $(NF - 1)); print $(NF - 1) }' /proc/self/mountinfo | tail -n 1)/queue
        # The loop device of an image would refuse the discards of its next user too.
        case $source in *.xfs) cat "$queue/discard_max_hw_bytes" 2>/dev/null >"$queue/discard_max_bytes" || true ;; esac 2>/dev/null
        umount --lazy "$pool" 2>/dev/null || true
    done
}

remove_images() {
    images=$(
        docker images --format '{{.Repository}}:{{.Tag}}' | grep -E '^openebs/(dataplane|ceph):' | grep -v ':<none>$'
    ) || true
    # shellcheck disable=SC2086 # one word per ID
    [ -z "$images" ] || docker rmi --force $images >/dev/null
}

# The contexts that `docker openebs` has written for this user lead to the plugin's sockets.
remove_contexts() {
    for name in $(docker context ls --format '{{.Name}} {{.DockerEndpoint}}' 2>/dev/null | sed -n "s, unix://$run_dir/.*,,p"); do
        docker context rm --force "$name" >/dev/null || true
    done
}

# Without --force, Docker keeps an image that a container uses.
remove_kept_images() {
    for tag in $(for name in 0.openebs/kept 0.openebs/standby; do docker images --format '{{.Repository}}:{{.Tag}}' $name; done); do
        docker rmi "$tag" >/dev/null 2>&1 || say "not removed, because a container uses it: image $tag"
    done
}

# Deletes the state directory, but nothing that is mounted below it: a user's disk or folder may contain more than volumes. find
# -xdev enters bind mounts of the same file system, so this also excludes the paths of all mounts, as patterns.
remove_state() (
    set -f
    kept=$(awk -v dir="$state_dir/" 'index($5, dir) == 1 {
        gsub(/\\[0-7][0-7][0-7]|\[/, "?", $5)
        print "! -path " $5 " ! -path " $5 "/*"
    }' /proc/self/mountinfo) || exit 1
    # shellcheck disable=SC2086 # one word per path
    find "$state_dir" -xdev -depth $kept -delete
)

# Without the mount, this script would delete only the note, and would report that the data is gone.
check_data_dir() {
    [ -n "$purge" ] && [ -n "$data_dir" ] && ! is_mounted "$state_dir" || return 0
    die "the data of this host is in $data_dir, which is not mounted at $state_dir" \
        "mount it (mount --bind $data_dir $state_dir), or delete $state_dir/data-dir to keep that data. Then run the same command again"
}
is_mounted() { awk -v dir="$1" '$5 == dir { found = 1 } END { exit !found }' /proc/self/mountinfo; }

# Empties the data directory, and then what its mount has hidden.
remove_all_state() {
    if [ -n "$data_dir" ]; then
        remove_state 2>/dev/null || true
        [ -z "$(ls -A "$state_dir")" ] && umount "$state_dir" || return 1
    fi
    remove_state
}

devices=
is_in_swarm=$(grep -ls '"joined":{' "$state_dir/networks.json") || true
check_engine
check_data_dir
if docker version >/dev/null 2>&1; then
    check_purge
    refuse_in_cluster
    refuse_with_pool_copy
    unprotect_projects
    remove_users
    [ -z "$purge" ] || remove_volumes
    remove_plugin
    unmount_directories
    remove_data_plane
    remove_images
    remove_contexts
    [ -z "$purge" ] || remove_kept_images
else
    [ -z "$purge" ] || [ ! -e "$state_dir" ] || die 'Docker does not answer, and may have containers that use the data when it starts again' \
        'start Docker, then run the same command again'
    unprotect_projects
    say 'Docker does not answer: if it has the plugin and its containers, they are not removed. To remove them, start Docker, then run the same command again'
    ! have docker || keep_command=1
fi
detach_left_devices
unmount_left
rm -rf "$run_dir" "$run_dir-rejected.txt" "$run_dir-read-only.sock"
name_guards
name_originals
if [ -n "$purge" ] && [ -e "$state_dir" ]; then
    say "removing $state_dir${data_dir:+ and the content of $data_dir}"
    # The volumes that this script has removed are in the trash, also on the disks that remove_state leaves alone.
    for deleted in "$state_dir"/pools/*/deleted-v?????????-[0-9]*; do
        pool=${deleted%/*} id=${deleted##*/deleted-}
        [ -e "$pool/${id%-*}" ] || rm -rf "$pool/snapshots-${id%-*}" || true
    done
    rm -rf "$state_dir"/pools/*/deleted-v?????????-[0-9]* "$state_dir"/pools/*/unfinished-v?????????-* \
        "$state_dir"/pools/*/incoming-v????????? || true
    unmount_pools
    name_pools
    remove_all_state 2>/dev/null || say "not removed, usually because a disk or folder is mounted there: $(find "$state_dir" -maxdepth 3 2>/dev/null | tr '\n' ' ')"
fi
[ -z "$is_in_swarm" ] || say 'this host stays in the Swarm that the plugin has made, with its networks. To leave it: docker swarm leave --force'
[ -n "$keep_command" ] || rm -rf "$link" "$command_dir" "$kept_dir" "$ceph_dir"
[ -n "$purge" ] || [ ! -e "$state_dir" ] || say "volumes and data stay in ${data_dir:-$state_dir}: a new installation finds them, and its uninstall.sh --purge removes them"
