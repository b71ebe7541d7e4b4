/**
 * The engine finishes the start of a container even if the plugin has stopped waiting for it. A modified runc
 * delays the start for as long as the test wants.
 */
import { afterAll, beforeAll, expect, test } from 'vitest';
import { waitFor } from '../../support/exec.js';
import type { LabHost } from '../../support/lab.js';
import {
  createVolume,
  startProductHost,
  startWriter,
  statusOf,
  verifyWritten,
} from '../../support/product.js';

let host: LabHost;

const slowRunc = `
  runc=$(command -v runc)
  cp $runc /run/runc
  cat > /run/slow-runc <<'END'
#!/bin/sh
case "$*" in
  *" start "*) while [ -e /run/hold-starts ]; do sleep 0.1; done ;;
esac
exec /run/runc "$@"
END
  chmod 755 /run/slow-runc
  mount --bind /run/slow-runc $runc`;

beforeAll(async () => {
  host = await startProductHost({ name: 'late', bootScript: slowRunc }, { LOG_LEVEL: 'debug' });
});

afterAll(async () => {
  await host.close();
});

test.for([
  { name: 'killed', command: ['kill'], repair: 'container was not running: recreated' },
  { name: 'removed', command: ['rm', '-f'], repair: 'container was missing: recreated' },
])(
  'the repair of a $name target is reported, even if it starts after the timeout',
  async ({ name, command, repair }) => {
    await createVolume(host, name, { access: 'iscsi' });
    const target = `openebs-target-${(await statusOf(host, name)).id}`;
    const writer = await startWriter(host, name, name);
    await writer.waitForPasses(1);

    await host.shellOk('touch /run/hold-starts');
    try {
      await host.ok(...command, target);
      await waitFor('the plugin has stopped waiting', () =>
        host.log().includes(`cannot run container ${target}`),
      );
    } finally {
      await host.shellOk('rm /run/hold-starts');
    }

    await writer.waitForPasses();
    await writer.finish();
    await verifyWritten(host, name);
    expect((await statusOf(host, name)).repaired).toContain(`${target}: ${repair}`);
  },
);
