/**
 * Accepted input of users and records cannot break out of its context: a path, an argument, a list item or a
 * line.
 */
import path from 'node:path';
import fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { createHostPaths } from '../../../src/dataplane/host-paths.js';
import { mountPathsOf } from '../../../src/dataplane/mounts/mountpoints.js';
import { specText } from '../../../src/dataplane/roles/role-directory.js';
import {
  backingFile,
  backingDirectory,
  incomingDirectory,
  movedDirectory,
  snapshotsDirectory,
} from '../../../src/dataplane/pools/file/layout.js';
import { AppError } from '../../../src/errors.js';
import { quote } from '../../../src/lib/text.js';
import { records } from '../../../src/cluster/state/records.js';
import { keys } from '../../../src/cluster/state/keys.js';
import { describeMkfsOptions } from '../../../src/config/volume-options/mkfs-options.js';
import { describeMountOptions } from '../../../src/config/volume-options/mount-options.js';
import { optionTable, parseOptions, type VolumeSpec } from '../../../src/config/volume-options/options.js';
import { newTargetRecord, newVolumeRecord } from '../../../src/volumes/requests/creation.js';
import {
  newAttachmentRecord,
  parseVolumeName,
  withActiveReplica,
  activeReplica,
} from '../../../src/volumes/records/volume.js';
import { fileSystems } from '../../../src/config/values.js';
import { runsOf } from '../../support/exhaustive.js';
import { anyText } from '../../support/any-text.js';

const defaults = { sizeBytes: 2 ** 30, fs: 'ext4', pool: 'default' } as const;
const paths = createHostPaths('/host', '/mnt/openebs');
const state = '/var/lib/openebs/';

/** Strings that could break out of their context, mixed with allowed ones. */
const breakers = [
  ...[
    '..',
    '../..',
    '/',
    '\\',
    '\n',
    '\r',
    '\0',
    ' ',
    '\t',
    ',',
    ';',
    '|',
    '&',
    '$(id)',
    '`id`',
    "'",
    '"',
    '%s',
  ],
  ...[
    '%2e%2e',
    '*',
    '?',
    '~',
    '{a,b}',
    '-',
    '--',
    '-o',
    '-F',
    '=',
    '#',
    '<',
    '>',
    '!',
    '\u2028',
    '\u202e',
    'é',
  ],
  ...[
    '__proto__',
    'constructor',
    'toString',
    ':',
    '@',
    '^',
    '[',
    ']',
    '\x1b[2J',
    'a',
    'A',
    '0',
    '1',
    'G',
    '.',
    '_',
  ],
];
const piece = fc.oneof({ weight: 3, arbitrary: fc.constantFrom(...breakers) }, fc.string({ maxLength: 4 }));
const hostile = fc.array(piece, { maxLength: 6 }).map((parts) => parts.join(''));

/** Words from the lists of allowed options, so that random text is often accepted. */
const words = fileSystems.flatMap((fs) =>
  [describeMkfsOptions(fs), describeMountOptions(fs)].flatMap((text) => text.match(/[-a-z0-9_^]+/gi) ?? []),
);
const values = [
  '0',
  '1',
  '1024',
  '4096',
  '512',
  '50',
  'ordered',
  'zstd:3',
  'size=512',
  'reflink=1',
  'label',
  'dup',
];
const right = {
  mkfs: [
    '-m 1',
    '-i 4096',
    '-L data.1',
    '-O ^has_journal',
    '-n size=4096',
    '-m reflink=1',
    '-d dup',
    '--csum=xxhash',
  ],
  mount: [
    'noatime',
    'commit=5',
    'discard',
    'compress=zstd:3',
    'allocsize=64k',
    'nosuid',
    'data=ordered',
    'nodev',
  ],
};
const word = fc.oneof(fc.constantFrom(...words), fc.constantFrom(...values), piece);
const list = (kind: keyof typeof right, separator: string) =>
  fc
    .array(fc.oneof({ weight: 8, arbitrary: fc.constantFrom(...right[kind]) }, word), { maxLength: 3 })
    .map((items) => items.join(separator));
