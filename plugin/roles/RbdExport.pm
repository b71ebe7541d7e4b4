# Runs a program that sees an RBD image as a file, in a job (src/dataplane/pools/ceph/exports.ts). qemu-storage-daemon exports the
# image over FUSE.
#
# It decides nothing. However the program ends, it lets QEMU close the image: Ceph keeps the lock of a killed client for 30 s.
package RbdExport;
use strict;
use warnings;
use POSIX ();

my $POLL_SECONDS = 0.01;
my $POLLS_PER_SIGNAL = 100;
my $CANNOT_RUN = 127;

# Returns the exit code of the program. $writable is `on` or `off`.
sub run {
    my ($blockdev, $file, $writable, @command) = @_;
    my ($program, $is_stopped);
    local $SIG{INT} = local $SIG{TERM} = sub { $is_stopped = 1; kill 'TERM', $program if $program };
    open my $mountpoint, '>', $file or die "cannot create $file: $!\n";
    close $mountpoint;
    my $qemu = start(
        'qemu-storage-daemon', '--blockdev', $blockdev,
        '--export', "type=fuse,id=export,node-name=image,mountpoint=$file,writable=$writable,growable=off,allow-other=off");
    while (!-s $file && !$is_stopped) {
        return 1 if waitpid($qemu, POSIX::WNOHANG) != 0;
        select undef, undef, undef, $POLL_SECONDS;
    }
    my $status = 1;
    if (!$is_stopped) {
        $program = start(@command);
        kill 'TERM', $program if $is_stopped;
        waitpid $program, 0;
        ($status, $program) = ($?, undef);
    }
    stop($qemu);
    return $status == 0 ? 0 : 1;
}

# Repeats the signal, for the same reason as `end_child` in Role.pm.
sub stop {
    my ($qemu) = @_;
    my $polls = 0;
    while (waitpid($qemu, POSIX::WNOHANG) == 0) {
        kill 'TERM', $qemu if $polls++ % $POLLS_PER_SIGNAL == 0;
        select undef, undef, undef, $POLL_SECONDS;
    }
    return;
}

sub start {
    my @command = @_;
    my $pid = fork // die "cannot fork: $!\n";
    return $pid if $pid > 0;
    exec {$command[0]} @command or print {*STDERR} "cannot run $command[0]: $!\n";
    return POSIX::_exit($CANNOT_RUN);
}

1;
