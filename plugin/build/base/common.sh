# Functions to build a small root file system from Debian packages. Sourced by the recipes (image.sh, plugin.sh, ...). POSIX sh.
# shellcheck shell=sh disable=SC2034 # the scripts that source this file use its variables
#
# The packages are unpacked, not installed: no maintainer script runs, and nothing is mounted. So the recipes work as root on a
# Debian host and in an ordinary container without capabilities, and the result depends only on the packages. This file creates
# what the maintainer scripts would have created, as far as it is needed: accounts, certificates and the linker's cache.
#
# Then it removes everything that is not needed: programs that are not in the recipe's list, and libraries that no remaining
# program links to. Libraries that are only loaded at run time (modules) must be named in keep_modules. The smoke tests at the
# end of each recipe detect missing ones.
set -eu
umask 022

[ "$(id -u)" = 0 ] || { echo 'error: unpacking a root file system needs root' >&2; exit 1; }

# For shell scripts, and for people who use `docker exec`.
basic_programs='sh dash cat ls cp mv rm mkdir rmdir ln chmod chown touch truncate readlink realpath stat du df dd
    sync head tail sort uniq cut tr wc od seq sed grep tee env id uname date sleep timeout true false test [ echo
    printf basename dirname mktemp sha256sum md5sum cksum ldconfig mount umount mountpoint findmnt losetup blkid
    lsblk blockdev blkdiscard fstrim fallocate'

# unpack TREE PACKAGE...: unpacks packages of Debian trixie.
unpack() {
    tree=$1
    shift
    unpack_from trixie "$*" 'deb http://deb.debian.org/debian trixie main' \
        'deb http://deb.debian.org/debian trixie-updates main' \
        'deb http://deb.debian.org/debian-security trixie-security main'
}

# unpack_from SUITE PACKAGES ARGUMENT...: unpacks into $tree. The arguments are sources of apt, or options of mmdebstrap.
unpack_from() {
    suite=$1
    packages=$(echo "$2" | tr -s ' \n' ',')
    shift 2
    rm -rf "$tree"
    mkdir -p "$(dirname "$tree")"
    mmdebstrap --quiet --variant=extract --mode=root --architectures="$ARCH" --aptopt='APT::Install-Recommends "false"' \
        --aptopt='Acquire::Retries "3"' --skip=cleanup/apt/cache --include="$packages" "$suite" "$tree" "$@"
    mkdir "$tree/.packages"
    for file in "$tree"/var/cache/apt/archives/*.deb; do note_package "$file"; done
    rm -r "$tree/var/cache/apt"
    libs=$(cd "$tree" && echo usr/lib/*-linux-gnu*)
    loader=/$(cd "$tree" && ls usr/lib64/ld-*.so* usr/lib/ld-*.so* 2>/dev/null | head -n 1)
    make_accounts
}

# note_package FILE: keeps the description and the list of files of a package from $suite, for write_package_database.
note_package() {
    control=${1##*/}
    control=$tree/.packages/${control%%_*}
    rm -rf "$control"
    dpkg-deb --control "$1" "$control"
    printf 'Status: install ok installed\nSuite: %s\n' "$suite" >>"$control/control"
}

# Writes the database that scanners and plugin/release/sbom.ts read, in the layout of distroless images. It has only the packages of
# which more than the licence remains. Call it last.
write_package_database() {
    database=$tree/var/lib/dpkg/status.d
    mkdir -p "$database"
    for control in "$tree"/.packages/*; do
        package=${control##*/}
        [ -e "$control/md5sums" ] || continue
        while read -r sum file; do
            case $file in usr/share/doc/*) ;; *) [ ! -e "$tree/$file" ] || printf '%s  %s\n' "$sum" "$file" ;; esac
        done <"$control/md5sums" >"$database/$package.md5sums"
        [ -s "$database/$package.md5sums" ] || rm "$database/$package.md5sums"
        if [ -e "$database/$package.md5sums" ] || [ "$package" = "${merged_package:-}" ]; then
            cp "$control/control" "$database/$package"
        fi
    done
    rm -r "$tree/.packages"
}

make_accounts() {
    cp "$tree/usr/share/base-passwd/passwd.master" "$tree/etc/passwd"
    cp "$tree/usr/share/base-passwd/group.master" "$tree/etc/group"
    printf 'passwd: files\ngroup: files\nhosts: files dns\n' >"$tree/etc/nsswitch.conf"
    # Empties the files that mmdebstrap copies from the build host.
    for file in resolv.conf hostname; do
        : >"$tree/etc/$file"
        chmod 644 "$tree/etc/$file"
    done
}

# keep_programs PROGRAM...: removes all other programs in bin, sbin and libexec, including all set-uid programs.
keep_programs() {
    keep=" $(echo "$*" | tr -s ' \n' ' ') "
    for file in "$tree"/usr/bin/* "$tree"/usr/sbin/*; do
        case "$keep" in *" ${file##*/} "*) ;; *) rm -f "$file" ;; esac
    done
    rm -rf "$tree/usr/libexec"
    for program in $keep; do
        [ -e "$tree/usr/bin/$program" ] || [ -e "$tree/usr/sbin/$program" ] ||
            { echo "error: none of the unpacked packages contains the program $program" >&2; exit 1; }
    done
}

