package CephDaemon;

# Runs one daemon of a replicated pool: the monitor (mon), the manager (mgr) or the OSD of this host (src/services/replication).
#
# INVARIANTS
# - With "format yes" in its spec, it creates the daemon's data, and never starts the daemon. Without that line, it never creates
#   data. So a missing file never leads to a format.
# - An OSD uses only a disk that begins with its UUID. After a reboot, the name of a device may belong to another disk.
# - A new spec restarts the daemon only if its "start" has changed. So an upgrade of the plugin restarts nothing.
# - On shutdown it goes on while a stopping host still has a volume of the pool mounted (RbdInitiator.pm), for at most "drain" seconds.
use strict;
use warnings;
use parent -norequire, 'Role';
use Role qw(accepts_connections coded line_of now);

my $DATA_DIR = '/data';
my $MAX_RETRY_SECONDS = 20;
# After repeated crashes, a daemon is ready when it has run for the first time, and its crashes are forgotten after the second.
my ($PROBATION_SECONDS, $RECOVERED_SECONDS) = (10, 60);
# Hosts that one UPS stops do not get their signals at the same moment.
my $QUIET_SECONDS = 5;
my $QUIT_SECONDS = 10;
my $RESERVE_BYTES = 256 * 2**20;

# Each makes the directory "new", and ends by giving it the name "store".
my %FORMAT = (
    mon => <<'END',
rm -rf new
monmaptool --clobber --create --fsid "$FSID" "$@" /run/monmap
ceph-mon -i "$ID" --mkfs --monmap /run/monmap --mon-data "$PWD/new"
END
    # BlueStore repeats its label at these places, where an earlier attempt may have left one.
    osd => <<'END',
rm -rf new
mkdir new
ln -s /run/disk new/block
dd if=/dev/zero of=/run/disk bs=64K count=1 seek=60 oflag=seek_bytes conv=notrunc,fsync status=none
for gib in 1 10 100 1000; do
    [ $((gib << 30)) -ge "$SIZE" ] || dd if=/dev/zero of=/run/disk bs=4K count=1 seek=$((gib << 18)) conv=notrunc,fsync status=none
done
ceph-osd -i "$ID" --mkfs --no-mon-config --osd-uuid "$UUID" --osd-data "$PWD/new"
END
);
my $COMMIT = <<'END';
echo "$START" >new/start
sync new/start new
mv new store
sync .
END

# What a new "start" means: other addresses of the monitors, or a larger disk.
my %ADJUST = (
    mon => <<'END',
ceph-mon -i "$ID" --extract-monmap /run/monmap
for name in $(monmaptool --print /run/monmap | sed -n 's/^[0-9]*: .* mon\.//p'); do monmaptool --rm "$name" /run/monmap; done
monmaptool "$@" /run/monmap
ceph-mon -i "$ID" --inject-monmap /run/monmap
END
    osd => <<'END',
ceph-bluestore-tool bluefs-bdev-expand --path "$PWD/store"
END
);
my $NOTE_START = <<'END';
echo "$START" >store/start.new
sync store/start.new
mv store/start.new store/start
sync store
END

sub set_data_dir { ($DATA_DIR) = @_; return }    # for tests

sub apply_spec {
    my ($self) = @_;
    my $spec = $self->{spec} = $self->read_spec('host', 'monitor');
    $self->{role} = "ceph-$spec->{daemon}";
    return if $self->{daemon} && $self->{started_as} eq $spec->{start};
    $self->stop_daemon;
    $self->{retry_at} = 0;
    $self->set_state('starting') if !$self->{terminating};
    return;
}

