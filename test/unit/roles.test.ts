import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import net from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';

const modules = readdirSync('plugin/roles').filter((file) => file.endsWith('.pm'));

describe('the roles', () => {
  it.each(modules)('%s compiles without a warning', (file) => {
    const loaded = file === 'Role.pm' ? [] : ['-MRole'];
    const check = spawnSync('perl', ['-Iplugin/roles', ...loaded, '-wc', `plugin/roles/${file}`], {
      encoding: 'utf8',
    });
    expect(check.stderr.trim()).toBe(`plugin/roles/${file} syntax OK`);
  });

  it('detect the mount that a killed daemon left behind', () => {
    const program = "print join ' ', map { Initiator::mounted($_) ? 1 : 0 } '/proc', '/run/no-lun';";
    const { stdout } = spawnSync('perl', ['-Iplugin/roles', '-MRole', '-MInitiator', '-e', program], {
      encoding: 'utf8',
    });
    expect(stdout).toBe('1 0');
  });

  it.each([
    ['127.0.0.1', '127.0.0.1:13260'],
    ['fd00::1', '[fd00::1]:13260'],
  ])('write the portal for %s as %s', (address, portal) => {
    const program = `print Target::portal_of({ address => '${address}', port => 13260 });`;
    const { stdout } = spawnSync('perl', ['-Iplugin/roles', '-MRole', '-MTarget', '-e', program], {
      encoding: 'utf8',
    });
    expect(stdout).toBe(portal);
  });

  it.each([
    ['a comma in the portal', 'portal 127.0.0.1:13260,user=x'],
    ['a comma in the IQN', 'iqn iqn.2016-09.com.openebs:v1,lun=0'],
    ['a comma in the account', 'user u,password=x'],
    ['a second item in the file', 'file disk.img,bstype=sg'],
    ['a path for a file', 'file ../../etc/shadow'],
    ['a path for a secret', 'secret ../etc/shadow'],
    ['a space in the admitted name', 'admit iqn.a b c d'],
    ['a comma in the admitted account', 'admit iqn.a user,password=x secret-1'],
    ['an invalid port', 'port 80;reboot'],
    ['an argument that is not an option', 'arg /bin/sh'],
    ['a NUL', 'volume v1\0'],
    ['a carriage return', 'initiator iqn.a\r'],
  ])('reject a spec with %s', (_what, line) => {
    const directory = mkdtempSync(join(tmpdir(), 'spec-'));
    writeFileSync(join(directory, 'spec'), `generation 0a\n${line}\nfuture anything at all\n`);
    const program = `Role::set_spec_dir('${directory}'); print ref Role->new->read_spec('arg');`;
    const { stdout, stderr } = spawnSync('perl', ['-Iplugin/roles', '-MRole', '-e', program], {
      encoding: 'utf8',
    });
    rmSync(directory, { recursive: true });
    expect(stdout).toBe('');
    expect(stderr).toBe(
      `the settings of this container have an invalid value for ${line.split(' ')[0] ?? ''}\n`,
    );
  });

  it('accept the specs that the plugin writes, even with unknown keys of a newer version', () => {
    const directory = mkdtempSync(join(tmpdir(), 'spec-'));
    const lines = [
      ...['generation 0123456789abcdef', 'volume v1', 'iqn iqn.2016-09.com.openebs:v1', 'address fd00::1'],
      ...['port 13260', 'size 1073741824', 'file disk.img', 'drain 1.5', 'portal [fd00::1]:13260'],
      ...['admit iqn.2016-09.com.openebs:node-0a v1-3 secret-3', 'initiator iqn.a:b', 'user v1-3'],
      ...['secret secret', 'formed yes', 'after 13260-14259', 'arg --data-dir=/data', 'future a,b c'],
    ];
    writeFileSync(join(directory, 'spec'), `${lines.join('\n')}\n`);
    const program = `Role::set_spec_dir('${directory}'); print scalar keys %{ Role->new->read_spec('arg') };`;
    const { stdout, stderr } = spawnSync('perl', ['-Iplugin/roles', '-MRole', '-e', program], {
      encoding: 'utf8',
    });
    rmSync(directory, { recursive: true });
    expect(stdout).toEqual(String(lines.length));
    expect(stderr).toBe('');
  });

  it.each([
    { what: 'gives up when no request ends', completed: '7', inProgress: 1, expected: '46' },
    { what: 'waits while requests end', completed: '$second', inProgress: 1, expected: 'never' },
    { what: 'waits while a container needs none', completed: '7', inProgress: 0, expected: 'never' },
  ])('a stopping initiator of an RBD image $what', ({ completed, expected, inProgress }) => {
    const program = `
      my $second;
      *RbdInitiator::now = sub { $second };
      *RbdInitiator::line_of = sub { "3 0 0 0 ${completed} 0 0 0 ${String(inProgress)} $second $second 0 0 0 0" };
      *Initiator::drained = *Role::say_log = sub { 0 };
      my $role = RbdInitiator->new;
      @{$role}{qw(sys stop_at spec)} = ('loop', 90, { drain => 90 });
      for ($second = 0; $second < 90 && $role->{stop_at} > $second; $second++) { $role->drained }
      print $second == 90 ? 'never' : $second - 1;`;
    const { stdout, stderr } = spawnSync(
      'perl',
      ['-Iplugin/roles', '-MRole', '-MRbdInitiator', '-e', program],
      {
        encoding: 'utf8',
      },
    );
    expect(stdout).toEqual(expected);
    expect(stderr).toBe('');
  });

  it('detect connections to a port, also before a login is finished', async () => {
    const server = net.createServer({ allowHalfOpen: true }).listen(0, '127.0.0.1');
    await once(server, 'listening');
    const { port } = server.address() as net.AddressInfo;
    const connected = (address = '127.0.0.1') =>
      spawnSync(
        'perl',
        [
          '-Iplugin/roles',
          '-MRole',
          '-MTarget',
          '-e',
          `print scalar Target::connected('${address}', ${String(port)})`,
        ],
        {
          encoding: 'utf8',
        },
      ).stdout;
    expect(connected()).toBe('0');
    const client = net.connect(port, '127.0.0.1');
    const [peer] = (await once(server, 'connection')) as [net.Socket];
    expect(connected()).toBe('1');
    expect(connected('127.0.0.2')).toBe('0');
    expect(connected('::1')).toBe('0');
    client.end();
    await once(peer.resume(), 'end');
    expect(connected()).toBe('1');
    peer.destroy();
    client.destroy();
    await once(client, 'close');
    expect(connected()).toBe('0');
    server.close();
  });

  it('release a device at once on request, and do not reconnect to its target', () => {
    const program = `
      my $role = Initiator->new;
      { no warnings; *Initiator::detach_loop = sub { print "detached ", $_[0]{device} // "", " " }; *Role::say_log = sub { };
        *Initiator::mounted = sub { 0 }; *Initiator::start_qemu = sub { die "started\n" } }
      $role->{qemu} = my $pid = fork || exec 'sleep', '60';
      $role->{device} = '/dev/loop9'; $role->{spec} = { volume => 'v1' };
      $role->abandon;
      $role->tick;
      print kill(0, $pid) ? 'alive' : 'dead', " $role->{state}: $role->{error}, ", $role->drained ? 'drained' : 'waits';`;
    const { stdout, stderr } = spawnSync('perl', ['-Iplugin/roles', '-MRole', '-MInitiator', '-e', program], {
      encoding: 'utf8',
    });
    expect(stderr).toBe('');
    expect(stdout).toBe(
      'detached /dev/loop9 detached  dead error: another host has taken over the volume, drained',
    );
  });

  it('detach a dead device only if the note names the same device and the same boot', () => {
    const boot = readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim();
    const fate = (noted: string, now: string, backing = ''): string => {
      const directory = mkdtempSync(join(tmpdir(), 'note-'));
      const note = join(directory, 'device');
      writeFileSync(note, `/dev/loop999999 ${noted}\n`);
      const program = `
        use subs 'system';
        BEGIN { *CORE::GLOBAL::system = sub { print "detached"; 0 } }
        require Initiator;
        my $role = Initiator->new;
        $role->{spec} = { volume => 'v1' };
        { no warnings; *Role::say_log = sub { };
          my $line = \\&Initiator::line_of;
          *Initiator::line_of = sub { $_[0] =~ /diskseq/ ? '${now}' : $_[0] =~ /backing_file/ ? '${backing}' : $line->(@_) };
          *Initiator::backing_device = sub { '' }; *Initiator::is_bound = sub { 1 } }
        Initiator::detach_dead_device($role, '${note}');`;
      const { stdout, stderr } = spawnSync('perl', ['-Iplugin/roles', '-MRole', '-e', program], {
        encoding: 'utf8',
      });
      rmSync(directory, { recursive: true });
      return stderr === '' ? stdout : stderr;
    };
    expect(fate(`0:57 5 ${boot}`, '5')).toBe('detached');
    expect(fate(`0:57 5 ${boot}`, '6')).toBe('');
    expect(fate('0:57 5 another-boot', '5')).toBe('');
    expect(fate('0:57', '5')).toBe('detached');
    // The initiator was killed after it attached the device, but before it noted the details.
    expect(fate(`wanted ${boot}`, '5', '/run/lun-v1')).toBe('detached');
    expect(fate(`wanted ${boot}`, '5', '/run/lun-v2')).toBe('');
    expect(fate(`wanted ${boot}`, '5')).toBe('');
    expect(fate('wanted another-boot', '5', '/run/lun-v1')).toBe('');
  });

  it.each([
    ['the same boot', 'v1-3', (boot: string) => `v1-3 ${boot}`, ''],
    ['an earlier boot', 'v1-3', () => 'v1-3 another-boot', 'lost'],
    ['an earlier boot and account', 'v1-4', () => 'v1-3 another-boot', ''],
    ['no boot, because it is incomplete', 'v1-3', () => 'v1-3', ''],
  ])('refuse the last initiator only after a reboot, with a record of %s', (_what, user, note, expected) => {
    const directory = mkdtempSync(join(tmpdir(), 'served-'));
    writeFileSync(
      join(directory, 'served'),
      note(readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim()),
    );
    const program = `
      Role::set_spec_dir('${directory}');
      my $role = Target->new;
      Target::set_backing_dir('${directory}');
      $role->{spec} = { admit => 'iqn.a ${user} secret-3', file => 'served', size => 1 };
      print $@ =~ /may be (lost)/ ? $1 : $@ if !eval { $role->check_file };
      $role->record_served('${user} ' . Role::boot_id());
      $role->check_file;`;
    const { stdout, stderr } = spawnSync('perl', ['-Iplugin/roles', '-MRole', '-MTarget', '-e', program], {
      encoding: 'utf8',
    });
    rmSync(directory, { recursive: true });
    expect(stdout).toEqual(expected);
    expect(stderr).toBe('');
  });

  it('restart etcd only if its configuration has changed', () => {
    const directory = mkdtempSync(join(tmpdir(), 'spec-'));
    writeFileSync(
      join(directory, 'spec'),
      'generation 0a\nformed no\nport 1\narg --config-file=/spec/etcd.json\n',
    );
    writeFileSync(join(directory, 'etcd.json'), '{"port":1}');
    const program = `
      Role::set_spec_dir('${directory}');
      my $role = EtcdMember->new;
      { no warnings; *Role::say_log = sub { }; *Role::spawn = sub { print "spawned "; 7 };
        *Role::end_child = sub { print "ended "; 1 }; *Role::reaped = sub { 0 } }
      my $write = sub { open my $file, '>', "${directory}/$_[0]" or die; print {$file} $_[1]; close $file };
      $role->apply_spec; $role->tick;
      $write->('spec', "generation 0b\\nformed yes\\nport 1\\narg --config-file=/spec/etcd.json\\n");
      $write->('server.crt', 'renewed');
      $role->apply_spec; $role->tick; print 'kept ';
      $write->('spec', "generation 0c\\nformed no\\nport 1\\narg --config-file=/spec/etcd.json\\n");
      $write->('etcd.json', '{"port":2}');
      $role->apply_spec; $role->tick; print $role->{state};`;
    const { stdout, stderr } = spawnSync(
      'perl',
      ['-Iplugin/roles', '-MRole', '-MEtcdMember', '-e', program],
      {
        encoding: 'utf8',
      },
    );
    rmSync(directory, { recursive: true });
    expect(stdout).toBe('spawned kept ended spawned starting');
    expect(stderr).toBe('');
  });

  it('stop etcd and its gate together, and log few rejected connections', () => {
    const program = `
      my $role = EtcdMember->new;
      { no warnings; *Role::say_log = sub { }; *EtcdMember::is_listening = sub { 0 };
        *Role::spawn = sub { my $pid = fork // die; exec 'sleep', '20' if !$pid; $pid } }
      $role->{spec} = { port => 1, gate => '192.0.2.1', arg => [] };
      for my $first (qw(gate etcd)) {
        $role->{retry_at} = 0;
        $role->tick;
        my @both = @{$role}{qw(gate etcd)};
        kill 'KILL', $role->{$first};
        $role->tick while $role->{etcd};
        print scalar(grep { $_ && !kill 0, $_ } @both), ' ', $role->{error} =~ /listen on (\\S+)/, ' ';
      }
      my $rejected = '{"level":"warn","caller":"embed/config_logging.go:170","msg":"rejected connection on peer endpoint"}';
      print scalar grep { !$role->is_surplus($_) } ($rejected, '{"level":"warn","msg":"slow disk"}') x 100;`;
    const { stdout, stderr } = spawnSync(
      'perl',
      ['-Iplugin/roles', '-MRole', '-MEtcdMember', '-e', program],
      {
        encoding: 'utf8',
      },
    );
    expect(stdout).toBe('2 192.0.2.1: 2  110');
    expect(stderr).toBe('');
  });

  it('do not take an unauthenticated caller that connects while the target starts for the connection of another program', () => {
    const program = `
      my @tables;
      { no warnings; *Target::connected = sub { @{ shift @tables } }; *Target::tgtd_sockets = sub { 0, 11 } }
      my $role = bless { spec => {} }, 'Target';
      for my $case ([[11, 12], [11, 13]], [[11, 12], [12]]) {
        @tables = @$case;
        print $role->has_foreign_connections ? 1 : 0;
      }`;
    const { stdout, stderr } = spawnSync('perl', ['-Iplugin/roles', '-MRole', '-MTarget', '-e', program], {
      encoding: 'utf8',
    });
    expect(stdout).toBe('01');
    expect(stderr).toBe('');
  });

  it('report etcd as ready when it has a log, not when its port is open', () => {
    const program = `
      use IO::Socket::INET;
      my $port = IO::Socket::INET->new(LocalAddr => '127.0.0.1', Listen => 1);
      my $role = EtcdMember->new;
      my $log = 0;
      { no warnings; *Role::say_log = sub { }; *Role::reaped = sub { 0 }; *EtcdMember::has_log = sub { $log } }
      $role->{etcd} = 7;
      $role->{spec} = { port => $port->sockport, formed => 'no' };
      $role->tick; print $role->{state};
      $log = 1;
      $role->tick; print " $role->{state}";`;
    const { stdout, stderr } = spawnSync(
      'perl',
      ['-Iplugin/roles', '-MRole', '-MEtcdMember', '-e', program],
      { encoding: 'utf8' },
    );
    expect(stdout).toBe('starting ready');
    expect(stderr).toBe('');
  });

  it('report the later epoch of an RBD image, whatever the message for users says', () => {
    const program = `
      my $role = RbdInitiator->new;
      { no warnings; *Role::say_log = sub { } }
      pipe $role->{log}, my $qemu;
      syswrite $qemu, "openebs-epoch=7\\nopenebs: it is in use on web2\\n";
      @{$role}{qw(exit_code exit_text)} = (72, 'it has ended');
      $role->report_qemu_exit(0);
      print "@{$role}{qw(state code later_epoch refused)}";`;
    const { stdout } = spawnSync('perl', ['-Iplugin/roles', '-MRole', '-MRbdInitiator', '-e', program], {
      encoding: 'utf8',
    });
    expect(stdout).toBe('error later_epoch 7 7');
  });

  it('say why etcd has stopped if another program uses its port', () => {
    const program = `
      use IO::Socket::INET;
      my $other = IO::Socket::INET->new(LocalAddr => '127.0.0.1', Listen => 1);
      my $port = $other->sockport;
      my $role = EtcdMember->new;
      { no warnings; *Role::say_log = sub { }; *Role::reaped = sub { @{$_[0]}{qw(exit_code exit_text)} = (1, 'exit 1') } }
      for my $wanted ($port, 1) {
        $role->{etcd} = 7;
        $role->{spec} = { port => $wanted };
        $role->tick; print "$role->{error}\n" =~ s/$port/PORT/r;
      }`;
    const { stdout, stderr } = spawnSync(
      'perl',
      ['-Iplugin/roles', '-MRole', '-MEtcdMember', '-e', program],
      { encoding: 'utf8' },
    );
    expect(stderr).toBe('');
    expect(stdout).toMatch(/being restarted: another program uses port PORT or \d+: .*\n.*: see the log/);
  });

  it('never pass a secret to a program as an argument, only the name of its file', () => {
    const text = modules.map((file) => readFileSync(`plugin/roles/${file}`, 'utf8')).join('\n');
    const commands = text.match(/(spawn|system|exec)\b[^;]*;/g) ?? [];
    expect(commands.length).toBeGreaterThan(4);
    expect(commands.filter((command) => /read_secret|\$secret|password=/.test(command))).toEqual([]);
  });
});

