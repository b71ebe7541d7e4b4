/** The copy of a file to another host, between two real directories. */
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import type { ApiProxy } from '../../../../../src/cluster/docker-api/api-proxy.js';
import type { EngineHost } from '../../../../../src/cluster/engines/engines.js';
import { HostFiles } from '../../../../../src/docker/host-files.js';
import type { HttpDockerClient } from '../../../../../src/docker/http-client.js';
import { HostDisk } from '../../../../../src/dataplane/user-files/disk.js';
import { UntrustedLinkError } from '../../../../../src/dataplane/user-files/open-path.js';
import { TunneledProjectHosts } from '../../../../../src/services/projects/sending/tunneled-hosts.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { stub } from '../../../../support/stub.js';

const FILE = '/srv/shop/private/key';
const CHECKED = { [FILE]: FILE };

let top: string;
let hosts: TunneledProjectHosts;

const at = (node: string, file: string) => join(top, node, file);

/** On each host, a container can write to `/srv`. */
const diskOf = (node: string) =>
  new HostDisk({
    files: { kindOf: () => Promise.resolve('unknown') },
    findRoot: () => Promise.resolve(at(node, '')),
    findWritable: () => Promise.resolve(['/srv']),
  });

beforeEach(() => {
  top = fs.mkdtempSync(join(tmpdir(), 'hosts-'));
  onTestFinished(() => {
    fs.rmSync(top, { recursive: true });
  });
  for (const directory of ['one/srv/shop/private', 'one/etc/private', 'two/srv', 'two/etc/private'])
    fs.mkdirSync(join(top, directory), { recursive: true });
  fs.writeFileSync(at('one', FILE), 'own', { mode: 0o640 });
  vi.spyOn(HostFiles.prototype, 'kindOf').mockImplementation((_ctx, file) =>
    Promise.resolve(fs.existsSync(at('two', file)) ? 'directory' : 'missing'),
  );
  hosts = new TunneledProjectHosts(ctx, {
    disk: diskOf('one'),
    proxy: stub<ApiProxy>({
      hosts: () => [stub<EngineHost>({ node: 'one' }), stub<EngineHost>({ node: 'two' })],
      engineOf: () => stub<HttpDockerClient>({}),
    }),
    link: stub({
      async stream(caller, node, _route, { body, input }) {
        await diskOf(node).unpack(caller, String(input), await buffer(body));
        return Readable.from([]);
      },
    }),
  });
});

afterEach(() => {
  vi.restoreAllMocks();
});

it('gives the file and its missing directories their modes', async () => {
  fs.chmodSync(at('one', '/srv/shop'), 0o751);
  fs.chmodSync(at('one', '/srv/shop/private'), 0o700);
  await hosts.copyPath(ctx, 'two', FILE, CHECKED);
  const modes = ['/srv/shop', '/srv/shop/private', FILE].map(
    (one) => fs.statSync(at('two', one)).mode & 0o777,
  );
  expect(modes).toEqual([0o751, 0o700, 0o640]);
  expect(fs.readFileSync(at('two', FILE), 'utf8')).toBe('own');
});

it("reads through no container's link, and says so in the preflight check", async () => {
  fs.writeFileSync(at('one', '/etc/private/key'), 'secret');
  fs.rmSync(at('one', '/srv/shop'), { recursive: true });
  fs.symlinkSync('../etc', at('one', '/srv/shop'));
  await expect(diskOf('one').pack(ctx, FILE)).rejects.toThrow(UntrustedLinkError);
  await expect(hosts.copyPath(ctx, 'two', FILE, CHECKED)).rejects.toThrow(UntrustedLinkError);
  expect(fs.readdirSync(at('two', '/srv'))).toEqual([]);
});

it("writes through no container's link on the other host", async () => {
  fs.symlinkSync('../etc', at('two', '/srv/shop'));
  await expect(hosts.copyPath(ctx, 'two', FILE, CHECKED)).rejects.toThrow(UntrustedLinkError);
  expect(fs.readdirSync(at('two', '/etc/private'))).toEqual([]);
});

it('copies through a link only to where the check has found it', async () => {
  fs.renameSync(at('one', FILE), at('one', '/srv/shop/other'));
  fs.symlinkSync('../other', at('one', FILE));
  await expect(hosts.copyPath(ctx, 'two', FILE, CHECKED)).rejects.toThrow('leads to /srv/shop/other');
  expect(fs.readdirSync(at('two', '/srv'))).toEqual([]);
  await hosts.copyPath(ctx, 'two', FILE, { [FILE]: '/srv/shop/other' });
  expect(fs.readFileSync(at('two', FILE), 'utf8')).toBe('own');
});
