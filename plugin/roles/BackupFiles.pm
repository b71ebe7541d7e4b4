# Runs in the job of restic, and adds what restic lacks (src/services/backups/restic/backup-files.ts).
#
# A list of sparse files has one line for each: the bytes in its holes, its size, and its path in hexadecimal.
# The line "long" follows that of a file whose holes are so long that restic restores nearly all of them.
package BackupFiles;
use strict;
use warnings;
use Fcntl qw(O_CREAT O_EXCL O_NOFOLLOW O_NONBLOCK O_RDONLY O_WRONLY SEEK_SET);

my $MIN_HOLE_BYTES = 8192;
my $LONG_HOLE_BYTES = 64 * 2**20;
my $MAX_LIST_BYTES = 16 * 2**20;
my $CHUNK_BYTES = 2**20;
my $EMPTY_CHUNK = "\0" x $CHUNK_BYTES;
my $MAX_BLOCK_BYTES = 4096;
my ($SEEK_DATA, $SEEK_HOLE) = (3, 4);
my $NO_LIST = '--tag=no-sparse-list';

# Lists the sparse files below $directory in the file $list, and starts restic with a tag that says how many files it must save.
sub scan {
    my ($directory, $list, $other_files, @restic) = @_;
    my ($files, $lines) = walk($directory);
    $files += $other_files;
    if ($other_files > 0 && write_list($list, $lines)) {
        $files++;
        push @restic, '--tag=sparse-list';
        local $| = 1;
        print qq({"message_type":"sparse-list"}\n);
    } else {
        push @restic, $NO_LIST;
    }
    exec { $restic[0] } @restic, announce_files($files) or die "cannot run restic: $!\n";
}

# Like `scan` for $top/NAME of each tag part=NAME/..., and like `measure` for these tags. Each list is in a directory NAME too.
sub scan_parts {
    my ($top, $list, $other_files, $tags, @restic) = @_;
    my ($all_files, $lists, @tags) = ($other_files, 0);
    for my $tag (split /,/, $tags) {
        my $name = name_in($tag);
        my ($files, $lines, $bytes) = walk("$top/$name");
        $all_files += $files;
        $lists += write_list($list =~ s{([^/]+)\z}{$name/$1}r, $lines);
        push @tags, "$tag/$files/$bytes";
    }
    push @restic, $NO_LIST if $lists == 0;
    exec { $restic[0] } @restic, announce_files($all_files + $lists), announce_parts(@tags) or die "cannot run restic: $!\n";
}

# Adds to each tag part=NAME/... the files and bytes that restic will find in $top/NAME, and starts restic with these tags.
sub measure {
    my ($top, $tags, @restic) = @_;
    my $excluded = join '|', '(?!)', map { /\A--exclude=(.+)/s ? pattern_of($1) : () } @restic;
    my @tags = map { join '/', $_, count_files("$top/" . name_in($_), qr/$excluded/s) } split /,/, $tags;
    exec { $restic[0] } @restic, announce_parts(@tags) or die "cannot run restic: $!\n";
}

sub name_in {
    my ($tag) = @_;
    return ($tag =~ m{\Apart=([^/]+)})[0];
}

# Returns the number of files that it has written.
sub write_list {
    my ($list, $lines) = @_;
    return 0 if $lines eq '';
    open my $handle, '>', $list or die "cannot create $list: $!\n";
    print {$handle} $lines;
    close $handle or die "cannot write $list: $!\n";
    return 1;
}

# Tells the plugin, and returns the option for restic.
sub announce_files {
    my ($files) = @_;
    local $| = 1;
    print qq({"message_type":"scan","files":$files}\n);
    return "--tag=files=$files";
}

sub announce_parts {
    my @tags = @_;
    local $| = 1;
    print '{"message_type":"parts","tags":[', join(',', map { qq("$_") } @tags), "]}\n";
    return map { "--tag=$_" } @tags;
}

