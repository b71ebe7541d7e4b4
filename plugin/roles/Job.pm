# A job: runs one program to its end for the plugin (src/dataplane/jobs/).
#
# The plugin listens on three sockets in /spec. Over `control` it sends the command and the files, and gets the exit code. `output`
# and `errors` become the program's standard output and standard error. So the Docker engine sees none of these.
#
# It decides one thing: when `control` closes, the plugin has canceled the job or has died, and the program must end.
#
# A job without a command shares its container: it runs other jobs, whose sockets are in directories below /spec.
package Job;
use strict;
use warnings;
use IO::Socket::UNIX;
use POSIX ();

# How long a program may clean up after SIGINT. restic removes its lock then.
my $GRACE_SECONDS = 10;
my $CANNOT_RUN = 127;
# The same on x86-64 and ARM64.
my ($MOUNT_SETATTR, $AT_FDCWD, $AT_RECURSIVE, $MOUNT_ATTR_NOSYMFOLLOW) = (442, -100, 0x8000, 0x200000);

sub new {
    my ($class, $directory) = @_;
    return bless { directory => $directory // '/spec', command => [], above => 0 }, $class;
}

sub run {
    my ($self) = @_;
    my ($control, $output, $errors) =
        map { IO::Socket::UNIX->new(Peer => "$self->{directory}/$_") or die "cannot reach the plugin: $!\n" } qw(control output errors);
    open STDOUT, '>&', $output or die "cannot redirect the output: $!\n";
    open STDERR, '>&', $errors or die "cannot redirect the errors: $!\n";
    my $code = eval { $self->receive($control); $self->supervise($control) } // do { print {*STDERR} $@; $CANNOT_RUN };
    print {$control} "$code\n";
    return;
}

# Each field is a line with its kind and its length, followed by that many bytes.
sub receive {
    my ($self, $control) = @_;
    my $file;
    my %take = (
        identity => sub { check_identity(split /\0/, shift) },
        nosymfollow => sub { forbid_links(shift) },
        argument => sub { push @{ $self->{command} }, shift },
        variable => sub { my ($name, $value) = split /=/, shift, 2; $self->{environment}{$name} = $value },
        above => sub { $self->{above} = shift },
        file => sub { $file = shift },
        content => sub { write_file($file, shift) },
    );
    while (my ($kind, $length) = (readline($control) // '') =~ /\A(\w+) (\d+)\n\z/) {
        return if $kind eq 'start';
        last if read($control, my $value, $length) != $length;
        $take{$kind}->($value);
    }
    die "the plugin has not sent the whole job\n";
}

sub check_identity {
    my ($device, $inode, $target, $source) = @_;
    my @found = stat $target or die "cannot find $target: $!\n";
    return if "@found[0, 1]" eq "$device $inode";
    die "$source was replaced while Docker mounted it: check the containers that can write to its directory\n";
}

# Docker has no option for this. Where Linux or Docker's seccomp profile is too old, the job runs without it.
sub forbid_links {
    my ($target) = @_;
    my $attributes = pack 'Q4', $MOUNT_ATTR_NOSYMFOLLOW, 0, 0, 0;
    syscall $MOUNT_SETATTR, $AT_FDCWD, $target, $AT_RECURSIVE, $attributes, length $attributes;
    return;
}

sub write_file {
    my ($description, $content) = @_;
    my ($mode, $uid, $gid, $path) = split / /, $description, 4;
    mkdir substr $path, 0, pos $path while $path =~ m{/}g;
    open my $handle, '>', $path or die "cannot create $path: $!\n";
    print {$handle} $content;
    close $handle or die "cannot write $path: $!\n";
    chmod $mode, $path or die "cannot set the mode of $path: $!\n";
    return if $uid == 0 && $gid == 0;
    chown $uid, $gid, $path or die "cannot set the owner of $path: $!\n";
    return;
}

# Returns the exit code, or `killed` if somebody has ended the program.
sub supervise {
    my ($self, $control) = @_;
    my $program = $self->start_program;
    my $is_stopped = 0;
    local $SIG{TERM} = local $SIG{INT} = sub { $is_stopped = 1; kill 'INT', $program };
    my $guard = fork // die "cannot fork: $!\n";
    if ($guard == 0) {
        readline $control;
        kill 'INT', $program;
        sleep $GRACE_SECONDS;
        kill 'KILL', $program;
        POSIX::_exit(0);
    }
    waitpid $program, 0;
    my ($code, $signal) = ($? >> 8, $? & 127);
    kill 'KILL', $guard;
    waitpid $guard, 0;
    return 'killed' if $is_stopped || grep { $signal == $_ } POSIX::SIGINT, POSIX::SIGTERM, POSIX::SIGKILL;
    return $signal ? 128 + $signal : $code;
}

sub start_program {
    my ($self) = @_;
    while (1) {
        my $pid = fork // die "cannot fork: $!\n";
        return $pid if $pid > $self->{above};
        if ($pid > 0) {
            waitpid $pid, 0;
            next;
        }
        last if $$ > $self->{above};
        POSIX::_exit(0);
    }
    return $self->run_others if !@{ $self->{command} };
    local %ENV = (%ENV, %{ $self->{environment} // {} });
    exec {'ionice'} qw(ionice --ignore --class best-effort --classdata 7 --), @{ $self->{command} }
        or print {*STDERR} "cannot run ionice: $!\n";
    return POSIX::_exit($CANNOT_RUN);
}

# The plugin sends the name of each job's directory over `output`, and closes that socket at the end.
sub run_others {
    my ($self) = @_;
    local $SIG{CHLD} = 'IGNORE';
    my $names = IO::Handle->new_from_fd(fileno STDOUT, 'r') or die "cannot read from the plugin: $!\n";
    while (my $name = readline $names) {
        chomp $name;
        my $pid = fork // die "cannot fork: $!\n";
        next if $pid > 0;
        local $SIG{CHLD} = 'DEFAULT';
        Job->new("$self->{directory}/$name")->run;
        POSIX::_exit(0);
    }
    return POSIX::_exit(0);
}

1;
