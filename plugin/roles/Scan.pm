# Runs in a job, and says what is in the directories of a project (src/services/projects/places/scan.ts).
package Scan;
use strict;
use warnings;
use BackupFiles;
use Fcntl qw(O_NONBLOCK O_RDONLY);

my $SQLITE_HEADER = "SQLite format 3\0";
my $NETWORK_TYPES = qr/\A(?:nfs|cifs|smb|ceph|9p|virtiofs|fuse)/;

# Prints one line for each path: its type, its bytes, its files, the bytes in its long holes, whether it is
# mounted, and in hexadecimal the first file whose name matches $database. A file whose path matches $foreign
# counts neither for the holes nor as a database, and one that matches $excluded does not count for the holes.
sub scan_all {
    my ($max_files, $database, $foreign, $excluded, @paths) = @_;
    my @mounts = read_mounts();
    for my $path (@paths) {
        my $type = -d $path ? 'directory' : -f _ ? 'file' : 'special';
        my ($bytes, $files, $hole_bytes, $found) = walk($path, $max_files, qr/$database/, qr/$foreign/s, qr/$excluded/s);
        $found = $path =~ s{.*/}{}sr if $type eq 'file' && is_sqlite($path);
        my $is_mounted = grep { is_mounted($path, $_) } @mounts;
        print join(' ', $type, $bytes, $files, $hole_bytes, $is_mounted ? 1 : 0, unpack 'H*', $found), "\n";
    }
    return;
}

# A database that is mounted alone can have any name.
sub is_sqlite {
    my ($path) = @_;
    sysopen my $handle, $path, O_RDONLY | O_NONBLOCK or return 0;
    sysread $handle, my $start, length $SQLITE_HEADER or return 0;
    return $start eq $SQLITE_HEADER;
}

sub read_mounts {
    open my $handle, '<', '/proc/self/mountinfo' or die "cannot read the mounts: $!\n";
    my @lines = readline $handle;
    close $handle or die "cannot read the mounts: $!\n";
    return map { parse_mount($_) } @lines;
}

sub parse_mount {
    my ($line) = @_;
    my ($root, $point) = map { s/\\([0-7]{3})/chr oct $1/ger } (split / /, $line)[3, 4];
    my ($type) = $line =~ / - (\S+)/;
    return +{ root => $root, point => $point, type => $type };
}

# The job has each path as a mount. Its root is / only if the path is a whole file system.
sub is_mounted {
    my ($path, $mount) = @_;
    return index($mount->{point}, "$path/") == 0 if $mount->{point} ne $path;
    return $mount->{root} eq '/' || $mount->{type} =~ $NETWORK_TYPES;
}

# Visits one level after the other.
sub walk {
    my ($top, $max_files, $database, $foreign, $excluded) = @_;
    my @pending = ($top);
    my ($bytes, $files, $hole_bytes, $found) = (0, 0, 0, '');
    while ($files < $max_files && defined(my $path = shift @pending)) {
        my ($size, $blocks) = (lstat $path)[7, 12];
        next if !defined $blocks;
        $bytes += $blocks * 512;
        if (-d _) {
            opendir my $handle, $path or next;
            while (@pending < $max_files && defined(my $name = readdir $handle)) {
                push @pending, "$path/$name" if $name ne '.' && $name ne '..';
            }
        } elsif (-f _) {
            my $name = $path =~ s{.*/}{}sr;
            if ($found eq '' && $name =~ $database && $path !~ $foreign) {
                $found = $path eq $top ? $name : substr $path, length($top) + 1;
            }
            # Compression and short holes save blocks too, but a restore may need these.
            my $unallocated = $size - $blocks * 512;
            my $may_count = $unallocated > 0 && $path !~ $foreign && $path !~ $excluded;
            $hole_bytes += $unallocated if $may_count && BackupFiles::has_long_holes($path, $size, $unallocated);
        }
        $files++ if $path ne $top;
    }
    return ($bytes, $files, $hole_bytes, $found);
}

1;