const usual = (common: readonly string[]) =>
  fc.oneof({ weight: 6, arbitrary: fc.constantFrom(...common) }, hostile);

const commonOptions = fc.record(
  {
    size: usual(['1G', '400M', '1T', '2g']),
    fs: usual(fileSystems),
    mkfs: list('mkfs', ' '),
    mount: list('mount', ','),
    uid: usual(['0', '1000', '4294967294']),
    gid: usual(['0', '100']),
    mode: usual(['0755', '7777', '0o644']),
    pool: usual(['default', 'fast-1', 'a..b', 'a.b_c']),
  },
  { requiredKeys: [] },
);
/** Any option, with its default or a hostile value. */
const anyOption = fc
  .constantFrom(...optionTable(defaults).filter(([name]) => name !== 'help'))
  .chain(([name, fallback]) => usual([fallback]).map((value) => ({ [name]: value })));
const anyOptions = fc.tuple(anyOption, commonOptions).map(([any, common]) => ({ ...any, ...common }));

/** Returns undefined if the parser rejects the options. Its message must be safe to print on a terminal. */
function accepted(options: Readonly<Record<string, string>>): VolumeSpec | undefined {
  try {
    return parseOptions(options, defaults);
  } catch (reason) {
    expect(reason).toBeInstanceOf(AppError);
    expect((reason as AppError).code).toBe('invalid_argument');
    expect((reason as AppError).message).not.toMatch(/[\p{C}\p{Zl}\p{Zp}]/u);
    return undefined;
  }
}

const inside = (directory: string, file: string) =>
  path.normalize(file) === file && file.startsWith(directory) && file.length > directory.length;

/** Flags that the driver must never pass to a tool. */
const neverFlags = [
  '-F',
  '-f',
  '-n',
  '-r',
  '-J',
  '-E',
  '-U',
  '-S',
  '-t',
  '-c',
  '-l',
  '-d',
  '-p',
  '-K',
  '-q',
  '-o',
  '-D',
];
const allowedTwice: Readonly<Record<string, readonly string[]>> = { xfs: ['-n'] };

function expectSafe(spec: VolumeSpec): void {
  expect(spec.pool).toMatch(/^[a-z0-9][a-z0-9_.-]*$/);
  for (const argument of spec.mkfsOptions) {
    expect(argument).toMatch(/^[A-Za-z0-9^_.,=-]+$/);
    if (!argument.startsWith('-')) continue;
    const own = allowedTwice[spec.fs] ?? [];
    expect(neverFlags.filter((flag) => !own.includes(flag))).not.toContain(argument);
    expect(argument).toMatch(/^-[A-Za-z]$/);
  }
  // No value begins with a dash, so no tool can read a value as the next flag.
  spec.mkfsOptions.forEach((argument, index) => {
    const isFlag = argument.startsWith('-');
    if (!isFlag) expect(spec.mkfsOptions[index - 1]).toMatch(/^-/);
  });
  for (const option of spec.mountOptions) {
    expect(option).toMatch(/^[a-z0-9_]+[a-z0-9_-]*(=[a-z0-9:-]+)?$/);
    expect(option).not.toMatch(
      /^(suid|dev|exec|loop|offset|sizelimit|bind|rbind|move|remount|ro|rw|user|users|owner|group|uid|gid|x-.*|_netdev|defaults|(make-)?(r?(shared|slave|private|unbindable))|journal_(path|dev|ioprio|async_commit)|logdev|rtdev|device|subvol.*|norecovery|noload|nouuid|degraded|rescue|sb|dax.*|context|fscontext|rootcontext|errors=panic|init_itable=0|abort|debug.*|test_dummy.*|fatal_errors|nombcache|bsdgroups)(=|$)/,
    );
  }
}

