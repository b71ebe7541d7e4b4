/** Where a backup, which anybody with its password can forge, may put directories, links and files. */
import * as fs from 'node:fs';
import { tmpdir, userInfo } from 'node:os';
import { dirname, join } from 'node:path';
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import {
  agreedFilesOf,
  destinationOf,
  type FileChoices,
  planProjectFiles,
} from '../../../../../src/services/backups/cli/restore/compose-files.js';
import { prepareDirectory } from '../../../../../src/services/backups/cli/restore/directory.js';
import type { RestoredProject } from '../../../../../src/services/backups/restore/restore-requests.js';
import { writeProjectFiles } from '../../../../../src/services/backups/restore/project/files.js';
import { realDisk } from '../../../../fakes/real-disk.js';
import { ctx } from '../../../../fakes/volume-host.js';

const NO_CHOICES: FileChoices = { filesIn: undefined, files: undefined };
const REFUSED = { exitCode: 1 };

let top: string;
const at = (name: string) => (name.startsWith('/') ? name : join(top, name));
const read = (name: string) => fs.readFileSync(at(name), 'utf8');

beforeEach(() => {
  top = fs.realpathSync(fs.mkdtempSync(join(tmpdir(), 'restore-')));
  onTestFinished(() => {
    fs.rmSync(top, { recursive: true });
  });
});

function write(name: string, text: string): void {
  fs.mkdirSync(dirname(at(name)), { recursive: true });
  fs.writeFileSync(at(name), text);
}

/** The first file is the Compose file. The content of each is `saved`. */
function projectIn(directory: string, names: readonly string[] = []): RestoredProject {
  const rights = { mode: 0o750, uid: userInfo().uid, gid: userInfo().gid };
  const copy = { ...rights, base64: btoa('saved'), directory: rights };
  const paths = names.map(at);
  return {
    name: 'shop',
    source: { directory: at(directory), files: paths.slice(0, 1), envFiles: [] },
    files: paths.map((path) => ({ path, realPath: path, copy })),
  };
}

describe('a directory', () => {
  async function placeOf(directory: string, former: string, filesIn?: string): Promise<string> {
    const choices = { ...NO_CHOICES, filesIn: filesIn && at(filesIn) };
    return destinationOf(projectIn(directory), at(former), choices).then(
      ({ isElsewhere, target }) => (isElsewhere ? 'elsewhere' : target.replace(`${top}/`, '')),
      () => 'refused',
    );
  }

  it.each([
    ['shop', 'shop/.data', 'shop/.data'],
    ['shop', 'shop/.ssh', 'elsewhere'],
    ['shop', 'blog/data', 'blog/data'],
    ['shop', 'blog/.data', 'blog/.data'],
    ['shop', 'shop/.docker/db', 'shop/.docker/db'],
    ...[
      '/home/nobody-here/.jitsi-meet-cfg/web',
      '/home/nobody-here/.config/jellyfin',
      '/home/nobody-here/.local/share/app',
      '/home/nobody-here/.n8n',
      '/var/lib/no-such-shop',
      '/etc/no-such-shop',
    ].map((one) => ['shop', one, one]),
    ...[
      '/home/nobody-here/.ssh',
      '/home/nobody-here/.config',
      '/home/nobody-here/.config/systemd/user',
      '/home/nobody-here/.local/bin',
      '/home/nobody-here/.docker/cli-plugins',
      '/home/nobody-here/.bashrc.d',
      '/home/nobody-here',
      '/etc',
      '/etc/cron.daily',
      '/etc/sudoers.d',
      '/etc/systemd/system',
      '/var/lib',
      '/var/lib/docker/volumes',
      '/usr/local/bin',
    ].map((one) => ['shop', one, 'elsewhere']),
    ['shop', 'blog/a\nb', 'elsewhere'],
    ['shop', '/home/nobody-here/bin', 'elsewhere'],
    ['.hidden', '.hidden/data', '.hidden/data'],
    ['.ssh', '.ssh/data', 'refused'],
    ['/etc/cron.d', '/etc/cron.d/data', 'refused'],
  ])('of a project in %s that was %j goes to: %s', async (directory, former, place) => {
    expect(await placeOf(directory, former)).toBe(place);
  });

  it.each([
    ['shop/data', 'new', 'new/shop/data'],
    ['blog/data', 'new', 'elsewhere'],
    ['new/shop/data', 'new', 'elsewhere'],
    ['shop/data', '/etc/no-such-place', '/etc/no-such-place/shop/data'],
  ])('that was %s, with --files-in %s, goes to: %s', async (former, filesIn, place) => {
    expect(await placeOf('shop', former, filesIn)).toBe(place);
  });

  it('does not leave the place that the user has named through a link', async () => {
    write('victim/file', '');
    write('new/shop/file', '');
    fs.symlinkSync(at('victim'), at('new/shop/data'));
    expect(await placeOf('shop', 'shop/data', 'new')).toBe('elsewhere');
  });

  it('does not get into a directory that others trust through a link', async () => {
    write('.ssh/file', '');
    write('shop/file', '');
    fs.symlinkSync(at('.ssh'), at('shop/data'));
    expect(await placeOf('shop', 'shop/data')).toBe('elsewhere');
  });
});

describe('a small file', () => {
  async function restore(project: RestoredProject, choices: Partial<FileChoices> = {}): Promise<string> {
    const plan = await planProjectFiles(project, { ...NO_CHOICES, ...choices });
    await writeProjectFiles(ctx, realDisk(), project, agreedFilesOf(plan, [], NO_CHOICES));
    return plan.start;
  }

  it('outside of the project keeps a newer version only if containers merely mount it', async () => {
    const project = projectIn('shop', ['shop/compose.yaml', 'certs/key']);
    write('certs/key', 'renewed');
    await expect(restore(project)).rejects.toMatchObject(REFUSED);
    const files = project.files.map((file) => ({ ...file, mount: file.path }));
    await restore({ ...project, files }, { files: 'replace' });
    expect(read('certs/key')).toBe('renewed');
  });

  it('goes to no place at which a login would run it', async () => {
    const project = projectIn('shop', ['shop/compose.yaml', '/home/nobody-here/.profile']);
    const { files } = await planProjectFiles(project, NO_CHOICES);
    expect(files.filter(({ target }) => !target.startsWith(at('shop/')))).toEqual([]);
  });

  it('replaces the empty directory that Docker has made for it', async () => {
    fs.mkdirSync(at('shop/app.ini'), { recursive: true });
    await restore(projectIn('shop', ['shop/app.ini']));
    expect(read('shop/app.ini')).toBe('saved');
  });
});

it('extracts a volume through no link', async () => {
  fs.mkdirSync(at('victim'));
  fs.symlinkSync(at('victim'), at('db'));
  await expect(prepareDirectory(at('db'))).rejects.toMatchObject(REFUSED);
});
