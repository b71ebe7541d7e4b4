package Initiator;

# Makes the LUN of a volume available as a block device of the host. qemu-storage-daemon logs in with libiscsi and exports the
# LUN as a file over FUSE; a loop device with direct I/O is attached to that file.
#
# INVARIANTS
# - The role reports a device only when it is at least as large as the record says. Until the target is ready, the exported file has size 0,
#   and a mount of it would fail permanently.
# - libiscsi reconnects for ever (timeout=0). So a restart of the target delays I/O, but causes no errors.
# - On shutdown it detaches the loop device lazily, and keeps serving until the last user has closed the device.
use strict;
use warnings;
use parent -norequire, 'Role';
use Role qw(boot_id connect_to is_port_closed keep_buffers line_of now nap);
use Fcntl qw(SEEK_END);

my $DEVICE_FILE = '/spec/device';    # records the loop device that was attached last
# Built from trim.c, reconnect.c and login.c.
my $LIBRARIES = join ':', map { "/usr/local/lib/openebs/libopenebs-$_.so" } qw(trim reconnect login);
my $MONITOR = '/run/qmp';    # the socket on which QEMU takes commands
my $FUSE_CONTROL = '/run/fusectl';
my $QUEUE_DEPTH = 64;
my $LOOP_SET_CAPACITY = 0x4C07;
# The kernel remembers the size of the exported file for a second.
my $SIZE_SECONDS = 10;
my $LOOP_TRIES = 50;
my $RETRY_SECONDS = 0.1;
my $MAX_RETRY_SECONDS = 2;
my $QUIT_SECONDS = 10;
my $WAKE_SECONDS = 5;
my $QUICK_SECONDS = 0.1;
# Exit codes of QEMU if the target refuses it (login.h).
my ($REPLACED, $IN_USE) = (70, 71);
my $SAME_ID = 'another host with the same node ID';    # the plugin adds the remedy (attach.ts)
# Longer than a target waits for a host that has crashed (writer.c).
my $REFUSED_SECONDS = 18;

sub apply_spec {
    my ($self) = @_;
    $self->{spec} = $self->read_spec;
    for my $need (['/dev/fuse', 'fuse'], ['/dev/loop-control', 'loop']) {
        my ($device, $module) = @{$need};
        -e $device or die "this host has no $device: load the kernel module $module (modprobe $module)\n";
    }
    $self->detach_dead_device if !$self->{device};
    return;
}

