#!/bin/sh
# Builds an x86-64 machine for QEMU, for tests: FOLDER/{disk.img,vmlinuz,initrd}. Unlike the other recipes, it installs its
# packages, so that systemd, AppArmor and Docker have Debian's defaults. The machine has no Node.
# usage: systemd-machine.sh FOLDER   (as root, in Debian; see plugin/lib.sh in_debian)
. "$(dirname "$0")/common.sh"

output=$1
tree=$output/root
rm -rf "$output"
mkdir -p "$output"
packages=systemd-sysv,dbus,udev,e2fsprogs,zstd,linux-image-cloud-amd64,apparmor,docker.io,docker-cli,docker-compose,busybox-static,curl
mmdebstrap --quiet --variant=minbase --mode=root --architectures="$ARCH" --aptopt='Acquire::Retries "3"' --include=$packages \
    trixie "$tree"

echo debian >"$tree/etc/hostname"
echo '127.0.0.1 localhost debian' >"$tree/etc/hosts"
: >"$tree/etc/resolv.conf"
echo '/dev/vda / ext4 errors=remount-ro 0 1' >"$tree/etc/fstab"

# The addresses of QEMU's user network, in which 10.0.2.2 is the machine that runs QEMU.
cat >"$tree/etc/systemd/network/qemu.network" <<END
[Match]
Driver=virtio_net

[Network]
Address=10.0.2.15/24
Gateway=10.0.2.2
END
mkdir -p "$tree/etc/docker"
echo '{ "insecure-registries": ["10.0.2.2/32"] }' >"$tree/etc/docker/daemon.json"

# Each connection to port 23 gets a shell of root, so QEMU must not forward that port to a network that others can reach.
cat >"$tree/etc/systemd/system/shell.socket" <<END
[Socket]
ListenStream=23
Accept=yes

[Install]
WantedBy=sockets.target
END
cat >"$tree/etc/systemd/system/shell@.service" <<END
[Service]
ExecStart=-/bin/sh
StandardInput=socket
Environment=HOME=/root
END
chroot "$tree" systemctl --quiet enable systemd-networkd.service shell.socket

cp "$tree"/boot/vmlinuz-* "$output/vmlinuz"
cp "$tree"/boot/initrd.img-* "$output/initrd"
# Without these options, the emulated kernel would write the empty tables.
mke2fs -q -t ext4 -E lazy_itable_init=0,lazy_journal_init=0 -d "$tree" "$output/disk.img" 32G
rm -rf "$tree"
