import { expect, it } from 'vitest';
import { repositoryError } from '../../../../src/services/backups/restic/failures.js';
import { publicUrlOf } from '../../../../src/services/backups/restic/location.js';
import { fakeRepository } from '../../../fakes/services/backups/restic.js';

it.each([
  ['rest:https://nas:8000/hunter2/shop', 'rest:https://nas:8000/...'],
  ['rest:https://nas?key=hunter2', 'rest:https://nas...'],
  ['s3:https://host/bucket?key=hunter2', 's3:https://host/bucket...'],
  ['rest:https://nas/', 'rest:https://nas/'],
  ['s3:https://host/bucket', 's3:https://host/bucket'],
  ['sftp:bob@nas:/backups', 'sftp:bob@nas:/backups'],
  ['/mnt/nas', '/mnt/nas'],
])('shows %s as %s', (url, shown) => {
  expect(publicUrlOf(url)).toBe(shown);
});

it.each(['missing', 'unreachable'] as const)(
  'an error of the kind %s has no path of a REST server',
  (problem) => {
    const repository = { ...fakeRepository(), url: 'rest:http://nas:8000/hunter2' };
    const said = 'Head "http://bob:***@nas:8000/hunter2/config": connection refused';
    const { message } = repositoryError({ repository, host: 'web1' }, problem, said);
    expect(message).toMatch(/nas:8000.*connection refused/);
    expect(message).not.toContain('hunter2');
  },
);
