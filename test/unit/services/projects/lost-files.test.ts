/** Which files a rollback of the data alone restores. */
import { expect, it } from 'vitest';
import type { SavedFile } from '../../../../src/dataplane/user-files/shapes.js';
import { type Deployment, withLostFilesOf } from '../../../../src/services/projects/model/deployment.js';
import { stub } from '../../../support/stub.js';

/** Takes the contents of the Compose file and of `.env`; null for a file that does not exist. */
function deployment(...contents: (string | null)[]): Deployment {
  const files = ['compose.yaml', '.env'].map((path, index) => {
    const base64 = contents[index] ?? null;
    return stub<SavedFile>({ path, copy: base64 === null ? null : stub({ base64 }) });
  });
  return stub({ source: stub({ files: ['compose.yaml'] }), files });
}

it.each([
  ['all, if the directory is gone', [null, null], { 'compose.yaml': 'old', '.env': 'old' }],
  ['none that exists', [null, 'new'], { 'compose.yaml': 'old', '.env': 'new' }],
  ['none while the Compose file exists', ['new', null], { 'compose.yaml': 'new', '.env': undefined }],
])('restores %s', (_case, present, expected) => {
  const { files } = withLostFilesOf(deployment(...present), deployment('old', 'old'));
  expect(Object.fromEntries(files.map(({ copy, path }) => [path, copy?.base64]))).toEqual(expected);
});
