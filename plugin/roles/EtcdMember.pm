package EtcdMember;

# Runs one etcd member. The spec contains its arguments ("arg --name=...") and whether it has ever been ready ("formed yes").
#
# INVARIANTS
# - A member that was ready once but has no data now does not start: it would form an empty cluster under the old identity. Only
#   a log proves that a member has data, so a member without a log is never ready.
# - A member that crashes again and again is not ready between its crashes. The role reports their number and etcd's last
#   words; the plugin decides what they mean (src/cluster/members/member-failure.ts).
# - etcd listens only on loopback. Other hosts reach it through the gate (gate.c), at the address that follows "gate" in the spec.
#   Both start and stop together.
# - On shutdown it stops after the targets of this host, because the plugin writes records until all volumes are unmounted. In
#   the spec, "after FIRST-LAST" gives the ports of the targets, and "drain" the longest time to wait, in seconds.
use strict;
use warnings;
use parent -norequire, 'Role';
use Role qw(now);

my $DATA_DIR = '/data';
my $GATE = '/usr/local/lib/openebs/openebs-gate';
my $MAX_RETRY_SECONDS = 5;
# After repeated crashes, etcd is ready when it has run for the first time, and its crashes are forgotten after the second.
my ($PROBATION_SECONDS, $RECOVERED_SECONDS) = (10, 60);
# All that a pipe can hold.
my $PIPE_BYTES = 65_536;
my $MAX_FATAL_BYTES = 2000;
my $REJECTIONS_PER_MINUTE = 10;
my $QUIT_SECONDS = 10;
my $LOOPBACK = sprintf '%08X', unpack 'L', pack 'C4', 127, 0, 0, 1;    # as in /proc/net/tcp
my $LISTEN = '0A';    # state of a listening socket in /proc/net/tcp