sub tick {
    my ($self) = @_;
    for my $child (qw(script daemon)) {
        next if !$self->{$child} || !$self->reaped($self->{$child});
        $self->{$child} = undef;
        $self->note_crash if $child eq 'daemon' || $self->{exit_code} != 0;
    }
    return if $self->{terminating} || $self->{script};
    return $self->watch_daemon if $self->{daemon};
    $self->start_next if now() >= ($self->{retry_at} // 0);
    return;
}

sub watch_daemon {
    my ($self) = @_;
    my $seconds = now() - $self->{started_at};
    $self->set_state('ready') if ($self->{crashes} // 0) <= 1 || $seconds >= $PROBATION_SECONDS;
    return if $seconds < $RECOVERED_SECONDS;
    $self->{crashes} = 0;
    $self->keep_reserve;
    return;
}

sub start_next {
    my ($self) = @_;
    my ($daemon, $id, $start) = @{ $self->{spec} }{qw(daemon id start)};
    my $has_data = -d "$DATA_DIR/store";
    $self->{retry_at} = now() + 1;
    $self->link_disk if $daemon eq 'osd';
    if ($self->{spec}{format}) {
        return $has_data ? $self->set_state('ready') : $self->run_script($FORMAT{$daemon} . $COMMIT);
    }
    if ($daemon ne 'mgr') {
        die coded('file_missing', 'its data is missing') if !$has_data;
        my $last = line_of("$DATA_DIR/store/start");
        return $self->run_script($ADJUST{$daemon} . $NOTE_START) if $last ne '' && $last ne $start;
    }
    # Otherwise the daemons of all starts would have the same address in Ceph, because the process IDs of a container repeat.
    local @ENV{qw(CEPH_CONF CEPH_USE_RANDOM_NONCE)} = ($self->secret_path('ceph.conf'), 1);
    @{$self}{qw(started_at started_as)} = (now(), $start);
    $self->{daemon} = $self->spawn("ceph-$daemon", '--foreground', '--id', $id);
    return;
}

sub run_script {
    my ($self, $script) = @_;
    my $spec = $self->{spec};
    local @ENV{qw(CEPH_CONF FSID ID SIZE START UUID)} =
        ($self->secret_path('ceph.conf'), map { $_ // '' } @{$spec}{qw(fsid id size start uuid)});
    my @monitors = map { ('--addv', split / /) } @{ $spec->{monitor} };
    $self->{retry_at} = 0;
    $self->{script} = $self->spawn('sh', '-ec', "cd $DATA_DIR\n$script", 'sh', @monitors);
    return;
}

sub link_disk {
    my ($self) = @_;
    my ($disk, $uuid) = @{ $self->{spec} }{qw(disk uuid)};
    my $label = "bluestore block device\n$uuid\n";
    open my $file, '<', $disk or die coded('file_missing', "its disk cannot be opened: $!");
    defined sysread $file, my $found, length $label or die coded('file_missing', "its disk cannot be read: $!");
    close $file;
    die coded('file_missing', 'its disk has other data than that of the pool') if $found ne $label;
    unlink '/run/disk';
    symlink $disk, '/run/disk' or die "cannot link /run/disk: $!\n";
    return;
}

sub note_crash {
    my ($self) = @_;
    my $crashes = ++$self->{crashes};
    # The usual cause for a monitor is a full disk.
    unlink "$DATA_DIR/reserve";
    $self->{retry_at} = now() + ($crashes**2 < $MAX_RETRY_SECONDS ? $crashes**2 : $MAX_RETRY_SECONDS);
    $self->set_state('error', "it has stopped ($self->{exit_text}), and is being restarted") if !$self->{terminating};
    return;
}

# Keeps space that the monitor gets when its disk is full.
sub keep_reserve {
    my ($self) = @_;
    return if $self->{spec}{daemon} ne 'mon' || -e "$DATA_DIR/reserve" || now() < ($self->{reserve_at} // 0);
    $self->{reserve_at} = now() + $RECOVERED_SECONDS;
    my $script = <<'SHELL';
[ $(($(stat -f -c "%a * %S" .))) -lt $((4 * $1)) ] || fallocate --length "$1" reserve
SHELL
    $self->{children}{reserve} = $self->spawn('sh', '-ec', "cd $DATA_DIR\n$script", 'sh', $RESERVE_BYTES)
        if !$self->is_running('reserve');
    return;
}

sub pause_seconds {
    my ($self) = @_;
    return $self->{terminating} || $self->{state} eq 'error' ? 0.5 : $self->SUPER::pause_seconds;
}

sub status {
    my ($self) = @_;
    return (crashes => \($self->{crashes} // 0));
}

sub drained {
    my ($self) = @_;
    return 1 if !$self->{daemon};
    my $spec = $self->{spec};
    $self->{needed_at} = now() if !defined $self->{needed_at} || grep { accepts_connections($_, $spec->{port}) } @{ $spec->{host} };
    return now() - $self->{needed_at} >= $QUIET_SECONDS;
}

sub stop_daemon {
    my ($self) = @_;
    my $daemon = delete $self->{daemon} or return;
    $self->end_child($daemon, $QUIT_SECONDS) or $self->say_log("the daemon did not stop within $QUIT_SECONDS s: killed it");
    return;
}

# A script ends with the container, and runs again at the next start.
sub shut_down { my ($self) = @_; return $self->stop_daemon }

1;
