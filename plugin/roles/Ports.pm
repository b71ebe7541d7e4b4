# Passes the published ports of a copy on to its services (src/services/copies/compose/file.ts). Docker publishes no port of a
# network without a way out. It connects only to the targets in its arguments.
package Ports;
use strict;
use warnings;
use IO::Socket::INET;
use Socket qw(IPPROTO_TCP SHUT_WR SOMAXCONN TCP_NODELAY);

# Each argument is PORT=HOST:PORT. Each connection gets two processes, one for each direction.
sub forward {
    my @routes = @_;
    # The first process of a container gets no signal without a handler.
    local $SIG{TERM} = local $SIG{INT} = sub { exit 0 };
    local $SIG{CHLD} = local $SIG{PIPE} = 'IGNORE';
    my @listeners = map { listen_for($_) } @routes;
    my $all = '';
    vec($all, fileno $_->{socket}, 1) = 1 for @listeners;
    while (1) {
        select my $ready = $all, undef, undef, undef;
        for my $listener (grep { vec $ready, fileno $_->{socket}, 1 } @listeners) {
            my $client = $listener->{socket}->accept or next;
            serve($client, $listener->{target}) if (fork // -1) == 0;
        }
    }
    return;
}

sub listen_for {
    my ($route) = @_;
    my ($port, $target) = split /=/, $route, 2;
    my $socket = IO::Socket::INET->new(LocalPort => $port, Listen => SOMAXCONN, ReuseAddr => 1, Blocking => 0)
        or die "cannot listen on port $port: $@\n";
    return { socket => $socket, target => $target };
}

# Looks the name up for each connection, because a service that restarts can get another address.
sub serve {
    my ($client, $target) = @_;
    my $server = IO::Socket::INET->new(PeerAddr => $target, Timeout => 10) or die "cannot reach $target: $@\n";
    setsockopt $_, IPPROTO_TCP, TCP_NODELAY, 1 for $client, $server;
    my $child = fork // die "cannot serve $target: $!\n";
    pass($child ? ($client, $server) : ($server, $client));
    exit 0;
}

sub pass {
    my ($from, $to) = @_;
    while (sysread $from, my $bytes, 65_536) {
        print {$to} $bytes or last;
    }
    shutdown $to, SHUT_WR;
    return;
}

1;
