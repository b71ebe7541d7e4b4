package Role;

# Base class of the roles: reads the spec, serves the control socket, runs child processes and contains the main loop.
#
# The spec (/spec/spec) has lines of the form "key value". After an upgrade of the plugin, a role of the old image reads specs
# of the new version. So a key never changes its meaning, and a role skips unknown keys.
#
# The control socket (/spec/ctl) accepts one command per connection and answers with one line of JSON. So the plugin can check
# whether the role is running even if the Docker engine does not answer.
#   status   report the state of the role
#   wait     like status, but answer only when the role is no longer starting, or after a second
#   reload   read the spec again and apply it, then answer like status
#   abandon  initiator: stop at once, even if the device is in use, then answer like status
#   grow     initiator: extend the device to the number of bytes that follows; answers like openebs-mounter (mounter.c)
#   monitors initiator of an RBD image: Ceph's monitors now have the addresses that follow; answers like status
#   hold     keep the file system of the volume mounted until the connection ends; answers like openebs-mounter (mounter.c)
#   freeze   hold a freeze of the volume whose ID follows, in a process of its own (freeze.c)
#   write    keeper: write to a pool, in a process of its own (Keeper.pm)
#   sync     like write, but wait until the disk has the change
#   duplicate, defragment, erase  keeper: copy, rewrite or delete files of a pool, in a process of its own (Keeper.pm)
#   run      Ceph client: run one of Ceph's programs, in a process of its own (CephClient.pm)
#   end      stop as on SIGTERM, but within a second, even if the role is in use: for a container that the engine cannot stop
#
# INVARIANT: a role reports `"state":"ready"` only while its service is usable, with the spec of the reported generation.
use strict;
use warnings;

# POSIX and Socket would double the memory of a role, and the time of its start. These numbers are equal on x86-64 and ARM64.
my ($AF_UNIX, $AF_INET, $AF_INET6, $SOCK_STREAM, $SOCK_NONBLOCK, $WNOHANG, $EINTR) = (1, 2, 10, 1, 0x800, 1, 4);
my ($SOL_SOCKET, $SO_REUSEPORT, $SO_SNDTIMEO, $ECONNREFUSED, $IPPROTO_IPV6, $IPV6_V6ONLY) = (1, 15, 21, 111, 41, 26);

our @EXPORT_OK = qw(accepts_connections boot_id coded connect_to is_port_closed keep_buffers line_of listen_on now nap pack_address);
use Exporter qw(import);

my $SPEC_DIR = '/spec';
# In the same folder as this file.
my $MOUNTER = __FILE__ =~ s{[^/]+\z}{openebs-mounter}r;
my $TICK_SECONDS = 0.1;
# While a role is ready, signals and requests wake it. It still ticks at this pace, for the rare changes that do not.
my $IDLE_SECONDS = 5;
my $END_SECONDS = 1;
my $MAX_COMMAND_BYTES = 16_384;
my $WAIT_SECONDS = 1;

# The allowed values. They become arguments of programs that run as root, and items in the lists of tgtd and QEMU, where a comma
# or a space would start another item. Keys that are missing here come from a newer plugin; the role does not use them.
my $NAME = qr/iqn\.[a-z0-9.:-]+/;
my $ACCOUNT = qr/[A-Za-z0-9_-]+/;
my $SECRET_FILE = qr/[a-z0-9][a-z0-9-]*/;
my %ALLOWED = (
    generation => qr/[0-9a-f]*/, volume => qr/[a-z0-9][a-z0-9-]*/, iqn => $NAME, initiator => $NAME,
    address => qr/[0-9a-fA-F.:]+/, portal => qr/[0-9a-fA-F.:\[\]]+/, port => qr/\d+/, size => qr/\d+/,
    drain => qr/\d+(?:\.\d+)?/, file => qr/[a-z][a-z0-9]*\.img/, user => $ACCOUNT, secret => $SECRET_FILE,
    admit => qr/$NAME $ACCOUNT $SECRET_FILE/, from => qr/[0-9a-fA-F.:]+/, direct => qr/yes/, local => qr/yes/, thick => qr/yes/,
    link => qr/used-\d+\.img/, refused => qr/yes/, mingeneration => qr/\d+/, identity => qr/\d+:\d+/,
    epoch => qr/\d+/, formed => qr/yes|no/, after => qr/\d+-\d+/, gate => qr/[0-9a-fA-F.:]+/, arg => qr/--[a-z-]+=\S+/,
    daemon => qr/mon|mgr|osd/, id => qr/[a-z0-9][a-z0-9-]*/, start => qr/[0-9a-z-]+/, fsid => qr/[0-9a-f-]+/, uuid => qr/[0-9a-f-]+/,
    format => qr/yes/, disk => qr{/[\w/.:+-]+}, host => qr/[0-9a-fA-F.:]+/, monitor => qr/[a-z0-9][a-z0-9-]* \[v2:[0-9a-fA-F.:\[\]]+\]/,
    drainport => qr/\d+/,
);

