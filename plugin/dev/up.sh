#!/bin/sh
# `make up`: installs what is missing, builds and installs the plugin, and demonstrates it.
. "$(dirname "$0")/../lib.sh"
. "$(dirname "$0")/engine.sh"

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
"$top/plugin/dev/demo.sh"
step 'Done'
say "The volume driver openebs is ready. Create a volume: docker volume create --driver openebs --opt size=10G NAME
Show all options: docker volume create --driver openebs --opt help any
make down removes the plugin and keeps the data; make down PURGE=1 removes both."
