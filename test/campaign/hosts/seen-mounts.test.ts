/**
 * When an engine starts after a kill, it can unmount the directory in which it sees the plugin's mounts,
 * while it restarts the plugin. This is a race. A modified runc reproduces it on demand: it unmounts the
 * directory just before the plugin's process starts.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { type LabHost, liveRestore } from '../../support/lab.js';
import {
  createVolume,
  disablePlugin,
  inside,
  runOn,
  startIdle,
  startProductHost,
  startWriter,
  statusOf,
  tryOn,
} from '../../support/product.js';

let host: LabHost;

const losingRunc = `
  runc=$(command -v runc)
  cp $runc /run/runc
  cat > /run/losing-runc <<'END'
#!/bin/sh
case "$*" in
  *plugins.moby*create*)
    if rm /run/lose/$(ls /run/lose | head -n 1) 2>/run/runc.log; then
      umount --lazy /var/lib/docker/plugins/*/propagated-mount
    fi ;;
esac
exec /run/runc "$@"
END
  chmod 755 /run/losing-runc
  mkdir -p /run/lose
  mount --bind /run/losing-runc $runc`;

beforeAll(async () => {
  host = await startProductHost({ name: 'seen', bootScript: losingRunc });
});

afterAll(async () => {
  await host.close();
});

/** Makes the next `times` starts of the plugin lose their mounts. */
async function loseMounts(times: number): Promise<void> {
  for (let time = 1; time <= times; time += 1) await host.shellOk(`touch /run/lose/${String(time)}`);
}

const countInLog = (text: RegExp) => host.log().split(text).length - 1;
/** The reason for a restart. The report of the problem after that continues with ", even after a restart". */
const RESTARTS = /the Docker engine does not see the mounts of the plugin(?!, even)/;

test('if the engine was killed and then does not see the mounts of the plugin, the plugin restarts, and containers restart with their data', async () => {
  await createVolume(host, 'db');
  await startIdle(host, 'user', 'db', '--restart', 'always');
  await inside(host, 'user', 'echo kept > /data/note; sync /data/note');
  const pid = await host.pluginPid();
  await host.stopEngine({ signal: 'SIGKILL' });
  // With live-restore the plugin would keep running.
  if (liveRestore) await host.shellOk(`kill -KILL ${String(pid)}`);
  await loseMounts(1);
  await host.startEngine();
  await waitFor('the plugin has restarted itself', () => countInLog(RESTARTS) === 1);
  await waitFor(
    'the container runs again with its data',
    async () => (await inside(host, 'user', 'cat /data/note')) === 'kept',
    { timeoutMs: LONG_WAIT_MS, everyMs: 1000, ignoreErrors: true },
  );
  expect(await host.shellOk('ls /run/lose')).toBe('');
  expect(countInLog(RESTARTS)).toBe(1);
  // The container's first start failed, which removed the mount from before the kill. Its next start created
  // a mount with another ID.
  await waitFor('exactly one mount is counted', async () => (await statusOf(host, 'db')).mountsHere === 1, {
    timeoutMs: LONG_WAIT_MS,
    everyMs: 1000,
  });
  await waitFor('other containers start', async () => (await tryOn(host, 'db', 'true')).code === 0);
  await host.ok('rm', '-f', 'user');
});

test('if the engine still does not see the mounts after the plugin has restarted, the plugin reports what to do instead of restarting again, and containers keep running', async () => {
  await createVolume(host, 'live');
  const writer = await startWriter(host, 'writer', 'live');
  await waitFor('the engine has seen the mounts of the new process', async () => {
    return (await host.shell('ls /run/openebs/unseen-mounts')).code !== 0;
  });
  const before = countInLog(RESTARTS);
  await loseMounts(2);
  await host.killPlugin();
  const problem = await waitFor(
    'the plugin reports that the engine does not see its mounts',
    async () =>
      /the Docker engine does not see the mounts of the plugin[^"]*/.exec(await health())?.[0] ?? false,
    { everyMs: 1000, ignoreErrors: true },
  );
  expect(problem).toContain('Run docker plugin disable -f openebs, then docker plugin enable openebs');
  expect(countInLog(RESTARTS)).toBe(before + 1);
  await writer.waitForPasses(1);
  await host.ok('rm', '-f', 'writer');
  await disablePlugin(host);
  await host.ok('plugin', 'enable', 'openebs');
  await waitFor('the plugin is healthy', async () => (await health()).includes('"healthy":true'), {
    everyMs: 1000,
    ignoreErrors: true,
  });
  await runOn(host, 'live', 'true');
});

async function health(): Promise<string> {
  const answer = await host.shell('curl -s --unix-socket /run/openebs/admin.sock http://admin/v1/health');
  return answer.stdout;
}