remove_unused_files() {
    for dir in boot dev home media mnt opt proc run srv sys tmp root var usr/games usr/include usr/src usr/local \
        usr/lib/systemd usr/lib/udev usr/lib/tmpfiles.d usr/lib/sysusers.d usr/lib/init usr/lib/lsb usr/lib/python3 \
        usr/lib/dpkg usr/lib/apt etc/apt etc/dpkg etc/systemd etc/init.d etc/cron.d etc/logrotate.d etc/pam.d \
        etc/security etc/perl; do
        rm -rf "${tree:?}/$dir"
    done
    rm -rf "$tree"/etc/rc?.d "$tree"/usr/lib/python3.*
    # Licences require that their texts are distributed too.
    find "$tree/usr/share" -mindepth 1 -maxdepth 1 ! -name doc ! -name common-licenses -exec rm -rf {} +
    find "$tree/usr/share/doc" -type f ! -name copyright -delete
    find "$tree/usr/share/doc" -type d -empty -delete
    mkdir -p "$tree/dev" "$tree/proc" "$tree/run" "$tree/sys" "$tree/root" "$tree/mnt" "$tree/var/lib" "$tree/tmp"
    chmod 1777 "$tree/tmp"
    ln -s /run "$tree/var/run"
}

# Like remove_unused_files, but keeps the certificate authorities, in the single file that OpenSSL and Node read.
remove_unused_files_except_certificates() {
    certificates=$(mktemp)
    find "$tree/usr/share/ca-certificates" -name '*.crt' | LC_ALL=C sort | xargs cat >"$certificates"
    remove_unused_files
    mkdir -p "$tree/etc/ssl/certs"
    mv "$certificates" "$tree/etc/ssl/certs/ca-certificates.crt"
    chmod 644 "$tree/etc/ssl/certs/ca-certificates.crt"
    # Its content remains, although none of its files does.
    merged_package=ca-certificates
}

# keep_modules DIR...: removes all other folders below the library folder.
keep_modules() {
    for dir in "$tree/$libs"/*/; do
        name=$(basename "$dir")
        case " $* " in *" $name "*) ;; *) rm -rf "$dir" ;; esac
    done
}

# Libraries that are loaded at run time, by glibc or by Node.
runtime_libraries='libgcc_s.so libnss_files.so libnss_dns.so libresolv.so'

# remove_unused_libraries [DIR...]: the modules below these further folders keep their libraries too.
remove_unused_libraries() {
    {
        find "$tree/usr/bin" "$tree/usr/sbin" -type f
        find "$tree/$libs" "$@" -mindepth 2 -type f -name '*.so*'
    } |
        while IFS= read -r file; do
            chroot "$tree" "$loader" --list "${file#"$tree"}" 2>/dev/null || true
        done | sed -n 's/.*=> \(\/[^ ]*\) .*/\1/p' | sed 's,.*/,,' | sort -u >"$tree/needed"
    for lib in $runtime_libraries; do
        (cd "$tree/$libs" && ls -d "$lib"*) >>"$tree/needed"
    done
    while IFS= read -r lib; do
        link=$(readlink "$tree/$libs/$lib") && echo "${link##*/}"
    done <"$tree/needed" >"$tree/targets" || true
    for file in "$tree/$libs"/*; do
        [ -d "$file" ] && [ ! -L "$file" ] && continue
        grep -qxF "${file##*/}" "$tree/needed" "$tree/targets" || [ "/$libs/${file##*/}" = "$loader" ] ||
            case "${file##*/}" in ld-linux*) ;; *) rm -f "$file" ;; esac
    done
    rm "$tree/needed" "$tree/targets"
    chroot "$tree" /usr/sbin/ldconfig
}

# The smoke tests need a few devices. The finished tree has none, because the Docker engine mounts /dev.
with_devices() {
    rm -rf "${tree:?}/dev"
    mkdir "$tree/dev"
    for device in null:3 zero:5 urandom:9; do mknod -m 666 "$tree/dev/${device%:*}" c 1 "${device#*:}"; done
}
without_devices() { rm -f "$tree"/dev/*; }

# smoke PROGRAM ARGS...: checks that the program starts in the finished tree.
smoke() {
    out=$(chroot "$tree" "$@" 2>&1) || { echo "error: '$*' fails in the finished tree: $out" >&2; exit 1; }
}
