#!/bin/sh
# Installs missing Debian packages and npm packages. Never starts, stops or restarts a service.
# usage: setup.sh npm | check | build | up | test | campaign | arm64 | systemd
# Each includes the packages of the ones before it, except that build and up need none of check. arm64 and systemd add only an emulator to build.
. "$(dirname "$0")/../lib.sh"

kind=${1:-test}
missing=

# want TEST PACKAGE PURPOSE: marks the package as missing if the test fails.
want() {
    eval "$1" >/dev/null 2>&1 && return 0
    missing="$missing $2"
    say "missing: $2 ($3)"
}
in_archive() { refresh_lists && apt-cache show "$1" >/dev/null 2>&1; }

# Ignores errors, because they may concern a repository that is not needed. If it is needed, the installation fails later.
refreshed=
refresh_lists() {
    [ -z "$refreshed" ] && is_root || return 0
    refreshed=1
    mkdir -p "$build"
    apt-get -q update >"$build/setup.log" 2>&1 </dev/null ||
        say "apt-get update reported errors (see $shown_build/setup.log); continuing"
}

want_check() {
    want 'have perlcritic' libperl-critic-perl 'checks the Perl of the roles'
    want 'have shellcheck' shellcheck 'checks the scripts'
}

want_build() {
    [ "$architecture" = "$native" ] || want 'have qemu-aarch64-static' qemu-user-static "runs programs for $architecture"
    # Systems without apt-get need no more packages: there, the build unpacks the Debian packages in a container.
    have apt-get || return 0
    want 'have mmdebstrap' mmdebstrap 'unpacks the Debian packages for the image and the plugin'
    want 'test -e /usr/share/keyrings/debian-archive-keyring.gpg' debian-archive-keyring "checks the packages' signatures"
}

want_up() {
    if ! engine_answers; then
        want 'have dockerd' docker.io 'the Docker engine'
        want 'have iptables' iptables 'the Docker engine needs it for networks'
    fi
    # Up to Debian 12, docker.io contains the client. Later, the client has its own package.
    if ! have docker; then
        if have apt-get && in_archive docker-cli; then want false docker-cli 'the docker command'; else
            want false docker.io 'the docker command'
        fi
    fi
    want has_compose docker-compose 'runs the Compose part of the demonstration'
    want 'have curl' curl 'reads the records from the plugin'
    want 'have losetup' mount 'loop devices and mounts'
}

want_test() {
    want 'have dockerd' docker.io 'the tests start their own Docker engines'
    want 'have iptables' iptables 'Docker engines need it for networks'
    want 'have etcd' etcd-server 'tests with a real etcd'
    want 'have docker-registry' docker-registry 'tests install the plugin from a registry'
    want 'have fio' fio 'tests write and verify data with it, and the benchmark measures the speed'
    want 'have strace' strace 'tests whether a flush reaches the file'
    want 'have iscsi-ls' libiscsi-bin 'tests with another initiator'
    want 'have qemu-img' qemu-utils 'security tests try to log in to volumes with qemu-img'
    want 'ls /usr/lib/*/qemu/block-iscsi.so' qemu-block-extra 'the iSCSI driver of qemu-img, for the security tests'
    want 'have mkfs.ext4 && have e2fsck' e2fsprogs 'file systems'
    want 'have mkfs.xfs' xfsprogs 'file systems'
    want 'have mkfs.btrfs' btrfs-progs 'file systems'
    want 'have ip && have ss' iproute2 "the lab hosts' networks"
    want 'have nsenter && have unshare && have setpriv' util-linux "the lab hosts' namespaces"
    want 'have ps' procps 'finds leftover processes'
    want 'ls /usr/lib/*/faketime/libfaketime.so.1' libfaketime 'tests with a wrong clock'
    want 'have gcc' gcc 'compiles the C of the roles with sanitizers, for the fuzz tests'
    want 'test -e /usr/include/stdio.h' libc6-dev 'the fuzz tests need the headers of libc'
}

want_campaign() {
    want 'test -x /usr/sbin/sshd' openssh-server 'tests backups over SFTP'
    want 'have prometheus && have promtool' prometheus 'tests the alerts and the dashboard of docs/monitoring.md'
    want 'have ganesha.nfsd' nfs-ganesha 'the bench compares volumes with NFS'
    want 'ls /usr/lib/*/ganesha/libfsalvfs.so' nfs-ganesha-vfs 'lets that NFS server export a directory'
    want 'test -x /sbin/rpcbind' rpcbind 'that NFS server depends on it'
    want 'have chromium' chromium 'tests the dashboard'
    want 'test -d /usr/share/fonts/opentype/inter' fonts-inter 'the font of its screenshots'
    want 'have caddy' caddy 'tests docs/proxies.md'
    want 'test -x /usr/sbin/haproxy' haproxy 'tests docs/proxies.md'
    [ "$(uname -m)" != x86_64 ] || want 'have linux.uml' user-mode-linux 'tests the growth of a mounted ext4'
}

