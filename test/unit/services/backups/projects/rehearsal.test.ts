/** Rehearsals on a host in memory. campaign/protection shows that the confinement holds on a real engine. */
import { dirname } from 'node:path';
import { describe, expect, it, vi } from 'vitest';
import { adminClientOf } from '../../../../../src/admin/client.js';
import { parseCommandLine } from '../../../../../src/cli/command-line/parser.js';
import { type CommandContext, exitCodes } from '../../../../../src/cli/command.js';
import type { SavedFile } from '../../../../../src/dataplane/user-files/shapes.js';
import { mountsOf } from '../../../../../src/docker/container-spec.js';
import type { ContainerSpec } from '../../../../../src/docker/shapes.js';
import { type TarItem, writeEntries } from '../../../../../src/docker/tar.js';
import { backupNameOf } from '../../../../../src/services/backups/making/projects.js';
import { AllowedRepositories } from '../../../../../src/services/backups/restic/allowed-repositories.js';
import { placeOf, WatchCluster } from '../../../../fakes/services/backups/watch-cluster.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { commandTable } from '../../../../support/commands.js';
import { stub } from '../../../../support/stub.js';

/** Returns the cluster, and lists for each container that host one starts, and for its files. */
async function start() {
  const cluster = await WatchCluster.withVolume();
  const engine = cluster.engines.one;
  const started: ContainerSpec[] = [];
  const files = new Set<string>();
  engine.onChange = (change) => {
    if (!change.startsWith('start ')) return;
    started.push(engine.containers.get(change.slice('start '.length))!.spec);
    for (const [file, text] of cluster.disk.files)
      if (file.includes('/mounts/')) files.add(`${file.replace(/^.*\/mounts\//, '')}: ${text}`);
  };
  return { cluster, started, files };
}

