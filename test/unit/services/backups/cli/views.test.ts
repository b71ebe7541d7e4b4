/** What the commands of the core and the dashboard show about backups. */
import { expect, it } from 'vitest';
import type { EtcdMessage } from '../../../../../src/admin/messages.js';
import { adminClientOf } from '../../../../../src/admin/client.js';
import type { CommandContext } from '../../../../../src/cli/command.js';
import type { Documents, StatusSources } from '../../../../../src/admin/status/finding.js';
import { listVolumes } from '../../../../../src/cli/volumes.js';
import { dashboard } from '../../../../../src/services/backups/cli/dashboard/part.js';
import { fallbackKindOf } from '../../../../../src/services/backups/cli/fallback.js';
import { cli } from '../../../../../src/services/backups/cli/index.js';
import { MAX_BACKUPS } from '../../../../../src/services/backups/limits.js';
import type { RepositoryView } from '../../../../../src/services/backups/repositories/repository-service.js';
import { runAsUser } from '../../../../support/run-as-user.js';
import { wrong } from '../../../../../src/lib/finding.js';
import { stub } from '../../../../support/stub.js';

const repositories = [
  stub<RepositoryView>({ name: 'cloud', kind: 's3', url: 's3:https://web10/web1' }),
  stub<RepositoryView>({ name: 'minio', kind: 's3', url: 's3:http://WEB1.lan:9000/all' }),
  stub<RepositoryView>({ name: 'box', kind: 'sftp', url: 'sftp:me@10.0.0.1:/srv' }),
  stub<RepositoryView>({ name: 'usb', kind: 'directory', url: '/mnt' }),
];
const saved = { lastBackupAt: '2026-01-01T00:00:00Z', lastBackupIn: 'cloud' };

it.each([
  ['none', {}],
  ['server', saved],
  ['server', { ...saved, backupProblems: [wrong('backup-failed', '', '', '')] }],
  ['nearby', { ...saved, lastBackupIn: 'minio' }],
  ['nearby', { ...saved, lastBackupIn: 'box' }],
  ['nearby', { ...saved, lastBackupIn: 'usb', backupRepository: 'cloud' }],
  ['unreliable', { ...saved, lastBackupIn: 'removed' }],
  ['unreliable', { ...saved, backupProblems: [wrong('verification-failed', '', '', '')] }],
] as const)('the fallback is %s for %j', (fallback, status) => {
  expect(fallbackKindOf(status, repositories, { hostname: 'web1.example.com', address: '10.0.0.1' })).toBe(
    fallback,
  );
});

it('lets a backup hold writers for long only with consent', async () => {
  const inputs: unknown[] = [];
  const admin = adminClientOf(({ input }) => Promise.resolve(inputs.push(input)));
  const handle = dashboard.createApi!(admin)['POST /api/backup']!;
  await handle({ volume: 'db' });
  await handle({ volume: 'db', yes: 'true' });
  expect(inputs).toMatchObject([{ maxHoldMs: 5000 }, { maxHoldMs: undefined }]);
});

it('adds the last backup to "volume ls", and a line to "status"', async () => {
  const volumes = [{ name: 'db', mountpoint: '', createdAt: '', status: { state: 'ready' } }] as const;
  const admin = adminClientOf(() => Promise.resolve({ volumes, nodes: [], problem: null }));
  const call = { names: [], options: { filter: [], quiet: false, deleted: false } };
  const { text } = await listVolumes(call, stub<CommandContext>({ admin, services: [cli] }));
  expect(text).toMatch(/ATTACHED TO +LAST BACKUP +PROBLEM\ndb +ready +none\n/);
  const cluster = stub<Documents['cluster']>({ etcd: stub<EtcdMessage>({ usable: false }) });
  const documents = Promise.resolve(stub<Documents>({ cluster, volumes: { volumes } }));
  expect(await cli.status!.read!(stub<StatusSources>({ admin, documents }))).toEqual({
    findings: [],
    lines: [
      ['backups', 'none: no volume has a backup ("docker openebs backup --help")'],
      ['append-only', ''],
      ['projects', ''],
    ],
    volumeCounts: { backedUp: 0 },
  });
});

it('names each append-only repository in "status", and reports only one that nears the limit', async () => {
  const appendOnly = [
    { name: 'small', backups: MAX_BACKUPS / 2 },
    { name: 'large', backups: MAX_BACKUPS / 2 + 1 },
  ];
  const admin = adminClientOf(() => Promise.resolve({ projects: [], volumes: [], appendOnly }));
  const documents = Promise.resolve(stub<Documents>({ volumes: { volumes: [] } }));
  const { findings, lines } = await cli.status!.read!(stub<StatusSources>({ admin, documents }));
  expect(lines).toContainEqual([
    'append-only',
    expect.stringMatching(/^small has 25000 .* large has 25001 /),
  ]);
  expect(findings).toMatchObject([{ object: 'repository large' }]);
});

it('a change of the default needs root, and the advice hides the password in a URL', async () => {
  expect(await runAsUser(['backup', 'default', 'backup=daily:7'])).toBe(
    'this command needs root. Run:\n  sudo docker openebs backup default backup=daily:7\n',
  );
  expect(await runAsUser(['backup', 'repo', 'add', 'a b', 'rest:https://me:hidden@x/'])).toContain(
    "add 'a b' 'rest:https://me:***@x/'",
  );
});
