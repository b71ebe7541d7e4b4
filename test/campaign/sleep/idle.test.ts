/**
 * The checks of idle volumes must end. They go on for ever if a check does something that counts as a change.
 */
import { expect, onTestFinished, test } from 'vitest';
import { waitFor } from '../../support/exec.js';
import { createVolume, runOn, startProductHost, statusOf } from '../../support/product.js';
import { untilAsleep } from '../../support/sleep.js';

/** Longer than the time between two regular checks of a host that is not idle. */
const TRACE_SECONDS = 20;

test('the plugin stops opening the files of volumes that nobody uses', async () => {
  const host = await startProductHost({ name: 'idle' }, { VSM_IDLE: '1s' });
  onTestFinished(() => host.close());
  const names = ['new', 'used', 'thick'];
  for (const name of names)
    await createVolume(host, name, { size: '64M', provision: name === 'thick' ? 'thick' : 'thin' });
  await runOn(host, 'used', 'touch /data/file');
  await untilAsleep(host, ...names);
  const trace = `timeout ${String(TRACE_SECONDS)} strace -f -e trace=openat -p ${String(await host.pluginPid())}`;
  let busy = await Promise.all(names.map((name) => statusOf(host, name)));
  // Each regular check includes one idle volume, so they need not all be left alone at the same time.
  await waitFor('each volume was left alone', async () => {
    const { stderr } = await host.shell(trace);
    expect(stderr).toContain('openat(');
    busy = busy.filter(({ id }) => stderr.includes(`/pools/default/${id}/`));
    expect(busy).toEqual([]);
    return true;
  });
});
