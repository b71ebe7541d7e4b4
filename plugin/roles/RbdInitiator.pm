package RbdInitiator;

# Makes an RBD image of Ceph available as a block device of the host. It is an initiator whose QEMU uses librbd instead of libiscsi.
#
# INVARIANTS
# - QEMU exports the image only after it has cut off the previous user, and has the exclusive lock (lock.c).
# - librbd waits for ever. So a Ceph that is unreachable, slow or full delays I/O, but causes no errors.
# - Only a role that is stopping gives up, after Ceph has answered nothing for half of the drain time. The waiting writes then fail.
# - This role stops trying after the image has shown a later epoch, or a live user of the same one. Otherwise a copy of a host would
#   get the volume as soon as the original is silent for a moment.
# - While it stops, it listens on the "drainport" of a replicated pool. That keeps the pool's daemons running if their hosts stop too.
use strict;
use warnings;
use parent 'Initiator';
use Role qw(line_of listen_on now);

my $LIBRARIES = join ':', map { "/usr/local/lib/openebs/libopenebs-$_.so" } qw(reopen lock queue);
# The addresses that the monitors have now, for reopen.c.
my $MONITORS_FILE = '/run/monitors';
# Exit codes of QEMU (lock.c), and what the plugin gets for them (role-client.ts).
my %CODES = (72 => 'later_epoch', 73 => 'file_missing');
my $IN_USE = 71;
my $SPEAKER = qr/openebs|qemu-storage-daemon(?:: --blockdev \{.*\})?/;
my $SILENT_SECONDS = 5;
# In /sys/block/NAME/stat: the completed reads, writes and discards, and the requests in progress.
my @COMPLETED = (0, 4, 11);
my $IN_PROGRESS = 8;

sub new {
    my ($class) = @_;
    my $self = $class->SUPER::new;
    $self->{role} = 'initiator';
    return $self;
}

sub waits_for_target { return 0 }

sub start_qemu {
    my ($self) = @_;
    my $spec = $self->{spec};
    $self->{log} or pipe $self->{log}, $self->{child_errors} or die "cannot start qemu-storage-daemon: $!\n";
    $self->{last_words} = undef;
    my $conf = $self->secret_path($spec->{secret});
    local @ENV{qw(LD_PRELOAD OPENEBS_VOLUME OPENEBS_EPOCH)} = ($LIBRARIES, @{$spec}{qw(volume epoch)});
    local @ENV{qw(OPENEBS_CEPH_USER OPENEBS_CEPH_CONF OPENEBS_MONITORS)} = ($spec->{cephuser}, $conf, $MONITORS_FILE);
    # As JSON, because names in Ceph may contain commas. cache.direct turns librbd's cache off.
    $self->spawn_qemu('--blockdev', Role::json({
        driver => 'rbd', 'node-name' => 'lun', discard => 'unmap', cache => { direct => \'true' },
        pool => $spec->{rbdpool}, image => $spec->{rbdimage}, user => $spec->{cephuser}, conf => $conf,
        defined $spec->{namespace} ? (namespace => $spec->{namespace}) : (),
    }) =~ s/\\u00([89a-f][0-9a-f])/chr hex $1/ger);    # the names are UTF-8 already
    return;
}

sub set_monitors {
    my ($self, $monitors) = @_;
    open my $file, '>', "$MONITORS_FILE.new" or die "cannot save the addresses of the monitors: $!\n";
    print {$file} $monitors and close $file and rename "$MONITORS_FILE.new", $MONITORS_FILE
        or die "cannot save the addresses of the monitors: $!\n";
    return;
}

sub inputs { my ($self) = @_; return $self->{log} // () }

# Copies the messages of QEMU to the log, and keeps the last one that explains a failure. Also keeps the epoch that
# lock.c has found.
sub read_log {
    my ($self) = @_;
    while ($self->{log} && Role::can_read(0, $self->{log}) && sysread $self->{log}, my $text, 65_536) {
        print {*STDERR} $text;
        $self->{last_words} = $1 while $text =~ /^$SPEAKER: (.+)$/mg;
        if ($text =~ /^openebs-epoch=(\d+)$/m) { $self->{found_epoch} = $1 }
    }
    return;
}

sub tick {
    my ($self) = @_;
    $self->read_log;
    $self->SUPER::tick;
    return if !$self->{qemu} || $self->{state} ne 'starting' || now() - $self->{started_at} < $SILENT_SECONDS;
    $self->{tick_seconds} = undef;
    $self->set_state('starting', 'Ceph does not answer, or accepts no writes: see "docker openebs status"') if !$self->{terminating};
    return;
}

sub report_qemu_exit {
    my ($self, $had_device) = @_;
    $self->read_log;
    my $why = $self->{last_words} // "qemu-storage-daemon has stopped ($self->{exit_text})";
    my $code = $CODES{ $self->{exit_code} };
    $self->{later_epoch} = $self->{found_epoch} if ($code // '') eq 'later_epoch';
    $self->{refused} = $self->{later_epoch} || $self->{exit_code} == $IN_USE;
    $why .= ': containers that use the volume get I/O errors. Stop all of them, then start them again' if $had_device;
    # A Ceph that is away may return while the caller waits.
    $self->set_state(is_timeout($why) ? 'starting' : 'error', $why, $code);
    return;
}

# QEMU exits with 1 for every error, so only the C library's text for ETIMEDOUT tells this one.
sub is_timeout {
    my ($message) = @_;
    return $message =~ /timed out/ ? 1 : 0;
}

sub too_small {
    my ($self, $bytes) = @_;
    return "the RBD image has $bytes bytes, but the volume's record says $self->{spec}{size} bytes";
}

# Returns for how long the device has had requests, and has completed none. It counts from its first call.
sub stalled_seconds {
    my ($self) = @_;
    my @counts = $self->{sys} ? split ' ', line_of("$self->{sys}/stat") : ();
    my $completed = $counts[$IN_PROGRESS] ? "@counts[@COMPLETED]" : undef;
    $self->{stalled_since} = now() if !defined $completed || $completed ne ($self->{completed} // '');
    $self->{completed} = $completed;
    return now() - $self->{stalled_since};
}

# A process that waits for the device cannot be killed, so it keeps the engine from stopping. By default, half of the drain time is longer
# than Ceph needs to replace a lost OSD, and lets the engine end before systemd kills it after 90 s.
sub drained {
    my ($self) = @_;
    return 1 if $self->SUPER::drained;
    $self->announce_drain;
    my $seconds = $self->stalled_seconds;
    return 0 if $seconds <= $self->drain_seconds / 2;
    $self->say_log(sprintf 'Ceph has completed no request for %.0f s: giving up the writes that wait', $seconds);
    $self->{stop_at} = 0;
    return 0;
}

sub announce_drain {
    my ($self) = @_;
    my $port = $self->{spec}{drainport} or return;
    my $listener = $self->{drain_listener} //= listen_on($port) or return;
    accept my $caller, $listener or return;
    close $caller;
    return;
}

# QEMU ignores SIGTERM while it waits for Ceph, at its start or for a request. Without a device it has nothing to write.
sub shut_down {
    my ($self) = @_;
    kill 'KILL', $self->{qemu} if $self->{qemu} && (!$self->{device} || $self->stalled_seconds > $SILENT_SECONDS);
    return $self->SUPER::shut_down;
}

sub status {
    my ($self) = @_;
    return ($self->SUPER::status, epoch => $self->{later_epoch} && \$self->{later_epoch});
}

1;