sub apply_spec {
    my ($self) = @_;
    $self->{spec} = $self->read_spec('arg');
    # etcd reads its arguments, and the files that they name, only when it starts.
    my $wanted = $self->startup_input;
    if ($self->{etcd} && ($self->{started_with} // '') ne $wanted) {
        $self->say_log('the settings have changed: restarting etcd');
        $self->shut_down;
        $self->{etcd} = undef;
        $self->set_state('starting');
    }
    return;
}

# Returns everything that etcd reads only at its start: its arguments, its configuration and the trusted authorities. It reads
# its own certificate again for each connection.
sub startup_input {
    my ($self) = @_;
    my @content = @{ $self->{spec}{arg} };
    for my $name ('etcd.json', 'ca.crt') {
        open my $file, '<', $self->secret_path($name) or next;
        local $/ = undef;
        push @content, <$file> // '';
        close $file;
    }
    return join "\n", @content;
}

sub tick {
    my ($self) = @_;
    if ($self->{gate} && $self->reaped($self->{gate})) {
        @{$self}{qw(gate has_gate_failed)} = (undef, 1);
        $self->say_log("the gate of etcd has stopped ($self->{exit_text}): stopping etcd");
        kill 'KILL', $self->{etcd};
    }
    my $has_exited = $self->{etcd} && $self->reaped($self->{etcd});
    $self->pass_on_log;
    $self->{crashes} = 0 if $self->{etcd} && $self->seconds_running >= $RECOVERED_SECONDS;
    $self->note_crash if $has_exited;
    return if $self->{terminating};
    if (!$self->{etcd}) {
        return if now() < ($self->{retry_at} // 0);
        if (($self->{spec}{formed} // '') eq 'yes' && !has_log()) {
            $self->{crashes} = 0;
            $self->set_state('error', 'this etcd member has lost its data: its data directory has no log '
                    . '(member/wal/*.wal), so etcd does not start. If the cluster still works, do nothing: the plugin copies the '
                    . 'data from the other members. Otherwise mount the disk of /var/lib/openebs again; if it is lost, restore '
                    . 'a state backup (docker openebs cluster state-backup restore)');
            return;
        }
        # A first start on a full disk may leave an incomplete database, with which etcd fails at each later start. Without a
        # log, the database contains no acknowledged writes, so this deletes it.
        unlink "$DATA_DIR/member/snap/db" if !has_log();
        $self->{started_with} = $self->startup_input;
        # By default, Go keeps as much garbage as data.
        local $ENV{GOGC} = 40;
        $self->{log} or pipe $self->{log}, $self->{child_errors} or die "cannot start etcd: $!\n";
        @{$self}{qw(started_at last_words has_gate_failed)} = (now(), undef, 0);
        $self->{etcd} = $self->spawn('etcd', @{ $self->{spec}{arg} });
        $self->start_gate;
    }
    return if ($self->{crashes} // 0) > 1 && $self->seconds_running < $PROBATION_SECONDS;
    # An open client port is not enough: etcd opens it before it creates its log, which fails on a full disk.
    return if $self->{state} eq 'ready' || !has_log();
    $self->set_state('ready') if is_listening($self->{spec}{port}, $self->{spec}{port}, $LOOPBACK);
    return;
}

sub seconds_running { my ($self) = @_; return now() - ($self->{started_at} // 0) }

sub note_crash {
    my ($self) = @_;
    my $crashes = ++$self->{crashes};
    $self->{etcd} = undef;
    $self->stop_gate;
    $self->{retry_at} = now() + ($crashes < $MAX_RETRY_SECONDS ? $crashes : $MAX_RETRY_SECONDS);
    $self->{fatal} = $self->{last_words};
    $self->set_state('error', "etcd has stopped ($self->{exit_text}) and is being restarted: " . $self->crash_hint);
    return;
}

sub crash_hint {
    my ($self) = @_;
    my ($address, $port) = @{ $self->{spec} }{qw(gate port)};
    return "another program uses port $port or @{[$port + 1]}: find it with ss -ltnp, and stop it" if is_listening($port, $port + 1);
    my $log = 'see the log of its container (docker logs)';
    return $self->{has_gate_failed} ? "it cannot listen on $address: check that this host has this address, and $log" : $log;
}

sub inputs { my ($self) = @_; return $self->{log} // () }

# Copies the log of etcd to that of the container, and keeps the first line in which etcd gives up.
sub pass_on_log {
    my ($self) = @_;
    return if !$self->{log} || !Role::can_read(0, $self->{log});
    sysread $self->{log}, my $part, $PIPE_BYTES or return;
    my @lines = split /\n/, ($self->{unfinished_line} // '') . $part, -1;
    $self->{unfinished_line} = substr pop @lines, 0, $PIPE_BYTES;
    print {*STDERR} map { "$_\n" } grep { !$self->is_surplus($_) } @lines;
    my ($fatal) = grep { /\A(?:panic: |fatal error: |[{]"level":"(?:fatal|panic)")/ } @lines;
    $self->{last_words} //= substr $fatal =~ s/,"stacktrace":.*/}/r, 0, $MAX_FATAL_BYTES if defined $fatal;
    return;
}

# etcd logs each connection that it rejects, and anybody can cause that. These lines must not push the others out of the log.
sub is_surplus {
    my ($self, $line) = @_;
    return 0 if $line !~ /\A[{]"level":"warn",[^{]*?"msg":"rejected connection/;
    @{$self}{qw(rejections counted_since)} = (0, now()) if now() - ($self->{counted_since} // -60) >= 60;
    return ++$self->{rejections} > $REJECTIONS_PER_MINUTE;
}

sub start_gate {
    my ($self) = @_;
    my ($address, $port) = @{ $self->{spec} }{qw(gate port)};
    $self->{gate} = $self->spawn($GATE, $self->secret_path('callers'), $address, $port, $port + 1) if defined $address;
    return;
}

sub stop_gate {
    my ($self) = @_;
    my $gate = delete $self->{gate} or return;
    kill 'KILL', $gate;
    waitpid $gate, 0;
    return;
}

# Uses the same criterion as etcd, which treats a directory without a log as that of a new member, whatever else is there.
sub has_log {
    opendir my $directory, "$DATA_DIR/member/wal" or return 0;
    my @files = grep { /[.]wal\z/ && -s "$DATA_DIR/member/wal/$_" } readdir $directory;
    closedir $directory;
    return @files > 0;
}

sub status {
    my ($self) = @_;
    return (crashes => \($self->{crashes} // 0), fatal => $self->{fatal});
}

sub drained {
    my ($self) = @_;
    return !is_listening(split /-/, $self->{spec}{after} // '1-0');
}

# True if a program on this host listens on one of these ports, at any address or at the given one.
sub is_listening {
    my ($first, $last, $address) = @_;
    for my $table ('/proc/net/tcp', '/proc/net/tcp6') {
        open my $file, '<', $table or next;
        while (my $line = <$file>) {
            my (undef, $local, undef, $state) = split ' ', $line;
            next if $state ne $LISTEN || (defined $address && $local !~ /\A$address:/);
            my $port = hex((split /:/, $local)[1]);
            return 1 if $port >= $first && $port <= $last;
        }
        close $file;
    }
    return 0;
}

sub shut_down {
    my ($self) = @_;
    return if !$self->{etcd};
    $self->end_child($self->{etcd}, $QUIT_SECONDS)
        or $self->say_log("etcd did not stop within $QUIT_SECONDS s: killed it");
    $self->stop_gate;
    $self->pass_on_log;
    return;
}

1;
