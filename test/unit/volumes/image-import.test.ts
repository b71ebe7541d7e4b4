/** Mounts while Docker imports the image of the plugin's containers. */
import { expect, it } from 'vitest';
import { AppError } from '../../../src/errors.js';
import { createLog } from '../../../src/log.js';
import { StartingService } from '../../../src/volumes/requests/starting-service.js';
import type { VolumeService } from '../../../src/volumes/requests/volume-service.js';
import { stub } from '../../support/stub.js';

const ctx = { log: createLog('silent'), signal: new AbortController().signal, requestId: 'test' };

it('a mount that runs out of time names the import', async () => {
  let isImporting = true;
  const service = new StartingService();
  const mount = () => Promise.reject(new AppError('deadline_exceeded', 'the target does not answer'));
  service.ready({ service: stub<VolumeService>({ mount }), isImporting: () => isImporting });
  await expect(service.mount(ctx, 'db', 'a')).rejects.toThrow(
    /^volume db is unavailable: Docker is still importing/,
  );
  isImporting = false;
  await expect(service.mount(ctx, 'db', 'a')).rejects.toThrow(/^the target does not answer$/);
});