describe('a volume name', () => {
  it('that is accepted is safe as a key, a label and a line', () => {
    fc.assert(
      fc.property(hostile, (name) => {
        try {
          parseVolumeName(name);
        } catch (reason) {
          expect((reason as AppError).message).not.toMatch(/[\p{C}\p{Zl}\p{Zp}]/u);
          return;
        }
        expect(keys.volume(name)).toBe(`${keys.volumes}${name}`);
        expect(name).toMatch(/^[A-Za-z0-9][A-Za-z0-9_.-]+$/);
      }),
      { numRuns: runsOf(5000) },
    );
  });

  it('is not part of any path, because paths use the id', () => {
    fc.assert(
      fc.property(fc.constantFrom('a..b', 'con.', 'x'.repeat(255), 'UPPER', 'disk.img'), (name) => {
        const volume = newVolumeRecord(name, parseOptions({}, defaults), 'n');
        expect(volume.id).toMatch(/^v[a-z0-9]{9}$/);
        const placement = { node: 'n', address: '127.0.0.1', port: 13_260 };
        const made = [newTargetRecord(volume, placement), newAttachmentRecord(volume, 'n/../x,y z')];
        expect(JSON.stringify([volume.id, made[0]!.volumeId, made[1]!.volumeId])).not.toContain(name);
      }),
    );
  });
});

describe('options', () => {
  it('that are accepted cannot inject a path, an argument or a list item', () => {
    let count = 0;
    fc.assert(
      fc.property(anyOptions, (options) => {
        const spec = accepted(options);
        if (!spec) return;
        count++;
        expectSafe(spec);
        expect(inside(`${state}pools/`, paths.pool(spec.pool))).toBe(true);
        expect(
          inside(`${state}pools/`, backingFile(paths, { pool: spec.pool, volumeId: 'v123456789' })),
        ).toBe(true);
        expect(Number.isSafeInteger(spec.sizeBytes) && spec.sizeBytes % 4096 === 0).toBe(true);
        for (const owner of [spec.uid, spec.gid]) expect(owner >= 0 && owner < 2 ** 32 - 1).toBe(true);
        expect(spec.mode & ~0o7777).toBe(0);
        // The record can be read back: its schema allows everything that users may request.
        const volume = newVolumeRecord('db', spec, 'n');
        expect(records.volume.decode('k', records.volume.encode(volume))).toMatchObject(volume);
      }),
      { numRuns: runsOf(8000) },
    );
    // Otherwise the property proves nothing.
    expect(count).toBeGreaterThan(runsOf(500));
  }, 60_000);

  it.each(fileSystems)(
    'for %s are accepted only if each item is safe',
    (fs) => {
      let count = 0;
      const one = fc.record({
        fs: fc.constant(fs),
        mkfs: fc.tuple(word, fc.constantFrom(' ', '=', ''), word).map((parts) => parts.join('')),
        mount: fc.tuple(word, fc.constantFrom('=', '', ','), word).map((parts) => parts.join('')),
        size: fc.constant('1G'),
      });
      for (const only of ['mkfs', 'mount'] as const) {
        fc.assert(
          fc.property(one, (options) => {
            const spec = accepted({ fs, size: '1G', [only]: options[only] });
            if (!spec) return;
            count++;
            expectSafe(spec);
          }),
          { numRuns: 4000 },
        );
      }
      expect(count).toBeGreaterThan(10);
    },
    60_000,
  );

  it.each(['__proto__', 'constructor', 'toString', 'hasOwnProperty'])('do not include %s', (name) => {
    const options = JSON.parse(`{${JSON.stringify(name)}:"x"}`) as Record<string, string>;
    expect(() => parseOptions(options, defaults)).toThrow(`there is no option "${name}"`);
  });

  it.each([
    ...[
      'suid',
      'dev',
      'exec',
      'loop',
      'loop=/dev/loop0',
      'offset=1',
      'bind',
      'rbind',
      'remount',
      'ro',
      'rw',
      'user',
    ],
    ...[
      'x-mount.mkdir',
      'x-mount.subdir=..',
      'errors=panic',
      'journal_path=/etc',
      'journal_dev=1',
      'norecovery',
    ],
    ...[
      'noload',
      'sb=1',
      'context=x',
      'dax',
      'make-rshared',
      'shared',
      'noatime,suid',
      'noatime\nsuid',
      'noatime suid',
    ],
    ...[
      'subvol=/x',
      'device=/dev/sda',
      'logdev=/dev/sda',
      'degraded',
      'rescue=all',
      'abort',
      'uid=0',
      '--bind',
      '-o',
    ],
  ])('do not allow the mount option %j', (mount) => {
    for (const fs of fileSystems) expect(accepted({ fs, size: '1G', mount })).toBeUndefined();
  });

  it.each([
    ...[
      '-F',
      '-f',
      '-n /x',
      '-E offset=1',
      '-J device=/dev/sda',
      '-l logdev=/dev/sda',
      '-d file',
      '-d name=/dev/sda',
    ],
    ...[
      '-r rtdev=/x',
      '-p /etc/passwd',
      '-c /etc/x',
      '-U random',
      '-r',
      '--rootdir /etc',
      '--rootdir=/etc',
      '/dev/sda',
    ],
    ...['-L -F', '-L --', '-L ../x', '-L a,b', '-L a%sb', '--', '-', '-m 0 /dev/sda', '-L x\n-F', '-L x\0'],
    ...['-S', '-D', '-K', '-q', '-o x', '-V', '-t ext2', '-z x', '-e panic', '-g 1', '-C 4096', '--help'],
  ])('do not allow the mkfs option %j', (mkfs) => {
    for (const fs of fileSystems) {
      const spec = accepted({ fs, size: '1G', mkfs });
      if (spec) expectSafe(spec);
      expect(spec).toBeUndefined();
    }
  });
});

