package Target;

# The VSM (virtual storage machine): runs one tgtd, which serves the backing file of a volume as LUN 1 of one target.
#
# INVARIANTS
# - The plugin decides which file is valid (store/file/identity.ts). The spec names that file, its least size and its least
#   generation; "link" is the name under which the admitted initiator gets it. This role never creates a file in the pool.
#   A new initiator gets only the very file that the plugin has checked ("identity").
# - If the pool is full, writers get ENOSPC, and their file system stays writable (space.c).
# - bstype is rdwr: tgt's aio backing store answers SYNCHRONIZE CACHE with success without flushing.
# - The portal opens after the target is complete, and before an initiator is admitted. Until then tgtd listens on a random
#   loopback port, because without any portal it would open port 3260 on all addresses. No initiator is admitted while another
#   program has connections on the portal's port: that program could forward a login to this target.
# - Only the admitted initiator name with the admitted account can log in. The name is bound last and unbound first, because
#   tgtd requires no password while it has no account.
# - The target proves to initiators that it knows their password (mutual CHAP, login.c), with an account derived from theirs.
# - When the target stops admitting an initiator, that initiator's sessions, logins and writes end too. So this role restarts
#   tgtd if it has to admit another initiator at once, or if the old one is still connected. Deleting the connections is not
#   enough: tgtd's threads finish their writes, and tgtd does not list unfinished logins.
# - When this host loses power, writes that were not synced are lost, but their initiator believes that they are on the disk,
#   and a later sync would succeed. So the target never admits that account again. The plugin replaces the account: the
#   initiator's device fails, and the next mount repairs the file system.
# - It records which file an initiator has used (`served`). After a restart it serves that initiator only if the file is as
#   recorded. Otherwise it waits, and the plugin decides what that means.
# - Whoever writes to the backing file holds its exclusive lock. tgtd inherits the lock, so it lasts until tgtd's last write.
#   "direct yes" in the spec: this host uses the file itself (mounter.c), and tgtd does not run.
# - On shutdown it keeps serving until no initiator is logged in, so that containers can flush their last writes while the
#   Docker engine stops them.
use strict;
use warnings;
use parent -norequire, 'Role';
use Role qw(boot_id coded keep_buffers line_of now nap pack_address);
use Config;
use Fcntl qw(:flock F_SETFD);
use IO::Handle;
use Tgt;

