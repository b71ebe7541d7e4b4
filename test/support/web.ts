/** A web server for test containers. The image `lab` has none, so the container runs this machine's Perl. */

/** Forks for each connection, so that a silent client does not block the others. */
const server = String.raw`
  use Socket;
  my ($port, $text) = @ARGV;
  $SIG{TERM} = sub { exit 0 };
  $SIG{CHLD} = "IGNORE";
  socket(my $listener, PF_INET, SOCK_STREAM, 0) or die "socket: $!";
  setsockopt($listener, SOL_SOCKET, SO_REUSEADDR, 1);
  bind($listener, sockaddr_in($port, INADDR_ANY)) && listen($listener, 128) or die "port $port: $!";
  while (1) {
    accept(my $client, $listener) or next;
    next if fork;
    my $length = 0;
    while (<$client>) { $length = $1 if /^content-length: *(\d+)/i; last if /^\r?$/ }
    read($client, my $body, $length);
    syswrite($client, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: " . length($text) . "\r\n\r\n$text");
    exit 0;
  }`;

/**
 * The last arguments of `docker run`: a mount, the image and the command. The container answers each HTTP
 * request on the port with the text, and ends at once on SIGTERM.
 *
 * @example host.ok('run', '-d', '-p', '80', ...webServer('one'))
 */
export function webServer(text: string, port = 80): string[] {
  return ['-v', '/usr:/usr:ro', 'lab', 'perl', '-e', server, '--', String(port), text];
}