describe('a record', () => {
  const volume = newVolumeRecord('db', parseOptions({}, defaults), 'n');
  const target = newTargetRecord(volume, { node: 'n', address: '127.0.0.1', port: 13_260 });
  const attachment = newAttachmentRecord(volume, 'n');
  const inPool = (pool: string) => withActiveReplica(volume, { pool });

  it('of shared state cannot lead to a path outside of its directory', () => {
    fc.assert(
      fc.property(hostile, fc.constantFrom('id', 'pool', 'name'), (value, field) => {
        let read;
        try {
          read = records.volume.decode(
            'k',
            JSON.stringify(
              field === 'pool'
                ? { ...inPool(value), id: 'v111111111' }
                : { ...volume, id: 'v111111111', [field]: value },
            ),
          );
        } catch (reason) {
          expect(reason).toMatchObject({ code: 'internal' });
          return;
        }
        expect(
          inside(
            `${state}pools/`,
            backingDirectory(paths, { pool: activeReplica(read).pool, volumeId: read.id }),
          ),
        ).toBe(true);
        expect(
          inside(
            `${state}pools/${activeReplica(read).pool}/`,
            backingDirectory(paths, { pool: activeReplica(read).pool, volumeId: read.id }),
          ),
        ).toBe(true);
        expect(inside(`${state}containers/`, paths.container(`openebs-target-${read.id}`))).toBe(true);
        expect(inside('/mnt/openebs/', paths.mountpoint(read.id))).toBe(true);
      }),
      { numRuns: runsOf(5000) },
    );
  });

  // A link in the file system that is mounted there would choose where the next volume is mounted.
  it.each(['staging', 'pin'] as const)('cannot name the directory with the %s of each volume', (place) => {
    const id = path.basename(path.dirname(mountPathsOf(paths.mountpoint(volume.id))[place]));
    const eviction = { schema: 1, volume: 'db', epoch: 1 };
    const isRead = (kind: keyof typeof records, record: object) =>
      records[kind].decodeOrNull({ key: 'k', value: JSON.stringify(record) }) !== null;
    const readWith = (volumeId: string) => [
      isRead('volume', { ...volume, id: volumeId }),
      isRead('target', { ...target, volumeId }),
      isRead('attachment', { ...attachment, volumeId }),
      isRead('eviction', { ...eviction, volumeId }),
    ];
    expect(readWith(volume.id)).toEqual([true, true, true, true]);
    expect(readWith(id)).toEqual([false, false, false, false]);
  });

  it('or a call of another host names no other directory in or outside of a pool', () => {
    const replica = { pool: 'default', volumeId: 'v111111111' };
    const successor = { node: '../n', pool: 'default', generation: 2 };
    expect(movedDirectory(paths, { ...replica, successor })).toBe(
      `${state}pools/default/moved-v111111111-2-default@..%2Fn`,
    );
    expect(() =>
      movedDirectory(paths, { ...replica, successor: { ...successor, pool: '/../../../../etc/x' } }),
    ).toThrow('not a valid name');
    for (const directoryOf of [backingDirectory, snapshotsDirectory, incomingDirectory]) {
      for (const volumeId of ['photos', 'v111111111/../..'])
        expect(() => directoryOf(paths, { ...replica, volumeId })).toThrow('is not the ID of a volume');
      for (const pool of ['', '.', '..', '../../docker'])
        expect(() => directoryOf(paths, { ...replica, pool })).toThrow('not a valid name');
    }
  });

  it.each([
    [{ id: '../../../etc' }],
    [{ id: '' }],
    [{ id: '.' }],
    [{ replicas: inPool('..').replicas }],
    [{ replicas: inPool('a/b').replicas }],
    [{ replicas: [] }],
    [{ name: 'a/b' }],
    [{ mkfsOptions: ['-L', '/dev/sda'] }],
    [{ mkfsOptions: ['a b'] }],
    [{ mountOptions: ['noatime,suid'] }],
    [{ mountOptions: ['journal_path=/etc'] }],
    [{ mode: 0o10000 }],
  ])('of a volume with %j is damaged', (change) => {
    expect(() => records.volume.decode('k', JSON.stringify({ ...volume, ...change }))).toThrow('is damaged');
  });

  it.each([
    [{ iqn: 'iqn.a,lun=0' }],
    [{ iqn: 'iqn.a\nport 1' }],
    [{ address: 'localhost' }],
    [{ address: '127.0.0.1,user=x' }],
    [{ port: 0 }],
    [{ port: 65_536 }],
    [{ volumeId: '../x' }],
  ])('of a target with %j is damaged', (change) => {
    expect(() => records.target.decode('k', JSON.stringify({ ...target, ...change }))).toThrow('is damaged');
  });

  it.each([
    [{ initiatorIqn: 'iqn.a user secret' }],
    [{ chapUser: 'u,password=x' }],
    [{ chapSecret: 'a,b' }],
    [{ chapSecret: 'a\nb' }],
    [{ chapSecret: '' }],
    [{ epoch: -1 }],
    [{ volumeId: 'x/y' }],
  ])('of an attachment with %j is damaged, and the error does not contain its secret', (change) => {
    const text = JSON.stringify({ ...attachment, ...change });
    expect(() => records.attachment.decode('k', text)).toThrow('is damaged');
    try {
      records.attachment.decode('k', text);
    } catch (reason) {
      expect(String(reason)).not.toContain(attachment.chapSecret);
    }
  });
});

describe('a spec of a role', () => {
  it('has one line for each value, or is rejected', () => {
    fc.assert(
      fc.property(hostile, hostile, (key, value) => {
        let text;
        try {
          text = specText({ lines: [[key, value]], secrets: {} }, '0123456789abcdef');
        } catch (reason) {
          expect(reason).toMatchObject({ code: 'internal' });
          return;
        }
        expect(text.split(/[\n\r\u0085]/)).toEqual(['generation 0123456789abcdef', `${key} ${value}`, '']);
      }),
      { numRuns: runsOf(5000) },
    );
  });
});

describe('text from outside', () => {
  it('is one line without control characters when it is quoted', () => {
    fc.assert(
      fc.property(fc.oneof(hostile, anyText()), (text) => {
        expect(quote(text)).toMatch(/^"[^\p{C}\p{Zl}\p{Zp}]*"(\.\.\. \(\d+ characters\))?$/u);
      }),
      { numRuns: runsOf(5000) },
    );
  });
});