# Seconds of a monotonic clock, in steps of 10 ms. perl-base has no Time::HiRes.
sub now { return (split ' ', line_of('/proc/uptime'))[0] }

sub set_spec_dir { ($SPEC_DIR) = @_; return }    # for tests

sub nap { my ($seconds) = @_; select undef, undef, undef, $seconds; return }

# Returns the first line of a file; empty if it cannot be read.
sub line_of {
    my ($path) = @_;
    open my $file, '<', $path or return '';
    my $line = <$file> // '';
    close $file;
    chomp $line;
    return $line;
}

sub boot_id { return line_of('/proc/sys/kernel/random/boot_id') }

# Returns a connection to a Unix socket; undefined if nothing listens there.
sub connect_to {
    my ($path, $flags) = @_;
    socket my $socket, $AF_UNIX, $SOCK_STREAM | ($flags // 0), 0 or return;
    connect $socket, pack 'S Z108', $AF_UNIX, $path or return;
    return $socket;
}

# Returns the 4 or 16 bytes of an IP address; undefined if it is invalid.
sub pack_address {
    my ($address) = @_;
    my @bytes = $address =~ /\A(\d+)\.(\d+)\.(\d+)\.(\d+)\z/;
    return pack 'C4', @bytes if @bytes && !grep { $_ > 255 } @bytes;
    require Socket;
    return Socket::inet_pton($AF_INET6, $address);
}

# Tries for 200 ms to connect. Returns 0, or the number of the error.
sub try_to_connect {
    my ($address, $port) = @_;
    my $packed = pack_address($address) // return -1;
    my $family = length $packed == 4 ? $AF_INET : $AF_INET6;
    socket my $socket, $family, $SOCK_STREAM, 0 or return $! + 0;
    # Limits the time of connect.
    setsockopt $socket, $SOL_SOCKET, $SO_SNDTIMEO, pack 'l!l!', 0, 200_000;
    my $peer = pack $family == $AF_INET ? 'S n a4 x8' : 'S n x4 a16 x4', $family, $port, $packed;
    return connect($socket, $peer) ? 0 : $! + 0;
}

# Returns true if the host at this address answers that nothing listens on the port.
sub is_port_closed { my ($address, $port) = @_; return try_to_connect($address, $port) == $ECONNREFUSED }

sub accepts_connections { my ($address, $port) = @_; return try_to_connect($address, $port) == 0 }

# Listens on a TCP port at all addresses, together with other roles. Returns the socket, which does not block; undefined if that fails.
sub listen_on {
    my ($port) = @_;
    for my $family ($AF_INET6, $AF_INET) {
        socket my $socket, $family, $SOCK_STREAM | $SOCK_NONBLOCK, 0 or next;
        setsockopt $socket, $SOL_SOCKET, $SO_REUSEPORT, 1;
        setsockopt $socket, $IPPROTO_IPV6, $IPV6_V6ONLY, 0 if $family == $AF_INET6;
        my $own = pack $family == $AF_INET ? 'S n x12' : 'S n x24', $family, $port;
        return $socket if bind $socket, $own and listen $socket, 64;
    }
    return;
}

# Waits until one of the files is readable. Returns false after the time, and after a signal.
sub can_read {
    my ($seconds, @files) = @_;
    my $bits = '';
    vec($bits, fileno $_, 1) = 1 for @files;
    return select($bits, undef, undef, $seconds) > 0;
}

sub new {
    my ($class) = @_;
    return bless {
        role => lc $class,
        state => 'starting',
        error => '',
        spec => {},
        children => {},
        waiting => [],
        terminating => 0,
        stop_at => undef,
    }, $class;
}

sub say_log {
    my ($self, $message) = @_;
    my ($second, $minute, $hour, $day, $month, $year) = gmtime;
    printf "%d-%02d-%02dT%02d:%02d:%02dZ %s: %s\n", $year + 1900, $month + 1, $day, $hour, $minute, $second, $self->{role}, $message;
    return;
}

# Returns the spec as { key => value }. The keys in @repeated may occur several times; their values are lists.
sub read_spec {
    my ($self, @repeated) = @_;
    my %spec = map { $_ => [] } @repeated;
    open my $file, '<', "$SPEC_DIR/spec" or die "cannot read $SPEC_DIR/spec: $!\n";
    while (my $line = <$file>) {
        chomp $line;
        next if $line eq '';
        my ($key, $value) = split / /, $line, 2;
        die "the settings of this container have no value for $key\n" if !defined $value;
        die "the settings of this container have an invalid value for $key\n" if $ALLOWED{$key} && $value !~ /\A$ALLOWED{$key}\z/;
        if (ref $spec{$key}) { push @{ $spec{$key} }, $value }
        else { $spec{$key} = $value }
    }
    close $file;
    return \%spec;
}

# The file name comes from the spec, so this accepts only plain names, which are below /spec.
sub read_secret {
    my ($self, $name) = @_;
    die "the settings of this container have an invalid name for a secret file\n" if $name !~ /\A[a-z0-9][a-z0-9-]*\z/;
    open my $file, '<', "$SPEC_DIR/$name" or die "cannot read the secret $name: $!\n";
    my $secret = <$file>;
    close $file;
    chomp $secret if defined $secret;
    die "the secret $name is empty\n" if !defined $secret || $secret eq '';
    die "the secret $name contains invalid characters\n" if $secret !~ /\A$ACCOUNT\z/;
    return $secret;
}

sub secret_path { my ($self, $name) = @_; return "$SPEC_DIR/$name" }

# Makes an error for `die` that the plugin must tell from others. role-client.ts lists the codes.
sub coded { my ($code, $text) = @_; return { code => $code, text => $text } }

sub set_error {
    my ($self, $reason) = @_;
    return $self->set_state('error', ref $reason ? @{$reason}{qw(text code)} : trimmed($reason));
}

sub set_state {
    my ($self, $state, $error, $code) = @_;
    $error //= '';
    $self->{code} = $code;
    return if $self->{state} eq $state && $self->{error} eq $error;
    $self->{state} = $state;
    $self->{error} = $error;
    $self->say_log($error eq '' ? $state : "$state: $error");
    return;
}

sub json {
    my ($value) = @_;
    return 'null' if !defined $value;
    if (ref $value eq 'HASH') {
        return '{' . join(',', map { json($_) . ':' . json($value->{$_}) } sort keys %{$value}) . '}';
    }
    return '[' . join(',', map { json($_) } @{$value}) . ']' if ref $value eq 'ARRAY';
    return ${$value} if ref $value eq 'SCALAR';    # numbers are passed by reference
    my $text = "$value";
    $text =~ s/([\\"])/\\$1/g;
    $text =~ s/([\x00-\x1f\x7f-\xff])/sprintf '\\u%04x', ord $1/ge;
    return "\"$text\"";
}

# The child writes its errors to $self->{child_errors}, if the role has set that.
sub spawn {
    my ($self, @command) = @_;
    my $pid = fork // die "cannot start $command[0]: $!\n";
    if ($pid == 0) {
        $SIG{$_} = 'DEFAULT' for qw(TERM INT PIPE CHLD);
        open STDERR, '>&', $self->{child_errors} or exit 127 if $self->{child_errors};
        exec { $command[0] } @command or exit 127;
    }
    return $pid;
}

# For tgtd and QEMU, which take a new buffer for each request. By default, malloc returns each large one to the kernel, and the faults
# for its pages then cost as much processor time as all other work.
sub keep_buffers {
    return sprintf 'glibc.malloc.mmap_threshold=%d:glibc.malloc.trim_threshold=%d', 4 * 2**20, 16 * 2**20;
}

# Returns true if the child has exited, and then sets $self->{exit_text} for users, and $self->{exit_code} (-1 without one).
sub reaped {
    my ($self, $pid) = @_;
    my $got = waitpid $pid, $WNOHANG;
    return 0 if $got == 0;
    $self->{exit_text} = $got < 0 ? 'unknown exit code' : $? & 127 ? 'signal ' . ($? & 127) : 'exit ' . ($? >> 8);
    $self->{exit_code} = $got < 0 || $? & 127 ? -1 : $? >> 8;
    return 1;
}

# Returns false if the child did not stop in time and was killed.
sub end_child {
    my ($self, $pid, $grace_seconds) = @_;
    kill 'TERM', $pid;
    my ($deadline, $signaled_at) = (now() + $grace_seconds, now());
    while (now() < $deadline) {
        return 1 if $self->reaped($pid);
        # If the signal arrives just before qemu-storage-daemon waits for work, it exits only when something else wakes it.
        if (now() - $signaled_at > 1) {
            kill 'TERM', $pid;
            $signaled_at = now();
        }
        nap(0.01);
    }
    kill 'KILL', $pid;
    waitpid $pid, 0;
    return 0;
}

# After a downgrade and an upgrade, somebody can start a second container with the same directory. It must not take the socket.
sub has_twin {
    my $socket = connect_to("$SPEC_DIR/ctl", $SOCK_NONBLOCK) or return 0;
    syswrite $socket, "status\n";
    return can_read(1, $socket) && sysread $socket, my $answer, 1;
}

sub open_control {
    my ($self) = @_;
    my $path = "$SPEC_DIR/ctl";
    unlink $path;
    my $old = umask 0177;
    my $socket;
    my $is_bound = socket($socket, $AF_UNIX, $SOCK_STREAM | $SOCK_NONBLOCK, 0) && bind($socket, pack 'S Z108', $AF_UNIX, $path);
    umask $old;
    $is_bound and listen $socket, 64 or die "cannot listen on $path: $!\n";
    $self->{control_inode} = (lstat $path)[1];
    return $socket;
}

# True if somebody has deleted the socket, or has replaced it with a copy, on which nothing listens.
sub has_lost_control {
    my ($self) = @_;
    return -d $SPEC_DIR && ((lstat "$SPEC_DIR/ctl")[1] // 0) != $self->{control_inode} && !has_twin();
}

# Returns the first line that the client sends within a second, or as much of it as has arrived.
sub read_command {
    my ($client) = @_;
    my $command = '';
    my $deadline = now() + 1;
    while ($command !~ /\n/ && length $command < $MAX_COMMAND_BYTES) {
        my $left = $deadline - now();
        last if $left <= 0;
        next if !can_read($left, $client);
        my $read = sysread $client, $command, $MAX_COMMAND_BYTES, length $command;
        last if !$read && (defined $read || $! != $EINTR);
    }
    chomp $command;
    return $command;
}

sub answer {
    my ($self, $client) = @_;
    my $command = read_command($client);
    if ($command =~ s/\Ahold\b ?//) {
        $self->hold($client, split / /, $command);
        return;
    }
    if ($command =~ /\Afreeze \S+\z/) {
        $self->run_mounter($client, $command, 'freeze');
        return;
    }
    if ($command =~ /\A(?:write|sync|duplicate|defragment|erase|send|receive)\b/) {
        $self->use_disk($client, split / /, $command);
        return;
    }
    if ($command =~ /\Agrow (\d+)\z/ && $self->can('grow')) {
        $self->grow($client, $1);
        return;
    }
    if ($command eq 'run' && $self->can('run_program')) {
        $self->run_program($client);
        return;
    }
    if ($command =~ /\Amonitors (\S+)\z/ && $self->can('set_monitors')) {
        my $monitors = $1;
        eval { $self->set_monitors($monitors); 1 } or $self->say_log(trimmed($@));
        $self->tell_status($client);
        return;
    }
    if ($command eq 'wait') {
        push @{ $self->{waiting} }, { client => $client, until => now() + $WAIT_SECONDS };
        return;
    }
    if ($command eq 'reload') {
        eval { $self->apply_spec; 1 } or $self->set_error($@);
    }
    elsif ($command eq 'abandon' && $self->can('abandon')) {
        $self->abandon;
    }
    elsif ($command eq 'end') {
        my $soon = now() + $END_SECONDS;
        $self->{stop_at} = $soon if ($self->{stop_at} // $soon) >= $soon;
        $self->{terminating} = 1;
        $self->set_state('draining');
    }
    elsif ($command ne 'status') {
        syswrite $client, json({ error => 'unknown command' }) . "\n";
        return;
    }
    $self->tell_status($client);
    return;
}

sub answer_waiting {
    my ($self) = @_;
    my $waiting = $self->{waiting};
    $self->tell_status(shift(@{$waiting})->{client})
        while @{$waiting} && ($self->{state} ne 'starting' || now() >= $waiting->[0]{until});
    return;
}

sub tell_status {
    my ($self, $client) = @_;
    my %status = (
        role => $self->{role},
        state => $self->{state},
        error => $self->{error},
        code => $self->{code},
        generation => $self->{spec}{generation} // '',
        image => $ENV{OPENEBS_IMAGE},
        holding => $self->is_holding ? 'yes' : 'no',
        $self->status,
    );
    syswrite $client, json(\%status) . "\n";
    return;
}

# The plugin calls this before it mounts or unmounts the file system, and closes the connection afterwards. So the last unmount,
# and on other hosts the first mount, run in this container. If the disk does not answer, the kernel cannot end the process that
# waits for it. In the plugin, that process would prevent each stop and start.
sub hold {
    my ($self, $client, @mount) = @_;
    return $self->run_mounter($client, 'hold', 'hold', @mount);
}

# Lets openebs-mounter serve the client, unless the last child with this name still waits.
sub run_mounter {
    my ($self, $client, $name, @arguments) = @_;
    if ($self->is_running($name)) {
        syswrite $client, "2 an earlier mount or unmount of the volume still waits for the disk or the host that stores its data\n";
        return;
    }
    return if !$self->is_new_child($name);
    $SIG{$_} = 'DEFAULT' for qw(TERM INT PIPE CHLD);
    open STDIN, '<&', $client or exit 127;
    open STDOUT, '>&', $client or exit 127;
    exec {$MOUNTER} $MOUNTER, @arguments or exit 127;
}

sub is_holding { my ($self) = @_; return $self->is_running('hold') }

# Only the keeper writes to pools for the plugin.
sub use_disk { return }

# Forks, and returns true in the child.
sub is_new_child {
    my ($self, $name) = @_;
    my $pid = fork // return 0;
    $self->{children}{$name} = $pid if $pid;
    return !$pid;
}

sub is_running {
    my ($self, $name) = @_;
    my $children = $self->{children};
    delete $children->{$name} if $children->{$name} && $self->reaped($children->{$name});
    return exists $children->{$name};
}

sub running_children { my ($self) = @_; return scalar grep { $self->is_running($_) } keys %{ $self->{children} } }

# Open files that end the pause between two ticks when they are readable.
sub inputs { return () }

sub pause_seconds {
    my ($self) = @_;
    return $self->{tick_seconds} // ($self->{state} eq 'ready' && !$self->{terminating} ? $IDLE_SECONDS : $TICK_SECONDS);
}

sub try_tick {
    my ($self) = @_;
    $self->{has_signal} = 0;
    $self->running_children;
    eval { $self->tick; 1 } or $self->set_error($@);
    return;
}

sub drain_seconds { my ($self) = @_; return $self->{spec}{drain} // 90 }

sub trimmed { my ($text) = @_; $text =~ s/\s+\z//; return $text }

# Each role implements apply_spec, status, tick, shut_down, and drained, which returns true if nobody uses the role any more.
sub run {
    my ($self) = @_;
    $| = 1;
    # The handlers only set a flag, and the loop acts on it. A signal also makes select return.
    $SIG{TERM} = $SIG{INT} = sub { $self->{terminating} = 1 };
    $SIG{CHLD} = sub { $self->{has_signal} = 1 };
    $SIG{PIPE} = 'IGNORE';
    while (has_twin()) {
        $self->set_state('error', 'another container does the same work: remove this one');
        nap($IDLE_SECONDS);
        return if $self->{terminating};
    }
    my $control = $self->open_control;
    eval { $self->apply_spec; 1 } or $self->set_error($@);
    $self->try_tick;
    while (1) {
        # The plugin reaches this role only through the control socket. So this creates it again if it is lost.
        $control = eval { $self->open_control } // $control if $self->has_lost_control;
        can_read($self->{has_signal} ? 0 : $self->pause_seconds, $control, $self->inputs);
        if (accept my $client, $control) {
            # The last tick may be seconds old, and the answer must be true now.
            $self->try_tick if $self->{state} eq 'ready';
            $self->answer($client);
            # Closes the connection, unless it waits.
            undef $client;
        }
        if ($self->{terminating} && !defined $self->{stop_at}) {
            $self->{stop_at} = now() + $self->drain_seconds;
            $self->set_state('draining');
        }
        $self->try_tick;
        $self->answer_waiting;
        next if !defined $self->{stop_at};
        if ($self->drained) {
            $self->say_log('drained');
            last;
        }
        if (now() > $self->{stop_at}) {
            $self->say_log('still in use after the drain time: stopping anyway');
            last;
        }
    }
    $self->shut_down;
    unlink "$SPEC_DIR/ctl";
    return;
}

1;