# The plugin uses only escapes, a star in a name, and /**/ for any number of directories.
sub pattern_of {
    my ($exclude) = @_;
    my %wildcards = ('/**/' => '/(?:.*/)?', '*' => '[^/]*');
    return '\A' . ($exclude =~ s{\\(.)|(/\*\*/|\*)|(.)}{defined $2 ? $wildcards{$2} : quotemeta($1 // $3)}gser) . '\z';
}

sub count_files {
    my ($top, $excluded) = @_;
    my @pending = ($top);
    my ($files, $bytes) = (0, 0);
    while (defined(my $path = pop @pending)) {
        next if $path =~ $excluded || !lstat $path;
        if (-f _) {
            $files++;
            $bytes += -s _;
        } elsif (-d _ && opendir my $handle, $path) {
            push @pending, map { "$path/$_" } grep { $_ ne '.' && $_ ne '..' } readdir $handle;
        }
    }
    return ($files, $bytes);
}

# Returns the number of regular files, the list of the sparse ones, and the size of all. What cannot be read counts as one file, which restic then lacks.
# It goes in restic's order, because restic restores the content into the first of several hard links.
sub walk {
    my ($top) = @_;
    my @pending = ($top);
    my ($files, $lines, $bytes, %is_listed) = (0, '', 0);
    while (defined(my $path = pop @pending)) {
        my ($inode, $size, $blocks) = (lstat $path)[1, 7, 12];
        if (!defined $inode) {
            $files++;
        } elsif (-d _) {
            if (opendir my $handle, $path) {
                push @pending, map { "$path/$_" } reverse sort grep { $_ ne '.' && $_ ne '..' } readdir $handle;
            } else {
                $files++;
            }
        } elsif (-f _) {
            $files++;
            $bytes += $size;
            my $hole_bytes = $size - $blocks * 512;
            next if $hole_bytes < $MIN_HOLE_BYTES || $is_listed{$inode}++ || length $lines > $MAX_LIST_BYTES;
            $lines .= "$hole_bytes $size " . unpack('H*', substr $path, length $top) . "\n";
            $lines .= "long\n" if has_long_holes($path, $size, $hole_bytes);
        }
    }
    return ($files, $lines, $bytes);
}

# True if the holes are long on average. restic fills at most 1 MiB of each.
sub has_long_holes {
    my ($path, $size, $hole_bytes) = @_;
    my $max_holes = int $hole_bytes / $LONG_HOLE_BYTES or return 0;
    sysopen my $handle, $path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK or return 0;
    my $offset = 0;
    for my $holes (0 .. $max_holes) {
        $offset = sysseek $handle, $offset, $SEEK_HOLE or return 0;
        return $holes > 0 if $offset >= $size;
        $offset = sysseek $handle, 0 + $offset, $SEEK_DATA or return $holes < $max_holes;
    }
    return 0;
}

# Writes the files in $list below $directory, with a hole for each block of zeros. @dump prints a file if it gets $source and its path.
# A file that fails is left to `restic restore`, which reports why.
# For a line that ends with "long", this only clears the path: restic makes no holes in an existing file.
sub write_sparse {
    my ($directory, $list, $source, @dump) = @_;
    open my $handle, '<', $list or die "cannot read $list: $!\n";
    my @files = map { +{ size => $_->[1], path => pack('H*', $_->[2]), is_long => $_->[3] } } map { [split] } readline $handle;
    @files = grep { make_parents($directory, $_->{path}) } @files;
    # An earlier attempt may have filled the volume with them.
    unlink map { $directory . $_->{path} } @files;
    for my $file (grep { !$_->{is_long} } @files) {
        my $target = $directory . $file->{path};
        sysopen my $output, $target, O_WRONLY | O_CREAT | O_EXCL, oct 600 or next;
        open my $input, '-|', @dump, $source . $file->{path} or die "cannot run restic: $!\n";
        # Otherwise xfs allocates blocks ahead of each write that extends the file.
        my $is_written = truncate($output, $file->{size}) && copy_blocks($input, $output);
        my $is_read = close $input;
        unlink $target if !$is_written || !$is_read;
    }
    return;
}

# Returns false if the way to the file leads through anything but directories, such as a symbolic link.
sub make_parents {
    my ($directory, $path) = @_;
    my (undef, @names) = split m{/}, $path, -1;
    return 0 if $path !~ m{\A/} || grep { /\A\.{0,2}\z/ } @names;
    pop @names;
    for my $name (@names) {
        $directory .= "/$name";
        mkdir $directory, oct 700;
        return 0 if !lstat $directory || !-d _;
    }
    return 1;
}

# Returns false if a write fails.
sub copy_blocks {
    my ($input, $output) = @_;
    my $block_bytes = (stat $output)[11];
    $block_bytes = $MAX_BLOCK_BYTES if $block_bytes > $MAX_BLOCK_BYTES;
    my $offset = 0;
    while (my $length = read $input, my $chunk, $CHUNK_BYTES) {
        for my $run (runs_of_data($chunk, $block_bytes)) {
            my ($start, $end) = @{$run};
            sysseek $output, $offset + $start, SEEK_SET or return 0;
            return 0 if (syswrite($output, $chunk, $end - $start, $start) // 0) != $end - $start;
        }
        $offset += $length;
    }
    return 1;
}

# Returns the start and the end of each row of blocks that are not all zeros.
sub runs_of_data {
    my ($chunk, $block_bytes) = @_;
    return if $chunk eq $EMPTY_CHUNK;
    my @runs;
    my $start = 0;
    for my $block (unpack "(a$block_bytes)*", $chunk) {
        my $end = $start + length $block;
        if ($block ne "\0" x length $block) {
            push @runs, [$start, $start] if !@runs || $runs[-1][1] != $start;
            $runs[-1][1] = $end;
        }
        $start = $end;
    }
    return @runs;
}

1;
