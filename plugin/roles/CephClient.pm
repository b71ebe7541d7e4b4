package CephClient;

# Runs Ceph's programs for the plugin, for all Ceph pools (src/dataplane/pools/ceph/client/client.ts). It keeps no key: each request brings its own.
#
#   run   The role answers `ready`. The plugin then sends the fields of a job (Job.pm), and gets fields of the same form: any number
#         of `output` and `errors`, then `exit`. The program reads the file `input`. The files are in memory, in a directory of their own,
#         and are deleted when the program has ended. The variable NICENESS lowers its priority.
#
# It decides one thing: when the connection closes, the plugin has given up or has died, and the program must end.
use strict;
use warnings;
use parent -norequire, 'Role';
use Role;
use Job;

my $CANNOT_RUN = 127;
my $CHUNK_BYTES = 65_536;
my $PROGRAMS = __FILE__ =~ s{/[^/]+\z}{}r;

sub apply_spec {
    my ($self) = @_;
    $self->{spec} = $self->read_spec;
    $self->set_state('ready') if !$self->{terminating};
    return;
}

sub run_program {
    my ($self, $client) = @_;
    return if !$self->is_new_child('program ' . ++$self->{programs});
    $SIG{$_} = 'DEFAULT' for qw(TERM INT CHLD);
    my $directory = "/run/program-$$";
    my $code = eval { serve($client, $directory) } // do { send_field($client, errors => $@); $CANNOT_RUN };
    remove_directory($directory);
    send_field($client, exit => $code);
    exit 0;
}

sub serve {
    my ($client, $directory) = @_;
    remove_directory($directory);
    mkdir $directory and chdir $directory or die "cannot create $directory: $!\n";
    syswrite $client, "ready\n";
    my $job = Job->new;
    $job->receive($client);
    pipe my $output, my $output_end or die "cannot create a pipe: $!\n";
    pipe my $errors, my $errors_end or die "cannot create a pipe: $!\n";
    my $program = fork // die "cannot fork: $!\n";
    become_program($job, $output_end, $errors_end) if $program == 0;
    close $_ for $output_end, $errors_end;
    kill 'KILL', $program if !relay($client, output => $output, errors => $errors);
    waitpid $program, 0;
    return $? & 127 ? 128 + ($? & 127) : $? >> 8;
}

sub become_program {
    my ($job, $output, $errors) = @_;
    local %ENV = (%ENV, %{ $job->{environment} // {} }, PATH => "$PROGRAMS:/usr/bin:/usr/sbin");
    local $ENV{LD_PRELOAD} = "$PROGRAMS/libopenebs-full.so";
    local $SIG{PIPE} = 'DEFAULT';
    setpriority 0, 0, $ENV{NICENESS} // 0;
    open STDOUT, '>&', $output and open STDERR, '>&', $errors and open STDIN, '<', 'input' or exit $CANNOT_RUN;
    my @command = @{ $job->{command} };
    exec { $command[0] } @command or print {*STDERR} "cannot run $command[0]: $!\n";
    exit $CANNOT_RUN;
}

# Passes on what the program writes, until it has closed both pipes. Returns false if the plugin closes the connection first.
sub relay {
    my ($client, %pipes) = @_;
    while (%pipes) {
        my $bits = '';
        vec($bits, fileno $_, 1) = 1 for $client, values %pipes;
        next if select($bits, undef, undef, undef) <= 0;
        return 0 if vec $bits, fileno $client, 1;
        for my $kind (grep { vec $bits, fileno $pipes{$_}, 1 } keys %pipes) {
            if (sysread $pipes{$kind}, my $chunk, $CHUNK_BYTES) { send_field($client, $kind, $chunk) }
            else { delete $pipes{$kind} }
        }
    }
    return 1;
}

sub send_field {
    my ($client, $kind, $value) = @_;
    my $field = "$kind " . length($value) . "\n$value";
    while ($field ne '') {
        my $written = syswrite $client, $field or return;
        substr $field, 0, $written, '';
    }
    return;
}

sub remove_directory {
    my ($directory) = @_;
    opendir my $entries, $directory or return;
    unlink map { "$directory/$_" } readdir $entries;
    rmdir $directory;
    return;
}

sub is_holding { my ($self) = @_; return $self->running_children > 0 }

# Each program belongs to a step that the plugin repeats, and a Ceph that hangs must not delay the shutdown of the host.
sub drained { return 1 }

sub status { return () }

sub tick { return }

sub shut_down { return }

1;