my $SOCKET = '/run/tgtd';
# What libiscsi offers. With tgtd's 8 KiB, each larger write would wait for a round trip, and then be sent in many pieces.
my $SEGMENT_BYTES = 262_144;
my $BACKING_DIR = '/pool';
# Built from space.c, writer.c and portal.c.
my $LIBRARIES = join ':', map { "/usr/local/lib/openebs/libopenebs-$_.so" } qw(space writer portal);
# Must be shorter than APPLY_MS in src/dataplane/roles/role-container.ts.
my $START_SECONDS = 10;
my $RETRY_SECONDS = 1;
my $DISCONNECT_SECONDS = 0.2;
my $SYNC_SECONDS = 5;
my $STARTED_AT = now();
my $MIN_RUN_SECONDS = 12;    # Docker restarts a container without delay if it has run for 10 s
# Writes can be newer than the time of the file of writer.c, for example if the disk with that file is busy.
my $LATE_SECONDS = 30;
my $LOST_WRITES = q{the last writes to the volume may be lost (power failure, crash, disk error, or another backing file): the plugin replaces the volume's device. Stop all containers that use the volume, then start them again};
my $OUTDATED = 72;    # of tgtd, if it has missed logins of the initiator (login.h)
my $STATX = $Config{archname} =~ /\Ax86_64/ ? 332 : 291;    # the number of statx(2) on x86-64, and on ARM64
my ($AT_FDCWD, $STATX_BTIME, $STATX_BYTES) = (-100, 0x800, 256);
my %CONNECTED = map { $_ => 1 } qw(01 08);    # states in /proc/net/tcp: established, and closed only by the other side

sub apply_spec {
    my ($self) = @_;
    my $spec = $self->read_spec;
    $self->{spec} = $spec;
    if ($spec->{direct}) {
        $self->stop_tgtd if $self->{tgtd};
        $self->{data} = undef;
        $self->set_state('ready') if !$self->{terminating};
        return;
    }
    if ($spec->{refused}) {
        $self->stop_tgtd if $self->{tgtd};
        die "the plugin does not accept the volume's backing file: see the volume's status on the host that stores it\n";
    }
    # If the file was restored while no initiator was admitted, this tgtd would still write to the old, deleted file.
    $self->stop_tgtd if $self->{tgtd} && !$self->{admitted} && !$self->serves_file;
    $self->stop_for_growth if $self->{tgtd} && $self->has_grown;
    if (!$self->{tgtd}) {
        $self->start;
        return;
    }
    $self->open_portal if ($self->{portal} // '') ne portal_of($spec);
    my $is_applied;
    if (!eval { $is_applied = $self->admit; 1 }) {
        # It is unknown which initiator this tgtd admits now, so the next tick starts a new tgtd.
        my $reason = $@;
        $self->stop_tgtd;
        die $reason;
    }
    if (!$is_applied) {
        $self->say_log('the initiator that may connect, or its address, has changed: restarting tgtd');
        $self->stop_tgtd;
        $self->start;
    }
    $self->set_state('ready') if !$self->{terminating};
    return;
}

sub start {
    my ($self) = @_;
    my $spec = $self->{spec};
    my $file = $self->path;
    my $bytes = $self->check_file;
    $self->{retry_at} = now() + $RETRY_SECONDS;
    # If the file is not writable, tgtd would open it read-only without an error, and never retry.
    if (!open $self->{data}, '+<', $file) {
        my $reason = "the volume's backing file $spec->{file} cannot be opened for writing: $!\n";
        my $is_read_only = $!{EROFS};
        $self->{data} = undef;
        # A container keeps the mount flags of its start, so it does not notice that the pool is writable again. After this
        # exit, Docker restarts it.
        exit 1 if $is_read_only && now() - $STARTED_AT > $MIN_RUN_SECONDS;
        die $reason;
    }
    flock $self->{data}, LOCK_EX | LOCK_NB
        or die "the host that stores the volume uses it directly: stop the volume's containers there\n";
    fcntl $self->{data}, F_SETFD, 0 or die "tgtd cannot inherit the lock: $!\n";

    $ENV{TGT_IPC_SOCKET} = $SOCKET;
    {
        local $ENV{LD_PRELOAD} = $LIBRARIES;
        local $ENV{GLIBC_TUNABLES} = keep_buffers();
        local $ENV{OPENEBS_SPEC} = $self->secret_path('spec');
        local $ENV{OPENEBS_WRITER} = $self->secret_path('writer');
        $self->{tgtd} = $self->spawn('tgtd', '-f', '--iscsi', 'portal=127.0.0.1:0');
    }
    $self->{tgt} = Tgt->new("$SOCKET.0");
    my $deadline = now() + $START_SECONDS;
    while (!$self->{tgt}->alive) {
        $self->reap_tgtd;
        die "tgtd has stopped while starting: $self->{exit_text}\n" if !$self->{tgtd};
        if (now() > $deadline) {
            $self->stop_tgtd;
            # The pause before the next attempt lets the plugin fetch this error.
            $self->{retry_at} = now() + $RETRY_SECONDS;
            die "tgtd does not answer after $START_SECONDS s\n";
        }
        nap(0.005);
    }
    $self->{admitted} = undef;
    $self->{portal} = undef;
    $self->{ports} = {};
    $self->{lun_bytes} = $bytes;
    $self->{opened} = $self->name;
    my $done = eval {
        my $tgt = $self->{tgt};
        $tgt->call('new', 'target', text => "targetname=$spec->{iqn}");
        $tgt->call('update', 'target', text => "$_=$SEGMENT_BYTES") for qw(MaxRecvDataSegmentLength MaxXmitDataSegmentLength FirstBurstLength);
        $tgt->call('new', 'device', lun => 1, text => "path=$file,bstype=rdwr");
        $tgt->call('update', 'device', lun => 1,
            text => "vendor_id=OPENEBS,product_id=VSM,scsi_sn=$spec->{volume},thin_provisioning=1");
        $self->open_portal;
        die coded('port_taken', "port taken: another program has connections on port $spec->{port}") if $self->has_foreign_connections;
        $self->admit;
        1;
    };
    if (!$done) {
        my $reason = $@;
        $self->stop_tgtd;
        die $reason;
    }
    $self->set_state('ready');
    return;
}

# Returns true if the plugin has extended the file that tgtd serves. Not for a deleted file, which a new tgtd could not open.
sub has_grown {
    my ($self) = @_;
    return 0 if !$self->{data} || $self->{lun_bytes} >= $self->{spec}{size};
    my ($links, $bytes) = (stat $self->{data})[3, 7];
    return $links && $bytes >= $self->{spec}{size};
}

# tgtd reads the size of its file only once, so a larger file needs a new tgtd. The initiator reconnects.
sub stop_for_growth {
    my ($self) = @_;
    $self->say_log('the volume has grown: restarting tgtd');
    $self->save_peer if $self->{admitted} && defined $self->{spec}{from};
    # The growth has changed the time of the file. tgtd has served the file until now, but records that only after a login (writer.c).
    utime undef, undef, $self->secret_path('writer');
    $self->stop_tgtd;
    return;
}

sub set_backing_dir { ($BACKING_DIR) = @_; return }    # for tests

sub disk { my ($self) = @_; return "$BACKING_DIR/$self->{spec}{file}" }

# The name of the file that tgtd is to open.
sub name { my ($self) = @_; return $self->{spec}{link} // $self->{spec}{file} }

sub path { my ($self) = @_; return "$BACKING_DIR/" . $self->name }

# Returns the device and inode numbers of the backing file. Empty: there is none, or tgtd serves a deleted file. Undefined: unknown, for
# example without permission.
sub identity {
    my ($self) = @_;
    return '' if $self->{data} && !(stat $self->{data})[3];
    my @stat = lstat $self->disk;
    return @stat ? "$stat[0]:$stat[1]" : $!{ENOENT} ? '' : undef;
}

# Compares the file with the spec, and with what this role has recorded for the admitted initiator. Returns its size in bytes.
sub check_file {
    my ($self) = @_;
    my $spec = $self->{spec};
    my $last = $self->last_use;
    die "$LOST_WRITES\n" if $last && ($last->{boot} // boot_id()) ne boot_id();
    my @stat = lstat $self->path
        or die coded('file_missing', "the volume's backing file $spec->{file} is missing from its pool ($!): restore the file, or mount the disk of the pool");
    -f _ or die "the volume's backing file $spec->{file} is not a file: restore the file\n";
    die coded('file_changed', $LOST_WRITES) if $last && !$self->is_as_recorded($last, @stat);
    die "the volume's backing file has $stat[7] bytes, but the volume's record says $spec->{size} bytes: restore the file\n" if $stat[7] < $spec->{size};
    my ($generation) = line_of("$BACKING_DIR/generation") =~ /\A([1-9]\d*)\z/;
    die "the volume's data is older than its record: see the volume's status on the host that stores it\n"
        if ($generation // 1) < ($spec->{mingeneration} // 1);
    return $stat[7];
}

sub is_as_recorded {
    my ($self, $last, @stat) = @_;
    my ($device, $inode, $changed) = @stat[0, 1, 9];
    return 0 if $inode ne ($last->{inode} // $inode) || $device ne ($last->{device} // $device);
    # A restored backup can get the inode number of the deleted file.
    return 0 if defined $last->{birth} && $last->{birth} ne birth_of($self->path);
    # The plugin itself advances the time of a thick volume's file, when it allocates again what the volume has discarded.
    return $changed >= ($last->{changed} // $changed) if $self->{spec}{thick};
    return $changed == $last->{changed} if defined $last->{changed};
    return $changed <= ($last->{until} // $changed) + $LATE_SECONDS;
}

# Returns when a file was created, in nanoseconds since 1970; "-" if its file system does not tell that. Perl's stat does not know it.
sub birth_of {
    my ($path) = @_;
    my $result = "\0" x $STATX_BYTES;
    return '-' if syscall($STATX, $AT_FDCWD, $path, 0, $STATX_BTIME, $result) != 0;
    my ($known, $seconds, $nanoseconds) = unpack 'L x76 q L', $result;
    return $known & $STATX_BTIME ? $seconds * 1_000_000_000 + $nanoseconds : '-';
}

sub birth_of_open { my ($file) = @_; return birth_of('/proc/self/fd/' . fileno $file) }

# "identity <device>:<inode>" in the spec: the file that the plugin has checked for a new initiator. This container keeps the directory
# of its start, which can be a copy with the same names. From the first admission on, `served` says which file is right.
sub check_identity {
    my ($self) = @_;
    my $checked = $self->{spec}{identity};
    return if !defined $checked || $self->last_use;
    my ($device, $inode) = stat $self->{data};
    die "this container has another backing file than the volume's pool: the plugin replaces it\n" if "$device:$inode" ne $checked;
    return;
}

# Called before an initiator is admitted.
sub record_use {
    my ($self, $user) = @_;
    my ($device, $inode) = stat $self->{data};
    my $birth = birth_of_open($self->{data});
    $self->record_served($self->{spec}{local} ? "- $user $inode - $birth" : "$user " . boot_id() . " $inode $device $birth");
    return;
}

sub is_open_file {
    my ($data, $path) = @_;
    my @opened = stat $data;
    my @now = stat $path;
    return @now && $opened[0] == $now[0] && $opened[1] == $now[1];
}

# Returns true if tgtd has opened the file of the spec. An initiator must write through the name in the spec, because the plugin
# takes writes through another name for those of other programs.
sub serves_file {
    my ($self) = @_;
    return 0 if defined $self->{spec}{admit} && $self->{opened} ne $self->name;
    return is_open_file($self->{data}, $self->path);
}

# tgtd writes and expects IPv6 addresses in brackets.
sub portal_of {
    my ($spec) = @_;
    return $spec->{address} =~ /:/ ? "[$spec->{address}]:$spec->{port}" : "$spec->{address}:$spec->{port}";
}

sub open_portal {
    my ($self) = @_;
    my $spec = $self->{spec};
    my @old = $self->{tgt}->portals;
    my $wanted = portal_of($spec);
    $self->{ports}{"$spec->{address} $spec->{port}"} = 1;
    if (!grep { $_ eq $wanted } @old) {
        eval { $self->{tgt}->call('new', 'portal', text => "portal=$wanted"); 1 }
            or die coded('port_taken', "port taken: cannot listen on $wanted");
    }
    for my $portal (grep { $_ ne $wanted } @old) {
        $self->{tgt}->call('delete', 'portal', text => "portal=$portal");
    }
    $self->{portal} = $wanted;
    return;
}

# Applies the line "admit <initiator IQN> <account> <secret file>" of the spec. Without such a line, no initiator is admitted.
# Returns false if a new tgtd is needed: this one admits another initiator or address, or the last initiator is still connected.
sub admit {
    my ($self) = @_;
    my $tgt = $self->{tgt};
    my ($wanted, $from) = @{ $self->{spec} }{qw(admit from)};
    my $old = $self->{admitted};
    my ($iqn, $user, $secret_file) = defined $wanted ? split / /, $wanted : ();
    if ($old && defined $user) {
        return 0 if $old->{user} ne $user || $old->{iqn} ne $iqn;
        return 1 if !defined $from || grep { $_ eq "initiator-address=$from" } @{ $old->{bound} };
        # tgtd checks addresses only at the start of a login, so only a new tgtd ends the logins that have started.
        $self->save_peer;
        return 0;
    }
    if ($old) {
        $tgt->call('unbind', 'target', text => $_) for @{ $old->{bound} };
        $tgt->call('unbind', 'account', text => "user=$old->{user}");
        $tgt->call('delete', 'account', text => "user=$old->{user}");
        $tgt->call('unbind', 'account', text => "user=t-$old->{user}", outgoing => 1);
        $tgt->call('delete', 'account', text => "user=t-$old->{user}");
        $self->{admitted} = undef;
        return $self->is_disconnected;
    }
    return 1 if !defined $user;
    $self->check_identity;
    $self->record_use($user);
    $self->record_account($user);
    my $secret = $self->read_secret($secret_file);
    $tgt->call('new', 'account', text => "user=$user,password=$secret");
    $tgt->call('bind', 'account', text => "user=$user");
    my $own_secret = reverse $secret;
    $tgt->call('new', 'account', text => "user=t-$user,password=$own_secret");
    $tgt->call('bind', 'account', text => "user=t-$user", outgoing => 1);
    # tgtd accepts an initiator if its name or its address is bound. So if addresses are given, this binds only them. The
    # account identifies the initiator in either case.
    my %addresses = map { $_ => 1 } defined $from ? ($from, $self->saved_peer($user)) : ();
    my @bound = %addresses ? map { "initiator-address=$_" } sort keys %addresses : "initiator-name=$iqn";
    $tgt->call('bind', 'target', text => $_) for @bound;
    $self->{admitted} = { iqn => $iqn, user => $user, bound => \@bound };
    return 1;
}

# Creates the file in which writer.c records the process that uses the account. A new account has had none.
sub record_account {
    my ($self, $user) = @_;
    my $path = $self->secret_path('writer');
    my ($of) = split ' ', line_of($path);
    return if ($of // '') eq $user;
    # In place, because a full disk has no space for a new file.
    open my $file, -e $path ? '+<' : '>', $path or die "cannot save the account of the initiator in /var/lib/openebs/containers: $!\n";
    print {$file} "$user\n" and $file->flush and truncate $file, tell $file and close $file
        or die "cannot save the account of the initiator in /var/lib/openebs/containers: $!\n";
    return;
}

# "from <address>" in the spec: the target accepts the initiator only from there. A host can have several addresses, so this
# saves the address of the current connection for the next tgtd. Saves nothing if connections come from several addresses.
sub save_peer {
    my ($self) = @_;
    my %peers = map { defined $_->{address} ? ($_->{address} => 1) : () } $self->{tgt}->connections;
    return if keys %peers != 1;
    my $path = $self->secret_path('peers');
    open my $file, '>', "$path.new" or die "cannot save the address of the initiator in /var/lib/openebs/containers: $!\n";
    print {$file} "$self->{admitted}{user} ", keys %peers, "\n" and close $file and rename "$path.new", $path
        or die "cannot save the address of the initiator in /var/lib/openebs/containers: $!\n";
    return;
}

sub saved_peer {
    my ($self, $user) = @_;
    my ($of, $peer) = split ' ', line_of($self->secret_path('peers'));
    return ($of // '') eq $user && defined $peer ? $peer : ();
}

# Records who uses which file, as one of:
#   ACCOUNT BOOT INODE DEVICE BIRTH  its writes may be only in the page cache. If BOOT is not the ID of this boot, they count as lost
#   - ACCOUNT INODE MTIME BIRTH      all its writes are synced, or cannot outlive it. MTIME: the file must not have changed since
#   - none                           nobody uses the volume
# A time that is unknown is "-".
# Overwrites the file in place, because a renamed file could be missing after a power failure, and because a full disk has no
# space for a new file.
sub record_served {
    my ($self, $text) = @_;
    my $path = $self->secret_path('served');
    return if line_of($path) eq $text;
    open my $file, -e $path ? '+<' : '>', $path or die "cannot save the account of the initiator in /var/lib/openebs/containers: $!\n";
    print {$file} "$text\n" and $file->flush and truncate $file, tell $file and $file->sync and close $file
        or die "cannot save the account of the initiator in /var/lib/openebs/containers: $!\n";
    return;
}

# Returns the record in `served` if it is about the initiator that the spec admits.
sub last_use {
    my ($self) = @_;
    my (undef, $user) = split / /, $self->{spec}{admit} // '';
    my @fields = split ' ', line_of($self->secret_path('served'));
    my $is_synced = @fields && $fields[0] eq '-';
    shift @fields if $is_synced;
    return if !defined $user || ($fields[0] // '') ne $user;
    @fields = map { $_ eq '-' ? undef : $_ } @fields;
    return { inode => $fields[1], changed => $fields[2], birth => $fields[3] } if $is_synced;
    my $until = (stat $self->secret_path('writer'))[9];
    return { boot => $fields[1], inode => $fields[2], device => $fields[3], birth => $fields[4], until => $until };
}

# Returns true if all connections are closed, and waits a moment for that.
sub is_disconnected {
    my ($self) = @_;
    my $deadline = now() + $DISCONNECT_SECONDS;
    while ($self->{tgt}->connections || grep { connected(split / /) } keys %{ $self->{ports} }) {
        return 0 if now() > $deadline;
        nap(0.005);
    }
    return 1;
}

# Unauthenticated callers can connect at any time. A socket that exists before and after the list of tgtd's sockets, but is not in it, is not tgtd's.
sub has_foreign_connections {
    my ($self) = @_;
    my @portal = @{ $self->{spec} }{qw(address port)};
    my %foreign = map { $_ => 1 } connected(@portal);
    delete @foreign{ $self->tgtd_sockets };
    return %foreign && scalar grep { $foreign{$_} } connected(@portal);
}

# Returns the inodes of tgtd's sockets. A connection that no program has accepted yet has inode 0.
sub tgtd_sockets {
    my ($self) = @_;
    return 0, map { (readlink($_) // '') =~ /\Asocket:\[(\d+)\]\z/ } glob "/proc/$self->{tgtd}/fd/*";
}

# Returns the inodes of the sockets that have a connection at this address and port.
sub connected {
    my ($address, $port) = @_;
    my $wanted = join ':', in_table($address), sprintf '%04X', $port;
    my @found;
    for my $table ('/proc/net/tcp', '/proc/net/tcp6') {
        open my $file, '<', $table or next;
        while (my $line = <$file>) {
            my ($local, $state, $inode) = (split ' ', $line)[1, 3, 9];
            push @found, $inode if $CONNECTED{ $state // '' } && $local =~ /\A(?:0{16}FFFF0000)?\Q$wanted\E\z/;
        }
        close $file;
    }
    return @found;
}

# Formats an address as in /proc/net/tcp: words of 32 bits in the host's byte order.
sub in_table {
    my ($address) = @_;
    my $packed = pack_address($address) // die "invalid address $address\n";
    return join '', map { sprintf '%08X', $_ } unpack 'L*', $packed;
}

# If tgtd has stopped, removes its state.
sub reap_tgtd {
    my ($self) = @_;
    return if !$self->{tgtd} || !$self->reaped($self->{tgtd});
    $self->{tgtd} = $self->{data} = undef;
    return;
}

sub stop_tgtd {
    my ($self) = @_;
    # SIGKILL, because tgtd ignores SIGTERM while a target exists. All acknowledged writes are already in the page cache.
    kill 'KILL', $self->{tgtd};
    waitpid $self->{tgtd}, 0;
    $self->{tgtd} = $self->{data} = $self->{admitted} = $self->{portal} = undef;
    return;
}

sub tick {
    my ($self) = @_;
    my $was_running = defined $self->{tgtd};
    $self->reap_tgtd;
    if ($was_running && !$self->{tgtd}) {
        $self->{retry_at} = 0;
        $self->set_state('error', "tgtd has stopped ($self->{exit_text}): restarting it");
        $self->reject('this host is in an earlier state, without the last writes of the initiator') if $self->{exit_code} == $OUTDATED && $self->{admitted};
    }
    return if now() < ($self->{retry_at} // 0);
    if (!$self->{tgtd}) {
        $self->apply_spec if !$self->{spec}{direct} || $self->{state} ne 'ready';
    }
    elsif ($self->{state} eq 'error') {
        # Retries a failed reload, for example if the port was taken.
        $self->{retry_at} = now() + $RETRY_SECONDS;
        $self->apply_spec;
    }
    return;
}

# Never admits the account of the current initiator again.
sub reject {
    my ($self, $reason) = @_;
    my $user = $self->{admitted}{user};
    $self->say_log("$reason: rejecting the initiator");
    $self->stop_tgtd if $self->{tgtd};
    $self->record_served("$user lost");
    return;
}

sub status {
    my ($self) = @_;
    my @connections = $self->{tgtd} ? eval { $self->{tgt}->connections } : ();
    return (
        portal => $self->{portal},
        admitted => $self->{tgtd} && $self->{admitted} ? $self->{admitted}{iqn} : undef,
        account => $self->{tgtd} && $self->{admitted} ? $self->{admitted}{user} : undef,
        opened => $self->{tgtd} ? $self->{opened} : undef,
        file => $self->identity,
        changed => $self->{data} ? \(stat $self->{data})[9] : undef,
        initiators => [map { $_->{initiator} } @connections],
    );
}

sub drained {
    my ($self) = @_;
    return 1 if !$self->{tgtd} || !$self->{tgt}->connections;
    # Syncs regularly, so that the last sync is short: Docker kills the container soon after the drain time.
    if (now() > ($self->{sync_at} // 0)) {
        # The kernel reports a failed sync only once, so this remembers it.
        $self->{sync_failed} ||= !$self->{data}->sync;
        $self->{sync_at} = now() + $SYNC_SECONDS;
    }
    return 0;
}

sub shut_down {
    my ($self) = @_;
    return if !$self->{tgtd};
    my ($data, $admitted) = @{$self}{qw(data admitted)};
    # A local initiator stops before this target when the host stops. Then nobody uses the volume any more.
    my $is_unused = !defined $self->{spec}{admit} || ($self->{spec}{local} && eval { !$self->{tgt}->connections });
    $self->stop_tgtd;
    # A failed sync can lose writes without a reboot, so the next target rejects the account.
    my $is_synced = $data->sync && !$self->{sync_failed};
    my ($inode, $changed) = (stat $data)[1, 9];
    my $birth = birth_of_open($data);
    # The plugin has stopped by now, and a second name would make it refuse a file that somebody restores before the next boot.
    unlink $self->path if $is_unused && defined $self->{spec}{link} && is_open_file($data, $self->disk);
    return if !$is_unused && !$admitted;
    $self->record_served($is_unused ? '- none' : $is_synced ? "- $admitted->{user} $inode $changed $birth" : "$admitted->{user} failed");
    return;
}

1;
