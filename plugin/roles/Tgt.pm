package Tgt;

# Client for tgtd's management socket. It replaces tgtadm, which takes CHAP passwords as arguments, where every user of the host
# can read them. Requests and answers are struct tgtadm_req (120 bytes without padding) and tgtadm_rsp of tgt's usr/tgtadm.h
# (1.0.85), in the host's byte order.
use strict;
use warnings;
use Role qw(connect_to);

my %MODE = (system => 0, target => 1, device => 2, portal => 3, lld => 4, session => 5, connection => 6, account => 7);
my %OP = (new => 0, delete => 1, show => 2, bind => 3, unbind => 4, update => 5);
my @ERRORS = (
    'success', 'unknown error', 'out of memory', 'no such driver', 'no such target', 'no such LUN',
    'no such session', 'no such connection', 'no such binding', 'target exists', 'LUN exists', 'binding exists',
    'ACL exists', 'no such ACL', 'account exists', 'no such account', 'too many accounts', 'invalid request',
    'outgoing account exists', 'target is active', 'LUN is active', 'driver is active', 'unsupported operation',
    'unknown parameter', 'removal prevented',
);
my $REQUEST_BYTES = 120;
my $RESPONSE_BYTES = 8;

sub new { my ($class, $path) = @_; return bless { path => $path }, $class }

sub alive {
    my ($self) = @_;
    return defined scalar connect_to($self->{path});
}

# Returns the text of a `show` request. Dies with tgtd's error.
sub call {
    my ($self, $op, $mode, %with) = @_;
    my $text = defined $with{text} ? "$with{text}\0" : '';
    my $length = $REQUEST_BYTES + length $text;
    my $request = pack 'l l Z64 L l Q Q L L L L L L',
        $MODE{$mode}, $OP{$op}, 'iscsi', $length, $with{tid} // 1, $with{sid} // 0, $with{lun} // 0, $with{cid} // 0,
        0, 0, $with{outgoing} // 0, 0, $with{force} // 0;
    my $socket = connect_to($self->{path}) or die "tgtd does not answer: $!\n";
    my $all = $request . $text;
    syswrite($socket, $all) == length $all or die "tgtd accepted only part of a request\n";
    my $answer = '';
    while (sysread $socket, $answer, 65_536, length $answer) { }
    die "tgtd closed the connection without an answer\n" if length $answer < $RESPONSE_BYTES;
    my ($error) = unpack 'L', $answer;
    die 'tgtd: ' . ($ERRORS[$error] // "error $error") . " ($op $mode)\n" if $error != 0;
    return substr $answer, $RESPONSE_BYTES;
}

# Returns the connections of logged-in initiators: ({ sid, cid, initiator, address }, ...)
sub connections {
    my ($self) = @_;
    my @found;
    my ($sid, $cid);
    for my $line (split /\n/, $self->call('show', 'connection')) {
        if ($line =~ /Session: (\d+)/) { $sid = $1 }
        elsif ($line =~ /Connection: (\d+)/) { $cid = $1 }
        elsif ($line =~ /Initiator: (\S+)/) { push @found, { sid => $sid, cid => $cid, initiator => $1 } }
        elsif ($line =~ /IP Address: ([0-9a-fA-F.:]+)/ && @found) { $found[-1]{address} = $1 }
    }
    return @found;
}

sub portals {
    my ($self) = @_;
    my $text = $self->call('show', 'portal');
    return $text =~ /Portal: (\S+?),/g;
}

1;
