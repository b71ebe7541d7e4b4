# Runs in the job of an import (src/services/imports/directories.ts). rsync reads all holes of a file, which can take hours, and writes
# all of a file of which one page has changed. So this handles the contents of such large files, and leaves all else to rsync.
package SparseFiles;
use strict;
use warnings;
use Fcntl qw(O_CREAT O_NOFOLLOW O_NONBLOCK O_RDONLY O_RDWR SEEK_SET);

my $LARGE_BYTES = 64 * 2**20;
my $CHUNK_BYTES = 2**20;
my ($SEEK_DATA, $SEEK_HOLE) = (3, 4);
my $VANISHED = 24;
my $ENXIO = 6;

# Takes copy or compare; which large files it handles, `all` or only those that are `costly` for rsync; the time from which a change of
# such a file makes its bytes count; and a command that ends with rsync, its options, and the two directories.
sub run {
    my ($action, $which, $since, @command) = @_;
    my ($from, $to) = splice @command, -2;
    my @files = grep { $which eq 'all' || $_->{is_sparse} || $action eq 'copy' && has_older_copy($to, $_) } find_large($from);
    if (@files) {
        my ($start) = grep { $command[$_] eq 'rsync' } keys @command;
        my $job = { from => $from, to => $to, since => $since, rsync => [@command[$start .. $#command]] };
        my $is_done = eval { $action eq 'copy' ? copy_all($job, @files) : compare_all($job, @files); 1 };
        # The exit code of die could be one that rsync uses.
        if (!$is_done) {
            print {*STDERR} $@;
            exit 1;
        }
        push @command, '--from0', '--exclude-from=' . write_list('others', map { pattern_of($_) } map { names_of($_) } @files);
    }
    exec { $command[0] } @command, $from, $to or die "cannot run $command[0]: $!\n";
}

# Returns each file once, with its first name, and the others in `links`.
sub find_large {
    my ($top) = @_;
    local $/ = "\0";
    open my $handle, '-|', 'find', $top, qw(-ignore_readdir_race -type f -size), "+${LARGE_BYTES}c", '-printf', '%D:%i %s %b %T@ %P\0'
        or die "cannot run find: $!\n";
    chomp(my @lines = readline $handle);
    close $handle or warn "cannot search all of $top for large files\n";
    my (@files, %by_inode);
    for my $line (sort @lines) {
        my ($inode, $size, $blocks, $time, $name) = split / /, $line, 5;
        if ($by_inode{$inode}) {
            push @{ $by_inode{$inode}{links} }, $name;
            next;
        }
        my $is_sparse = $size - 512 * $blocks >= $LARGE_BYTES;
        push @files, $by_inode{$inode} = { name => $name, links => [], size => $size, time => $time, is_sparse => $is_sparse };
    }
    return @files;
}

sub names_of {
    my ($file) = @_;
    return ($file->{name}, @{ $file->{links} });
}

sub has_older_copy {
    my ($top, $file) = @_;
    my $time = (lstat "$top$file->{name}")[9];
    return defined $time && -f _ && $time != int $file->{time};
}

sub copy_all {
    my ($job, @files) = @_;
    for my $file (@files) {
        my $source = open_source($job, $file) // next;
        next if !is_stale($job, $file) && !has_changed($job, $file);
        my $copy = create_copy($job->{to}, $file);
        truncate $copy, -s $source or die "cannot resize $file->{name}: $!\n";
        for_each_difference($source, $copy, sub { write_checked($file, $copy, @_) });
        truncate $copy, -s $source or die "cannot resize $file->{name}: $!\n";
        # The time from before the reading, so that the next pass sees each later change.
        system('touch', '-m', '-d', "\@$file->{time}", "$job->{to}$file->{name}") == 0 or die "cannot set the time of $file->{name}\n";
        pass_attributes($job, $file);
        $file->{is_copied} = 1;
    }
    pass_attributes($job, grep { !$_->{is_copied} } @files);
    return;
}

# Prints a difference as rsync does.
sub compare_all {
    my ($job, @files) = @_;
    local $| = 1;
    for my $file (@files) {
        next if is_equal($job, $file);
        print ">f $file->{name}\n";
        return;
    }
    pass_attributes($job, @files);
    return;
}

sub is_equal {
    my ($job, $file) = @_;
    return 0 if is_stale($job, $file);
    return 1 if !has_changed($job, $file);
    my $source = open_source($job, $file) // return 0;
    sysopen my $copy, "$job->{to}$file->{name}", O_RDONLY | O_NOFOLLOW or die "cannot read the copy of $file->{name}: $!\n";
    return for_each_difference($source, $copy, sub { 0 });
}

# True if the copy is missing, or has another size, time or other names. Perl's own stat has only whole seconds.
sub is_stale {
    my ($job, $file) = @_;
    my $copy = "$job->{to}$file->{name}";
    return 1 if count_names($job->{to}, $file) != 1 + @{ $file->{links} };
    open my $handle, '-|', 'find', $copy, '-printf', '%s %T@' or die "cannot run find: $!\n";
    my $found = readline $handle;
    close $handle or die "cannot read the time of $copy\n";
    return $found ne "$file->{size} $file->{time}";
}

# Returns how many names of the file its copy has. 0 if that is missing, or if it also has a name that the file lacks.
sub count_names {
    my ($top, $file) = @_;
    my ($inode, $links) = stat_copy($top, $file->{name}) or return 0;
    my $count = grep { ((stat_copy($top, $_))[0] // '') eq $inode } names_of($file);
    return $count == $links ? $count : 0;
}

# Returns the inode and the number of names of a regular file to which no symbolic link leads, or nothing.
sub stat_copy {
    my ($top, $name) = @_;
    return if (grep { -l } parents_of($top, $name)) || !lstat "$top$name" || !-f _;
    return (lstat _)[1, 3];
}

sub has_changed {
    my ($job, $file) = @_;
    return scalar grep { ((lstat "$_$file->{name}")[10] // $job->{since}) + 1 > $job->{since} } @{$job}{qw(from to)};
}

# Returns nothing if a container has removed or replaced the file meanwhile.
sub open_source {
    my ($job, $file) = @_;
    my $path = "$job->{from}$file->{name}";
    if (sysopen my $handle, $path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK) {
        return -f $handle ? $handle : undef;
    }
    my $error = "$!";
    die "cannot read $path: $error\n" if lstat $path && -f _;
    return;
}

# Opens the copy, and gives it all names of the file.
sub create_copy {
    my ($top, $file) = @_;
    my $path = "$top$file->{name}";
    clear_path($top, $file->{name}) if count_names($top, $file) == 0;
    sysopen my $handle, $path, O_RDWR | O_CREAT | O_NOFOLLOW, oct 600 or die "cannot create $path: $!\n";
    for my $name (@{ $file->{links} }) {
        clear_path($top, $name);
        link $path, "$top$name" or die "cannot create $top$name: $!\n";
    }
    return $handle;
}

# An earlier pass may have copied a link or a file where a directory is now. Nothing is written through such a link.
sub clear_path {
    my ($top, $name) = @_;
    for my $parent (parents_of($top, $name)) {
        next if lstat $parent && -d _;
        unlink $parent;
        mkdir $parent, oct 700 or die "cannot create $parent: $!\n";
    }
    my $path = "$top$name";
    return if !lstat $path;
    system('rm', '-rf', '--one-file-system', $path) == 0 or die "cannot replace $path\n";
    return;
}

sub parents_of {
    my ($top, $name) = @_;
    my @names = split m{/}, $name;
    return map { $top . join '/', @names[0 .. $_] } 0 .. $#names - 1;
}

# Reads both files where one of them has data. Gives each offset and chunk of the source that differs to $handle, until that returns
# false. Returns true if it has reached the end.
sub for_each_difference {
    my ($source, $copy, $handle) = @_;
    my $offset = 0;
    while (my @starts = sort { $a <=> $b } map { find_next($_, $offset, $SEEK_DATA) // () } $source, $copy) {
        $offset = 0 + $starts[0];
        my ($end) = reverse sort { $a <=> $b } map { find_next($_, $offset, $SEEK_HOLE) // $offset } $source, $copy;
        while ($offset < $end) {
            my $length = $end - $offset < $CHUNK_BYTES ? $end - $offset : $CHUNK_BYTES;
            my ($wanted, $found) = (read_at($source, $offset, $length), read_at($copy, $offset, $length));
            return 0 if $wanted ne $found && !$handle->($offset, $wanted);
            $offset += $length;
        }
    }
    return 1;
}

# Returns undef if the file has no more of that. Any other error must not pass for a hole, or the copy would lack data and count as equal.
sub find_next {
    my ($handle, $offset, $what) = @_;
    my $found = sysseek $handle, $offset, $what;
    die "cannot find the data of a sparse file: $!\n" if !defined $found && $! != $ENXIO;
    return $found;
}

sub read_at {
    my ($handle, $offset, $length) = @_;
    sysseek $handle, $offset, SEEK_SET or die "cannot seek in a sparse file: $!\n";
    defined sysread $handle, my $chunk, $length or die "cannot read a sparse file: $!\n";
    return $chunk;
}

# Reads the chunk again, so that each byte of the copy has been compared after one pass.
sub write_checked {
    my ($file, $copy, $offset, $chunk) = @_;
    write_at($copy, $offset, $chunk) or die "cannot write $file->{name}: $!\n";
    read_at($copy, $offset, length $chunk) eq $chunk or die "the copy of $file->{name} differs from what was written\n";
    return 1;
}

sub write_at {
    my ($handle, $offset, $chunk) = @_;
    sysseek $handle, $offset, SEEK_SET or return 0;
    while ($chunk ne '') {
        my $written = syswrite $handle, $chunk or return 0;
        substr $chunk, 0, $written, '';
    }
    return 1;
}

# Lets rsync copy or compare owners, modes and attributes. It reads no file whose copy has the same size.
sub pass_attributes {
    my ($job, @files) = @_;
    return if !@files;
    my $list = write_list('sparse', map { "./$_->{name}" } @files);
    my @options = (qw(--no-checksum --size-only --no-times --info=progress0 --ignore-missing-args --from0), "--files-from=$list");
    my $status = system @{ $job->{rsync} }, @options, $job->{from}, $job->{to};
    die "rsync has failed on the attributes of a sparse file\n" if $status != 0 && $status >> 8 != $VANISHED;
    return;
}

# For rsync, a backslash is an escape only in a pattern with a wildcard.
sub pattern_of {
    my ($name) = @_;
    return '/' . ($name =~ /[*?[]/ ? $name =~ s/([*?[\\])/\\$1/gr : $name);
}

sub write_list {
    my ($name, @entries) = @_;
    my $path = "/tmp/$name-$$";
    open my $handle, '>', $path or die "cannot create $path: $!\n";
    print {$handle} map { "$_\0" } @entries;
    close $handle or die "cannot write $path: $!\n";
    return $path;
}

1;