want_arm64() {
    want 'have qemu-system-aarch64' qemu-system-arm 'tests the plugin on an ARM64 kernel'
}

want_systemd() {
    want 'have qemu-system-x86_64' qemu-system-x86 'tests the plugin on a machine with systemd'
}

# Debian starts a service when its package is installed, unless this file forbids it.
policy=/usr/sbin/policy-rc.d
mark='# written by openebs: remove this file'
keep_services_down() {
    trap let_services_start EXIT
    trap 'exit 129' HUP
    trap 'exit 130' INT
    trap 'exit 143' TERM
    # Removes the file that an earlier run left behind when it was killed.
    ! grep -qsF "$mark" $policy || rm $policy
    [ ! -e $policy ] || mv $policy $policy.before-openebs
    printf '#!/bin/sh\n%s\nexit 101\n' "$mark" >$policy
    chmod 755 $policy
}
let_services_start() {
    rm -f $policy
    [ ! -e $policy.before-openebs ] || mv $policy.before-openebs $policy
}

install_missing() {
    [ -n "$missing" ] || return 0
    have apt-get || die "missing packages:$missing; this script can install them only on Debian" \
        'install these programs with the package manager of this system, then run the same command again'
    is_root || die "missing packages:$missing; only root can install them" \
        "run the same command as root, or run: apt-get install --no-install-recommends$missing"
    say "installing:$missing"
    export DEBIAN_FRONTEND=noninteractive
    refresh_lists
    log=$build/setup.log
    keep_services_down
    # shellcheck disable=SC2086 # one word per package
    apt-get -q -o DPkg::Lock::Timeout=300 install --yes --no-install-recommends $missing >>"$log" 2>&1 </dev/null || {
        tail -n 15 "$log" >&2
        die 'apt-get cannot install the Debian packages' \
            "fix the problem above, then run the same command again. To try only the installation, run: apt-get install --no-install-recommends$missing"
    }
    let_services_start
    trap - EXIT INT TERM
    # On a systemd host, the services of the packages for tests would start at the next boot.
    for unit in etcd docker-registry caddy haproxy nfs-ganesha rpcbind prometheus; do
        case " $missing " in *" $unit"*) ! [ -d /run/systemd/system ] || systemctl -q disable "$unit" || true ;; esac
    done
}

install_npm() {
    have npm || die 'npm is missing' 'install Node 20, 22 or 24 with npm, then run the same command again'
    stamp=$top/node_modules/.openebs-lock
    lock=$(hash_of package-lock.json)
    [ "$(cat "$stamp" 2>/dev/null)" != "$lock" ] || [ ! -x "$top/node_modules/.bin/node" ] || return 0
    if [ ! -x "$top/node_modules/.bin/node" ] ||
        [ -n "$(find "$top/package-lock.json" -newer "$top/node_modules/.package-lock.json")" ]; then
        say 'installing the npm packages (npm ci)'
        mkdir -p "$build"
        # npm's warnings about the version of Node do not matter, because the tests run with the Node of these packages.
        (cd "$top" && npm ci --ignore-scripts --no-audit --no-fund </dev/null >"$build/npm.log" 2>&1) || {
            cat "$build/npm.log" >&2
            die 'npm ci has failed' 'see the messages above; npm must reach its registry'
        }
        [ -x "$top/node_modules/.bin/node" ] || die "npm ci has not installed Node $node_version, which is an optional package" \
            'allow optional packages: npm config delete omit'
    fi
    printf '%s\n' "$lock" >"$stamp"
}

# Current Debian releases have no Consul. If the download fails, the tests that need a real agent are skipped.
fetch_consul() {
    consul=$cache/consul1.8.7
    [ ! -x "$consul/usr/bin/consul" ] || return 0
    say 'unpacking a Consul agent for the tests, from an old Debian release'
    mkdir -p "$cache"
    new=$consul.new.$$
    if (in_debian plugin/build/base/consul.sh "${new#"$top"/}") >"$build/consul.log" 2>&1; then
        rm -rf "$consul"
        mv "$new" "$consul"
        return 0
    fi
    rm -rf "$new"
    tail -n 3 "$build/consul.log" >&2
    say "cannot unpack a Consul agent (see $shown_build/consul.log): the tests that need it are skipped"
}

case $kind in
npm) ;;
check) want_check ;;
build) want_build ;;
up) want_build; want_up ;;
test) want_check; want_build; want_up; want_test ;;
campaign) want_check; want_build; want_up; want_test; want_campaign ;;
arm64) want_build; want_arm64 ;;
systemd) want_build; want_systemd ;;
*) die "setup.sh does not support '$kind'" 'usage: setup.sh npm | check | build | up | test | campaign | arm64 | systemd' ;;
esac
# Removes duplicates.
# shellcheck disable=SC2086 # one word per package
missing=$(printf '%s\n' $missing | sort -u | sed 's/^/ /' | tr -d '\n')
case $missing in ' ') missing= ;; esac
install_missing
install_npm
case $kind in test | campaign) fetch_consul ;; esac