describe('tgtd', () => {
  let directory: string;
  let socketPath: string;
  let server: net.Server;
  let requests: Buffer[];
  /** The answer of the fake tgtd. */
  let answer: { error: number; text: string };

  beforeEach(async () => {
    directory = mkdtempSync(join(tmpdir(), 'tgtd-'));
    socketPath = join(directory, 'tgtd.0');
    requests = [];
    answer = { error: 0, text: '' };
    // Like tgtd, it reads the number of bytes that the request specifies, answers, and closes the connection.
    server = net.createServer((socket) => {
      let received = Buffer.alloc(0);
      socket.on('data', (chunk) => {
        received = Buffer.concat([received, chunk]);
        if (received.length < 120 || received.length < received.readUInt32LE(72)) return;
        requests.push(received);
        const head = Buffer.alloc(8);
        head.writeUInt32LE(answer.error, 0);
        head.writeUInt32LE(8 + answer.text.length, 4);
        socket.end(Buffer.concat([head, Buffer.from(answer.text)]));
      });
    });
    server.listen(socketPath);
    await once(server, 'listening');
  });

  afterEach(async () => {
    server.close();
    await once(server, 'close');
    rmSync(directory, { recursive: true });
  });

  /** Passes the program over stdin, so that no secret in it appears in the arguments. */
  async function perl(program: string): Promise<{ code: number; stdout: string; stderr: string }> {
    const child = spawn('perl', ['-Iplugin/roles', '-MTgt', '-', socketPath]);
    let stdout = '';
    let stderr = '';
    child.stdout.on('data', (chunk: Buffer) => (stdout += chunk.toString()));
    child.stderr.on('data', (chunk: Buffer) => (stderr += chunk.toString()));
    child.stdin.end(`my $tgt = Tgt->new(shift @ARGV);\n${program}\n`);
    const [code] = (await once(child, 'close')) as [number];
    return { code, stdout, stderr };
  }

  /** struct tgtadm_req: 120 bytes, no padding. */
  function read(request: Buffer | undefined) {
    if (!request) throw new TypeError('tgtd got no request');
    return {
      mode: request.readInt32LE(0),
      op: request.readInt32LE(4),
      driver: request.subarray(8, 72).toString().replace(/\0+$/, ''),
      length: request.readUInt32LE(72),
      tid: request.readInt32LE(76),
      sid: request.readBigUInt64LE(80),
      lun: request.readBigUInt64LE(88),
      cid: request.readUInt32LE(96),
      rest: [100, 104, 108, 112].map((offset) => request.readUInt32LE(offset)),
      force: request.readUInt32LE(116),
      text: request.subarray(120).toString(),
    };
  }

  it('gets an account with its password', async () => {
    const text = 'user=v1-3,password=s3cr3t';
    expect(await perl(`$tgt->call('new', 'account', text => '${text}');`)).toMatchObject({
      code: 0,
      stderr: '',
    });
    expect(read(requests[0])).toEqual({
      mode: 7,
      op: 0,
      driver: 'iscsi',
      length: 120 + text.length + 1,
      tid: 1,
      sid: 0n,
      lun: 0n,
      cid: 0,
      rest: [0, 0, 0, 0],
      force: 0,
      text: `${text}\0`,
    });
  });

  it.each([
    ["'new', 'device', lun => 1, text => 'path=/pool/disk.img,bstype=rdwr'", { mode: 2, op: 0, lun: 1n }],
    ["'update', 'device', lun => 1, text => 'thin_provisioning=1'", { mode: 2, op: 5, lun: 1n }],
    ["'bind', 'target', text => 'initiator-name=iqn.a'", { mode: 1, op: 3 }],
    ["'unbind', 'account', text => 'user=u'", { mode: 7, op: 4 }],
    ["'show', 'connection'", { mode: 6, op: 2, length: 120, text: '' }],
    [
      "'delete', 'connection', sid => 5_000_000_000, cid => 9",
      { mode: 6, op: 1, sid: 5_000_000_000n, cid: 9 },
    ],
    ["'delete', 'portal', text => 'portal=127.0.0.1:0'", { mode: 3, op: 1 }],
  ])('gets the request of call(%s)', async (call, wanted) => {
    expect((await perl(`$tgt->call(${call});`)).stderr).toBe('');
    expect(read(requests[0])).toMatchObject(wanted);
  });

  it('returns an error, which is reported with the request but without its secrets', async () => {
    answer.error = 14;
    const { code, stderr } = await perl("$tgt->call('new', 'account', text => 'user=u,password=s3cr3t');");
    expect(code).not.toBe(0);
    expect(stderr).toContain('tgtd: account exists (new account)');
    expect(stderr).not.toContain('s3cr3t');
  });

  it('lists the logged-in initiators', async () => {
    answer.text = [
      'Session: 3',
      '    Connection: 1',
      '        Initiator: iqn.node-a',
      '        IP Address: 127.0.0.1',
      'Session: 7',
      '    Connection: 0',
      '        Initiator: iqn.node-b alias: none',
      '',
    ].join('\n');
    const { stdout } = await perl(
      'print join ",", map { "$_->{sid}/$_->{cid}/$_->{initiator}" } $tgt->connections;',
    );
    expect(stdout).toBe('3/1/iqn.node-a,7/0/iqn.node-b');
  });

  it('lists its portals', async () => {
    answer.text = 'Portal: 127.0.0.1:13260,1\nPortal: [::1]:13260,1\n';
    const { stdout } = await perl('print join " ", $tgt->portals;');
    expect(stdout).toBe('127.0.0.1:13260 [::1]:13260');
  });

  /** Reloads a target with these lines in its spec. The request `failing` fails at first. */
  const reload = (failing: string, lines: string) =>
    perl(`
      require Role; require Target; Role::set_spec_dir('${directory}');
      package Fake;
      sub portals { return @{ $_[0]{portals} } }
      sub connections { return () }
      sub call {
          my ($self, $op, $mode, %with) = @_;
          die "no\n" if "$op $mode" eq '${failing}' && !$self->{well};
          push @{ $self->{portals} }, $with{text} =~ /portal=(.*)/ if "$op $mode" eq 'new portal';
      }
      package main;
      my $target = Target->new;
      my %spec = (address => '127.0.0.1', ${lines});
      $target->{tgt} = bless { portals => ['127.0.0.1:13260'] }, 'Fake';
      $target->{tgtd} = fork || exec 'sleep', '60';
      $target->{portal} = '127.0.0.1:13260';
      $target->{ports} = { 13_260 => 1 };
      { no warnings; *Target::read_spec = sub { return {%spec} }; *Target::read_secret = sub { return 'secret' };
        *Target::serves_file = sub { return 1 }; *Target::record_use = sub { };
        *Role::say_log = sub { }; *Target::start = sub { die "started\n" }; }
      for my $attempt (1, 2) {
          eval { $attempt == 1 ? $target->apply_spec : $target->tick; 1 } or $target->set_error($@);
          print "$target->{state} ", $target->{code} // $target->{error}, ' ', $target->{tgtd} ? 'up' : 'down', ' ', $target->{portal}, "\n";
          $target->{tgt}{well} = 1;
      }
      kill 'KILL', $target->{tgtd} if $target->{tgtd};
    `);

  it('rejects a port: the target is not ready, and retries until it has that port', async () => {
    const { stdout, stderr } = await reload('new portal', 'port => 13_261');
    expect(stderr).toBe('');
    expect(stdout.split('\n')).toEqual([
      'error port_taken up 127.0.0.1:13260',
      'ready  up 127.0.0.1:13261',
      '',
    ]);
  });

  it('fails during an admission: the target restarts tgtd, because its state is unknown', async () => {
    const { stdout, stderr } = await reload(
      'bind account',
      "port => 13_260, admit => 'iqn.a user-2 secret-2'",
    );
    expect(stderr).toBe('');
    expect(stdout.split('\n')[0]).toBe('error no down ');
    expect(stdout.split('\n')[1]).toContain('error started down');
  });

  /** Returns the requests to tgtd when the admission changes, and whether this tgtd can be kept. */
  const changeAdmission = async (from: string, to: string, held = 0): Promise<string[]> => {
    const { stdout, stderr } = await perl(`
      require Role; require Target; Role::set_spec_dir('${directory}');
      package Fake;
      sub connections { return () }
      sub call { my ($self, $op, $mode, %with) = @_; push @asked, "$op $mode " . ($with{text} // $with{sid}) }
      package main;
      my $target = Target->new;
      $target->{tgt} = bless {}, 'Fake';
      { no warnings; *Target::read_secret = sub { return 'secret' }; *Target::connected = sub { return $held };
        *Target::record_use = sub { } }
      $target->{spec} = {${from}};
      $target->admit;
      @Fake::asked = ();
      $target->{ports} = { 13_260 => 1 };
      $target->{spec} = {${to}};
      our $held = ${String(held)};
      push @Fake::asked, $target->admit ? 'keep' : 'replace';
      print join "\n", @Fake::asked;
    `);
    expect(stderr).toBe('');
    return stdout.split('\n');
  };

  it('never has an admitted name without an account, because it would then require no password', async () => {
    expect(await changeAdmission("admit => 'iqn.a u-1 s-1'", '')).toEqual([
      'unbind target initiator-name=iqn.a',
      'unbind account user=u-1',
      'delete account user=u-1',
      'unbind account user=t-u-1',
      'delete account user=t-u-1',
      'keep',
    ]);
    expect(await changeAdmission('', "admit => 'iqn.a u-1 s-1'")).toEqual([
      'new account user=u-1,password=secret',
      'bind account user=u-1',
      'new account user=t-u-1,password=terces',
      'bind account user=t-u-1',
      'bind target initiator-name=iqn.a',
      'keep',
    ]);
  });

  it('is replaced to admit another initiator, because it may still write data of the previous one', async () => {
    const to = (admit: string) => changeAdmission("admit => 'iqn.a u-1 s-1'", admit);
    expect(await to("admit => 'iqn.b u-2 s-2'")).toEqual(['replace']);
    expect(await to("admit => 'iqn.a u-2 s-2'")).toEqual(['replace']);
    expect(await to("admit => 'iqn.a u-1 s-1'")).toEqual(['keep']);
  });

  it('is replaced if there are still connections after the end of an admission', async () => {
    expect((await changeAdmission("admit => 'iqn.a u-1 s-1'", '', 1)).at(-1)).toBe('replace');
  });

  it('causes an error if it closes the connection without an answer', async () => {
    server.removeAllListeners('connection');
    server.on('connection', (socket) => socket.once('data', () => socket.end()));
    const { stderr } = await perl("$tgt->call('show', 'connection');");
    expect(stderr).toContain('tgtd closed the connection without an answer');
  });
});
