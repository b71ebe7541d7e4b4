import { expect, onTestFinished, test } from 'vitest';
import { watchActivity } from '../../../src/cli/install/activity.js';
import { startProductHost } from '../../support/product.js';

test('the installer finds the processor time of a real plugin', async () => {
  const host = await startProductHost({ name: 'activity' });
  onTestFinished(() => host.close());
  const id = await host.ok('plugin', 'inspect', '--format', '{{.Id}}', 'openebs');
  expect(watchActivity(id)()).toMatch(/^\d+,[1-9]\d*,\d+$/);
});