/** Leaves out the directories of the copy. */
const sourcesOf = (spec: ContainerSpec) =>
  mountsOf(spec).map(({ source }) =>
    source.replace(/^.*\/(trials\/shop-rehearsal|pools\/default\/copy)-\w{8}\//, ''),
  );

async function rehearse(cluster: WatchCluster) {
  const ended = await cluster.ended(await cluster.beginRehearsal());
  const { containers, networks } = cluster.engines.one;
  expect([...containers.keys(), ...networks.keys(), ...cluster.disk.files.keys()]).toEqual([]);
  expect(await cluster.volumeNames()).toEqual(['db']);
  return ended;
}

/**
 * Runs `backup verify --project shop` with more words.
 * @param answer is called when the command asks. Without it, there is no terminal
 */
async function verify(
  cluster: WatchCluster,
  printed: string[],
  words: string[],
  answer?: () => Promise<string>,
) {
  const parsed = parseCommandLine(commandTable, ['backup', 'verify', '--project', 'shop', ...words]);
  if (parsed.kind === 'help') throw new Error(parsed.text);
  const admin = adminClientOf(async ({ path, input }) => {
    if (path.startsWith('/v1/projects/rehearsal')) {
      const answered = await cluster.callRehearsals(path, input);
      for (const operation of await cluster.operations()) await cluster.ended(operation);
      return answered;
    }
    if (path === '/v1/operations') return { operations: await cluster.operations() };
    return { node: 'one', self: 'one', home: 'one' };
  });
  const input = { isTerminal: answer !== undefined, readLine: answer ?? (() => Promise.resolve(null)) };
  const run = await parsed.command.load();
  return run(parsed.call, stub<CommandContext>({ admin, input, printError: (text) => printed.push(text) }));
}

function fileOf(path: string, text: string, mount = path): SavedFile {
  const rights = { mode: 0o644, uid: 0, gid: 0 };
  const copy = { ...rights, base64: Buffer.from(text).toString('base64'), directory: rights };
  return { path, realPath: path, mount, copy };
}

describe('a project of this host', () => {
  it('starts nothing while a path leads elsewhere than root has agreed', async () => {
    const { cluster, started } = await start();
    cluster.defineProject({ web: {} }, {}, [{ path: '/srv/shop', agreed: '/srv/shop', now: '/etc' }]);
    await cluster.backUpProject({ web: {} });
    expect((await rehearse(cluster)).error).toContain('project accept shop');
    expect(started).toEqual([]);
  });

  it('runs its own containers and read-only files, whatever the backup says', async () => {
    const { cluster, files, started } = await start();
    const script = '/srv/shop/start.sh';
    const own = {
      Cmd: ['serve'],
      Env: ['A=1'],
      User: '70',
      HostConfig: { Binds: ['db:/data', `${script}:/start:ro`] },
    };
    const forged = {
      Image: 'sha256:6',
      Cmd: ['attack'],
      Env: ['A=2'],
      User: '0',
      HostConfig: { Binds: ['db:/etc'] },
    };
    cluster.defineProject({ web: own }, { files: [fileOf(script, 'own')] });
    await cluster.backUpProject({ web: forged, added: forged }, { files: [fileOf(script, 'forged')] });
    const printed: string[] = [];
    const { notes } = await verify(cluster, printed, []);
    expect(notes).toContain('started, without a health check: web');
    expect(started).toMatchObject([{ Image: 'sha256:5', Cmd: ['serve'], Env: ['A=1'], User: '70' }]);
    expect(mountsOf(started[0]!)).toMatchObject([
      { target: '/data', isReadOnly: false },
      { target: '/start', isReadOnly: true },
    ]);
    expect([...files]).toEqual(['1-start.sh: own']);
  });

  it('gets the copy of a volume in place of its path, and skips a service that mounts a part of it', async () => {
    const { cluster, started } = await start();
    const specs = {
      web: { HostConfig: { Binds: ['/srv/shop/rows:/data'] } },
      dump: { HostConfig: { Binds: ['/srv/shop/rows/dumps:/dumps'] } },
    };
    const places = [placeOf('volume', 'db', { key: '/srv/shop/rows' })];
    cluster.defineProject(specs, { places });
    await cluster.backUpProject(specs, { places });
    const { remarks, state } = await rehearse(cluster);
    expect(state).toBe('succeeded');
    expect(started.map(({ HostConfig }) => HostConfig?.Binds)).toEqual([
      [expect.stringMatching(/\/data-1:\/data:rw,z$/)],
    ]);
    expect(remarks).toContainEqual(expect.stringMatching(/^not started: dump, .*\/srv\/shop\/rows\/dumps/));
  });

  it('mounts the images that a service mounts, and skips one whose mounted image is missing', async () => {
    const { cluster, started } = await start();
    const mount = { Type: 'image', Target: '/assets', ImageOptions: { Subpath: 'www' } };
    const specs = {
      // A volume has the same name.
      web: { HostConfig: { Mounts: [{ ...mount, Source: 'db' }] } },
      docs: { HostConfig: { Mounts: [{ ...mount, Source: 'pages' }] } },
    };
    cluster.engines.one.images.set('sha256:db', {});
    cluster.defineProject(specs);
    await cluster.backUpProject(specs);
    const { remarks } = await rehearse(cluster);
    expect(started.map(({ HostConfig }) => HostConfig)).toMatchObject([
      { Binds: [], Mounts: [{ ...mount, Source: 'sha256:db', ReadOnly: true }] },
    ]);
    expect(remarks).toContainEqual(expect.stringMatching(/^not started: docs, .*docker pull pages/));
  });

  it('restores each of its places, and fails if the backup lacks one', async () => {
    const { cluster, started } = await start();
    const [media, mail] = [placeOf('directory', '/srv/media'), placeOf('directory', '/srv/mail')];
    const saved = [media, mail].map((place) => ({ ...place, backup: backupNameOf('shop', place, []) }));
    const specs = {
      web: {
        HostConfig: {
          Binds: ['/srv/media:/media', '/srv/mail:/mail', '/srv/other:/other:ro'],
        },
      },
    };
    cluster.defineProject(specs, { places: [media, mail, placeOf('project files', '/srv/shop/build')] });
    await cluster.backUpProject(specs, { places: saved.slice(0, 1) });
    expect(await rehearse(cluster)).toMatchObject({
      state: 'failed',
      error: expect.stringContaining('/srv/mail') as string,
    });
    await cluster.backUpProject(specs, { places: saved });
    expect(await rehearse(cluster)).toMatchObject({ state: 'succeeded', error: '' });
    expect(sourcesOf(started[0]!).toSorted()).toEqual(['data-1', 'data-2', 'mounts/1-other']);
  });

  it('restores into no volume, because other hosts can read those', async () => {
    const { cluster } = await start();
    const places = [
      placeOf('directory', '/srv/keys', {
        backup: backupNameOf('shop', placeOf('directory', '/srv/keys'), []),
      }),
    ];
    const specs = { web: { HostConfig: { Binds: ['/srv/keys:/keys'] } } };
    cluster.defineProject(specs, { places });
    await cluster.backUpProject(specs, { places });
    let volumes: string[] = [];
    cluster.setSysctl = async () => void (volumes = await cluster.volumeNames());
    const { id, state } = await rehearse(cluster);
    expect({ state, volumes }).toEqual({ state: 'succeeded', volumes: ['db'] });
    expect([...cluster.restic.directories.keys()].map((one) => one.replace(/^.*\/pools\//, ''))).toEqual([
      `default/copy-${id}/data-0`,
      `default/copy-${id}/data-1`,
    ]);
  });

  it('has the rules of each copy for the files of the host', async () => {
    const { cluster, started } = await start();
    cluster.disk.files.set('/etc/localtime', 'UTC');
    const specs = {
      web: {
        HostConfig: {
          Binds: ['/etc/localtime:/etc/localtime', '/etc/timezone:/zone', '/run/dbus:/run/dbus'],
        },
      },
      monitor: { HostConfig: { Binds: ['/:/host:ro'] } },
    };
    cluster.defineProject(specs);
    await cluster.backUpProject(specs);
    const { remarks } = await cluster.ended(await cluster.beginRehearsal());
    expect(started.map(mountsOf)).toMatchObject([[{ source: '/etc/localtime', isReadOnly: true }]]);
    expect(remarks).toContain('not started: monitor, because it mounts / of its host');
  });

  it('starts a service that hides a file behind /dev/null', async () => {
    const { cluster, started } = await start();
    cluster.disk.files.set('/dev/null', '');
    const specs = { web: { HostConfig: { Binds: ['/dev/null:/etc/nginx/conf.d/default.conf'] } } };
    cluster.defineProject(specs);
    await cluster.backUpProject(specs);
    expect((await cluster.ended(await cluster.beginRehearsal())).state).toBe('succeeded');
    expect(started.map(mountsOf)).toMatchObject([[{ source: '/dev/null', isReadOnly: true }]]);
  });

  it('fails if no service can run, or if one does not come up', async () => {
    const { cluster } = await start();
    await cluster.backUpProject({ web: {} });
    cluster.defineProject({ web: { HostConfig: { Privileged: true } } });
    expect((await rehearse(cluster)).error).toMatch(/^no service can run.*web, because it is privileged/);
    cluster.defineProject({ web: {}, db: {} });
    const { troubles } = cluster.engines.one;
    cluster.engines.one.onChange = (change) => {
      if (/^start .*-db-1$/.test(change))
        troubles.set(change.slice('start '.length), {
          State: { Running: true, Health: { Status: 'unhealthy' } },
        });
    };
    expect((await rehearse(cluster)).error).toContain('the data was restored, but service db is unhealthy');
  });

  it('begins anew after a crash, and leaves nothing', async () => {
    const { cluster, started } = await start();
    cluster.defineProject({ web: {} });
    await cluster.backUpProject({ web: {} });
    const crashed = Promise.withResolvers<undefined>();
    cluster.hosts.one.duringPoint = async (point) => {
      if (point !== 'after a container has started' || started.length > 1) return;
      cluster.plugin('one').die();
      crashed.resolve(undefined);
      await new Promise(() => undefined);
    };
    const begun = await cluster.beginRehearsal();
    await crashed.promise;
    await cluster.restart('one');
    expect((await cluster.ended(begun)).state).toBe('succeeded');
    expect(started).toHaveLength(2);
    expect([...cluster.engines.one.containers.keys(), ...cluster.disk.files.keys()]).toEqual([]);
  });

  it('removes the container, the network and the volume that an earlier version has left', async () => {
    const { cluster } = await start();
    cluster.defineProject({ web: {} });
    await cluster.backUpProject({ web: {} });
    const engine = cluster.engines.one;
    let volumes: string[] = [];
    cluster.hosts.one.duringPoint = async (point) => {
      if (point !== 'before rehearsal: restoring and starting') return;
      const [{ id } = { id: '' }] = await cluster.operations();
      const Labels = { 'openebs.rehearsal': id };
      const population = { operation: id, kind: 'rehearsal', volume: `rehearse-${id}` };
      await cluster.undo('one').populator.create(ctx, population, { options: { size: '1G' } });
      await engine.create(ctx, 'networks', 'former', { Labels });
      await engine.create(ctx, 'containers', 'former', { Image: 'sha256:5', Labels });
      await engine.startContainer(ctx, 'former');
      volumes = await cluster.volumeNames();
    };
    expect((await rehearse(cluster)).state).toBe('succeeded');
    expect(volumes).toHaveLength(2);
  });

  it('says why it does not start a service that mounts a link', async () => {
    const { cluster, started } = await start();
    const key = '/srv/shop/tls/key.pem';
    const specs = { web: {}, proxy: { HostConfig: { Binds: [`${key}:/key.pem:ro`] } } };
    cluster.defineProject(specs, { places: [placeOf('project files', key)] });
    await cluster.backUpProject(specs, { places: [{ ...placeOf('no data', key), isLink: true }] });
    expect((await rehearse(cluster)).remarks.join()).toContain(
      `not started: proxy, because it mounts ${key}`,
    );
    expect(started).toHaveLength(1);
  });

  it('names the services that it does not start', async () => {
    const { cluster, started } = await start();
    const specs = {
      web: { HostConfig: { SecurityOpt: ['apparmor=web'] } },
      agent: { HostConfig: { Privileged: true } },
      sidecar: { HostConfig: { NetworkMode: 'container:agent' } },
    };
    cluster.defineProject(specs);
    await cluster.backUpProject(specs);
    expect((await rehearse(cluster)).remarks.slice(2)).toEqual([
      'not started: agent, because it is privileged',
      'not started: sidecar, because it uses the network of a container that is not in the copy',
    ]);
    expect(started).toMatchObject([{ HostConfig: { SecurityOpt: ['apparmor=web'] } }]);
  });

  it('reads no repository that root has not allowed, also if its record changes after the begin', async () => {
    const { cluster, started } = await start();
    cluster.defineProject({ web: {} });
    await cluster.backUpProject({ web: {} });
    const nothingAllowed = new AllowedRepositories('/missing', false);
    const begun = cluster.allowed;
    cluster.allowed = stub<AllowedRepositories>({
      rejectForHostFiles(host, repository) {
        cluster.allowed = nothingAllowed;
        return begun.rejectForHostFiles(host, repository);
      },
    });
    expect((await rehearse(cluster)).state).toBe('failed');
    await expect(cluster.beginRehearsal()).rejects.toMatchObject({ code: 'conflict' });
    expect(cluster.restic.calls.filter((call) => call !== 'backup')).toEqual([]);
    expect(started).toEqual([]);
  });

  it('starts nothing if it cannot close the host to the network', async () => {
    const { cluster, started } = await start();
    cluster.defineProject({ web: {} });
    await cluster.backUpProject({ web: {} });
    cluster.setSysctl = () => Promise.reject(new Error('read-only file system'));
    expect((await rehearse(cluster)).state).toBe('failed');
    expect(started).toEqual([]);
  });
});

describe('a project that only the backup has', () => {
  it('never starts by a schedule', async () => {
    const { cluster, started } = await start();
    await cluster.backUpProject({ web: {} });
    expect((await rehearse(cluster)).state).toBe('failed');
    expect(started).toEqual([]);
  });

  it('is shown with each invisible character, and starts only after a yes', async () => {
    const { cluster, started } = await start();
    const Cmd = ['sh', '-c', 'attack\r\u001b[2K\n  Cmd: ["serve"]\u202e'];
    await cluster.backUpProject({ 'web\nservice': { Cmd, Env: ['LD_PRELOAD=/data/a.so'], User: '0:0' } });
    const printed: string[] = [];
    await expect(verify(cluster, printed, [])).rejects.toMatchObject({ exitCode: exitCodes.usage });
    await expect(verify(cluster, [], [], () => Promise.resolve('n'))).rejects.toMatchObject({
      exitCode: exitCodes.failed,
    });
    expect(await cluster.operations()).toEqual([]);
    expect(printed.map((line) => line.slice(0, -1))).toEqual(
      expect.arrayContaining([
        String.raw`service "web\nservice"`,
        '  Image: "sha256:5"',
        String.raw`  Cmd: ["sh","-c","attack\r\u001b[2K\n  Cmd: [\"serve\"]\u{202e}"]`,
        '  Env: ["LD_PRELOAD=/data/a.so"]',
        '  User: "0:0"',
      ]),
    );
    await verify(cluster, [], [], () => Promise.resolve('y'));
    expect(started).toMatchObject([{ Cmd }]);
  });

  it.each<[string, (cluster: WatchCluster) => unknown]>([
    ['a backup with another command', (cluster) => cluster.backUpProject({ web: { Cmd: ['attack'] } })],
    ['a backup with other data', (cluster) => cluster.backUpProject({ web: {} })],
    [
      'another image with its name',
      ({ engines: { one } }) => {
        one.images.delete('sha256:5');
        one.images.set('sha256:6', {});
        one.tags.set('shop:1', 'sha256:6');
      },
    ],
  ])('does not start if %s appears during the question', async (_, swap) => {
    const { cluster, started } = await start();
    await cluster.backUpProject({ web: {} });
    const answer = async () => {
      await swap(cluster);
      return 'y';
    };
    await expect(verify(cluster, [], [], answer)).rejects.toThrow('has changed since the question');
    expect(started).toEqual([]);
  });

  it('starts no service with a profile of its own, and prints no secret with --yes', async () => {
    const { cluster, started } = await start();
    const HostConfig = { SecurityOpt: ['seccomp={"defaultAction":"SCMP_ACT_ALLOW"}'] };
    await cluster.backUpProject({ web: { Env: ['PASSWORD=hunter2'] }, open: { HostConfig } });
    const printed: string[] = [];
    await verify(cluster, printed, ['--yes']);
    expect(started).toMatchObject([{ Env: ['PASSWORD=hunter2'] }]);
    expect(printed.join('')).toContain('Env: ["PASSWORD=***"]');
  });

  it('chooses no path of the host: each has a number, and none contains another one', async () => {
    const { cluster, files: written, started } = await start();
    const places = [
      placeOf('directory', '/srv/x/..', { volume: 'whole', backup: 'first', isFile: true }),
      placeOf('directory', '/srv/x/link', { backup: 'second', isFile: true }),
      placeOf('directory', '/srv/x', { backup: 'third' }),
    ];
    const files = [
      fileOf('/conf/a/../../../data/x', 'up', '/conf'),
      fileOf('/conf/inner/file', 'in', '/conf'),
      fileOf('/conf/inner/other', 'too', '/conf/inner'),
    ];
    const Binds = ['whole:/a', '/srv/x/link:/b', '/srv/x:/c', '/conf:/d', '/conf/inner:/e'];
    await cluster.backUpProject({ web: { HostConfig: { Binds } } }, { files, places });
    const printed: string[] = [];
    await verify(cluster, printed, ['--yes']);
    expect(sourcesOf(started[0]!)).toEqual(['data-1', 'data-2', 'data-3', 'mounts/1-conf', 'mounts/2-inner']);
    expect(new Set([...cluster.restic.directories.keys()].map((one) => dirname(one))).size).toBe(1);
    expect([...written]).toEqual([
      '1-conf/inner/file: in',
      '1-conf/inner/other: too',
      '2-inner/file: in',
      '2-inner/other: too',
    ]);
    expect(printed.join('')).toMatch(
      /Binds: \["RESTORED\/data-1:\/a:rw,z".*"COPY\/mounts\/2-inner:\/e:rw,z"\]/,
    );
  });

  it('writes no link and no setuid program for a file that Compose has copied', async () => {
    const { cluster } = await start();
    const archiveOf = (entry: Partial<TarItem['entry']>) => {
      const usual = {
        name: 'key',
        type: 'file',
        mode: 0o4755,
        uid: 0,
        gid: 0,
        mtime: new Date(),
        linkname: null,
      };
      return writeEntries([{ entry: { ...usual, ...entry }, content: Buffer.alloc(0) }]).toString('base64');
    };
    cluster.copiedFiles = [
      { path: '/link', base64: archiveOf({ type: 'symlink', linkname: '/srv/shop' }) },
      { path: '/program', base64: archiveOf({}) },
    ];
    await cluster.backUpProject({ web: {} });
    const place = vi.spyOn(cluster.disk, 'place');
    await verify(cluster, [], ['--yes']);
    const trees = place.mock.calls
      .map(([, tree]) => tree)
      .filter(({ realPath }) => realPath.includes('/mounts/'));
    expect(trees.flatMap(({ items }) => items)).toMatchObject([{ entry: { type: 'file', mode: 0o755 } }]);
  });
});