# If this role was killed with SIGKILL, its loop device stays bound for ever to an export that does not exist any more. This
# detaches the device that is noted in $DEVICE_FILE, but only if no other program has reused it since:
# - The backing device must be that of the record, or unreadable (ENOTCONN).
# - Since Linux 5.15, the kernel numbers each use of a loop device (diskseq). The number and the boot must be those of the record.
#   That alone is not enough: some kernels before 6.5 never change the number.
# - "wanted" in the record: the role was killed before it could record more. The device must be attached to this role's export.
sub detach_dead_device {
    my ($self, $device_file) = @_;
    $device_file //= $DEVICE_FILE;
    open my $file, '<', $device_file or return;
    my ($device, $recorded, $sequence, $boot) = split ' ', <$file> // '';
    close $file;
    return if ($device // '') !~ m{\A/dev/loop\d+\z} || !defined $recorded;
    my $sys = '/sys/block/' . substr $device, 5;
    my $backing = backing_device($device);
    my $is_same_use = !defined $boot || ($sequence eq line_of("$sys/diskseq") && $boot eq boot_id());
    my $is_ours = $recorded eq 'wanted' ? $sequence eq boot_id() && $self->sits_on_export($sys)
        : $is_same_use && ($backing eq '' || $backing eq $recorded);
    if ($is_ours && is_bound($sys)) {
        system 'losetup', '--detach', $device;
        $self->say_log("detached $device, which a killed initiator had left behind");
    }
    unlink $device_file;
    return;
}

sub is_bound { my ($sys) = @_; return -e "$sys/loop/backing_file" }

# Returns the device number of the file system that contains the backing file, for example "0:57".
sub backing_device {
    my ($device) = @_;
    my $number = `losetup --noheadings --list --output BACK-MAJ:MIN $device 2>/dev/null` // '';
    $number =~ s/\s+//g;
    return $number;
}

# A target that was asleep starts at the same time as this role. A login that fails would cost a new QEMU and a pause.
sub waits_for_target {
    my ($self) = @_;
    $self->{wait_until} //= now() + $WAKE_SECONDS;
    return 0 if now() >= $self->{wait_until};
    return 1 if is_port_closed($self->{spec}{portal} =~ /\A\[?(.*?)\]?:(\d+)\z/);
    $self->{wait_until} = 0;
    return 0;
}

# The plugin recognizes the loop device of a volume by this path (initiators.ts).
sub export_file { my ($self) = @_; return "/run/lun-$self->{spec}{volume}" }

sub start_qemu {
    my ($self) = @_;
    my $spec = $self->{spec};
    my $lun = join ',', 'driver=iscsi', 'node-name=lun', 'transport=tcp', "portal=$spec->{portal}",
        "target=$spec->{iqn}", 'lun=1', "initiator-name=$spec->{initiator}", "user=$spec->{user}",
        'password-secret=chap', 'timeout=0', 'discard=unmap';
    local $ENV{LD_PRELOAD} = $LIBRARIES;
    local $ENV{GLIBC_TUNABLES} = keep_buffers();
    $self->spawn_qemu('--object', 'secret,id=chap,file=' . $self->secret_path($spec->{secret}), '--blockdev', $lun);
    return;
}

# @source are the arguments that define the node "lun".
sub spawn_qemu {
    my ($self, @source) = @_;
    my $export = $self->export_file;
    open my $file, '>>', $export or die "cannot create $export: $!\n";
    close $file;
    $self->{qemu} = $self->spawn('qemu-storage-daemon',
        '--chardev', "socket,id=monitor,path=$MONITOR,server=on,wait=off",
        '--monitor', 'chardev=monitor',
        @source,
        '--export', "type=fuse,id=export,node-name=lun,mountpoint=$export,writable=on,growable=off,allow-other=off");
    return;
}

# By default, the kernel gives a FUSE export only 12 requests at a time, which limits a volume on a slow network or disk.
sub deepen_queue {
    my ($self, $device_number) = @_;
    mkdir $FUSE_CONTROL;
    system 'mount', '-t', 'fusectl', 'fusectl', $FUSE_CONTROL if !mounted($FUSE_CONTROL);
    # The name of a connection is the minor number of its file system.
    my $connection = "$FUSE_CONTROL/" . (($device_number & 0xff) | ($device_number >> 12 & 0xfff00));
    for my $limit ([max_background => $QUEUE_DEPTH], [congestion_threshold => $QUEUE_DEPTH * 3 / 4]) {
        my ($name, $value) = @{$limit};
        next if (line_of("$connection/$name") || 0) >= $value;
        open my $file, '>', "$connection/$name" or return $self->say_log("cannot raise $name of FUSE: $!");
        print {$file} "$value\n";
        close $file;
    }
    return;
}

sub attach_loop {
    my ($self) = @_;
    my $export = $self->export_file;
    my $sector_bytes = int($self->{spec}{sector} // 512);
    my ($device, $output, $tries) = ('', '', 0);
    while (1) {
        chomp($device = `losetup --find 2>&1`);
        $device =~ m{\A/dev/loop\d+\z} or die "cannot find a loop device: $device\n";
        note_device($device, 'wanted', boot_id());
        chomp($output = `losetup --direct-io=on --sector-size $sector_bytes $device $export 2>&1`);
        last if $? == 0;
        # Another program may have taken the device meanwhile.
        die "cannot attach a loop device: $output\n" if ++$tries == $LOOP_TRIES;
        select undef, undef, undef, rand 0.02;
    }
    my $sys = '/sys/block/' . substr $device, 5;
    my $sequence = line_of("$sys/diskseq");
    note_device($device, backing_device($device) || '-', $sequence eq '' ? () : ($sequence, boot_id()));
    @{$self}{qw(device sys)} = ($device, $sys);
    return;
}

sub note_device {
    my @line = @_;
    open my $device_file, '>', "$DEVICE_FILE.new" or die "cannot save the name of the loop device in /var/lib/openebs/containers: $!\n";
    print {$device_file} "@line\n" and close $device_file or die "cannot save the name of the loop device in /var/lib/openebs/containers: $!\n";
    rename "$DEVICE_FILE.new", $DEVICE_FILE or die "cannot save the name of the loop device in /var/lib/openebs/containers: $!\n";
    return;
}

# Returns true while the loop device is attached to the export. A lazy detach takes effect when its last user closes it.
sub is_loop_attached {
    my ($self) = @_;
    return $self->{sys} && $self->sits_on_export($self->{sys});
}

sub sits_on_export {
    my ($self, $sys) = @_;
    my $export = $self->export_file;
    return line_of("$sys/loop/backing_file") =~ m{\Q$export\E};
}

sub detach_loop {
    my ($self) = @_;
    return if !$self->{device};
    system 'losetup', '--detach', $self->{device};
    return;
}

# Only for its own device: an earlier one may still be mounted.
sub hold {
    my ($self, $client, @mount) = @_;
    return $self->SUPER::hold($client, @mount) if !@mount || $mount[0] eq ($self->{device} // '');
    return syswrite $client, "this container does not serve $mount[0]\n";
}

# In a process of its own, because QEMU waits for the target.
sub grow {
    my ($self, $client, $bytes) = @_;
    if ($self->is_running('grow')) {
        syswrite $client, "2 an earlier request still waits for the host that stores the data\n";
        return;
    }
    return if !$self->is_new_child('grow');
    syswrite $client, eval { $self->grow_export($bytes); $self->grow_loop; 1 } ? "0 \n" : "1 $@";
    exit 0;
}

# QEMU asks the target for the size of the LUN, and fails if that is smaller than $bytes. It writes nothing.
sub grow_export {
    my ($self, $bytes) = @_;
    my $monitor = connect_to($MONITOR) or die "qemu-storage-daemon does not answer: $!\n";
    syswrite $monitor, qq({"execute":"qmp_capabilities"}\n);
    syswrite $monitor, qq({"execute":"block_resize","arguments":{"node-name":"lun","size":$bytes},"id":"grow"}\n);
    my $answer = '';
    $answer = <$monitor> // die "qemu-storage-daemon has stopped\n" while $answer !~ /"id": "grow"/;
    close $monitor;
    die "the target does not serve $bytes bytes yet\n" if $answer =~ /"error"/;
    $self->await_export_size($bytes);
    return;
}

# Waits until the kernel has taken over the new size of the exported file: before that, a read of the new part fails. The kernel
# ignores a size that arrives during a write. stat(2) reports that size all the same, and only lseek(2) shows the one that counts.
sub await_export_size {
    my ($self, $bytes) = @_;
    my $deadline = now() + $SIZE_SECONDS;
    open my $export, '<', $self->export_file or die "cannot open the export of qemu-storage-daemon: $!\n";
    while ((sysseek($export, 0, SEEK_END) // 0) < $bytes) {
        die "the kernel does not know the size of $bytes bytes yet\n" if now() > $deadline;
        nap(0.01);
    }
    close $export;
    return;
}

sub grow_loop {
    my ($self) = @_;
    $self->is_loop_attached or die "this container has no device\n";
    open my $device, '<', $self->{device} or die "cannot open $self->{device}: $!\n";
    ioctl $device, $LOOP_SET_CAPACITY, 0 or die "cannot extend $self->{device}: $!\n";
    close $device;
    return;
}

sub tick {
    my ($self) = @_;
    $self->handle_qemu_exit if $self->{qemu};
    return if $self->{terminating} || $self->{abandoned} || $self->{refused};
    if (!$self->{qemu}) {
        return if now() < ($self->{retry_at} // 0);
        $self->{tick_seconds} = 0.03;
        return if $self->waits_for_target;
        $self->start_qemu;
        $self->{started_at} = now();
    }
    if ($self->{device}) {
        return if $self->is_loop_attached;
        # Somebody has detached the device (losetup -d), and its last user has closed it. The export still works.
        $self->{device} = $self->{sys} = undef;
        $self->set_state('starting', 'another program has detached the loop device: attaching a new one');
    }
    my ($device_number, $size) = (stat $self->export_file)[0, 7];
    # Checks often while QEMU starts, because every mount waits for it. If that takes long, the host is busy, and checks only delay it.
    $self->{tick_seconds} = now() - $self->{started_at} < $QUICK_SECONDS ? 0.005 : 0.025;
    return if !$size;
    if ($size < $self->{spec}{size}) {
        $self->set_state('error', $self->too_small($size));
        # The target may be about to grow, and QEMU reads the size at its start.
        $self->end_child($self->{qemu}, $QUIT_SECONDS);
        @{$self}{qw(qemu retry_at tick_seconds)} = (undef, now() + $MAX_RETRY_SECONDS, undef);
        return;
    }
    $self->deepen_queue($device_number);
    $self->attach_loop;
    $self->{tick_seconds} = undef;
    $self->{failures} = 0;
    $self->set_state('ready');
    return;
}

sub too_small {
    my ($self, $bytes) = @_;
    return "the target serves $bytes bytes, but the volume's record says $self->{spec}{size} bytes";
}

# Another host has taken over the volume. Programs that still use the device get I/O errors, instead of waiting for ever for a
# target that rejects this host.
sub abandon {
    my ($self) = @_;
    $self->{abandoned} = 1;
    if ($self->{qemu}) {
        kill 'KILL', $self->{qemu};
        waitpid $self->{qemu}, 0;
        $self->{qemu} = undef;
    }
    $self->detach_loop;
    $self->{device} = $self->{sys} = undef;
    my $export = $self->export_file;
    system 'umount', '-l', $export if mounted($export);
    $self->set_state('error', 'another host has taken over the volume');
    return;
}

sub handle_qemu_exit {
    my ($self) = @_;
    return if !$self->reaped($self->{qemu});
    $self->{qemu} = undef;
    my $had_device = defined $self->{device};
    # Without the daemon, the device returns I/O errors until the volume is mounted again.
    $self->detach_loop;
    $self->{device} = $self->{sys} = undef;
    # A killed daemon leaves a dead mount behind, with which the next daemon could not start.
    my $export = $self->export_file;
    system 'umount', '-l', $export if mounted($export);
    my $failures = $self->{failures} = ($self->{failures} // 0) + 1;
    my $wait = $RETRY_SECONDS * 2**($failures > 6 ? 6 : $failures - 1);
    $self->{retry_at} = now() + ($wait > $MAX_RETRY_SECONDS ? $MAX_RETRY_SECONDS : $wait);
    $self->{tick_seconds} = undef;
    $self->report_qemu_exit($had_device);
    return;
}

sub report_qemu_exit {
    my ($self, $had_device) = @_;
    return if $self->is_refused;
    my $code = $had_device && $self->{exit_code} == $REPLACED ? 'same_node_id' : undef;
    $self->set_state($had_device ? 'error' : 'starting', $self->why_qemu_ended($had_device), $code);
    return;
}

sub why_qemu_ended {
    my ($self, $had_device) = @_;
    my ($code, $exit_text) = @{$self}{qw(exit_code exit_text)};
    return 'the target waits until the last initiator is certainly gone: retrying' if $code == $IN_USE;
    return "cannot log in to the target at $self->{spec}{portal} ($exit_text): retrying" if !$had_device;
    my $why = $code == $REPLACED ? "$SAME_ID has taken the volume over" : "qemu-storage-daemon has stopped ($exit_text)";
    return "$why: containers that use the volume get I/O errors. Stop all of them, then start them again";
}

# Returns true after another host has used this host's account for so long that it must be alive: this host is a copy of it, or
# the reverse. Then this role stops trying. Otherwise it would get the volume as soon as the other host restarts.
sub is_refused {
    my ($self) = @_;
    if ($self->{exit_code} != $IN_USE) {
        $self->{refused_since} = undef;
        return 0;
    }
    $self->{refused_since} //= now();
    return 0 if now() - $self->{refused_since} < $REFUSED_SECONDS;
    $self->{refused} = 1;
    $self->set_state('error', "$SAME_ID is using the volume", 'same_node_id');
    return 1;
}

sub mounted {
    my ($where) = @_;
    open my $file, '<', '/proc/self/mounts' or return 1;
    my $found = grep { (split / /)[1] eq $where } <$file>;
    close $file;
    return $found;
}

sub status {
    my ($self) = @_;
    return (device => $self->{state} eq 'ready' || $self->{state} eq 'draining' ? $self->{device} : undef);
}

sub drained {
    my ($self) = @_;
    $self->{tick_seconds} = 0.01;
    if (!$self->{detaching}) {
        $self->{detaching} = 1;
        $self->detach_loop;
    }
    return !$self->is_loop_attached;
}

sub shut_down {
    my ($self) = @_;
    unlink $DEVICE_FILE if !$self->is_loop_attached;
    return if !$self->{qemu};
    $self->end_child($self->{qemu}, $QUIT_SECONDS)
        or $self->say_log("qemu-storage-daemon did not stop within $QUIT_SECONDS s: killed it");
    return;
}

1;
