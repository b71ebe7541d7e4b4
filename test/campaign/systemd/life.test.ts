/**
 * Debian 13 in QEMU, with what lab hosts lack: a kernel of its own, systemd, cgroup v2 and AppArmor. The
 * tests build on each other, and each reports for itself.
 */
import { existsSync, readFileSync } from 'node:fs';
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';
import { COUNTED_CLOCK, EMULATED_MS, type Model, QemuMachine } from '../../support/qemu-machine.js';

/** A /dev/kvm without these processor flags (PVM) runs only kernels that were built for it. */
const hasKvm = existsSync('/dev/kvm') && /\b(vmx|svm)\b/.test(readFileSync('/proc/cpuinfo', 'utf8'));

const model: Model = {
  qemuArgs: hasKvm ? ['-accel', 'kvm', '-cpu', 'host'] : ['-cpu', 'Nehalem,+rdrand', ...COUNTED_CLOCK],
  kernel: 'vmlinuz',
  initrd: 'initrd',
  // The last three speed the emulator up. With random addresses, it translates a program at each start.
  kernelArgs: ['console=ttyS0', 'root=/dev/vda', 'norandmaps', 'mitigations=off', 'init_on_alloc=0'],
};

/** Like a database, it needs time to stop. It does not sync its last line. */
const SERVER = `trap "sleep 5; echo stopped >>/data/log; exit 0" TERM; while :; do sleep 1d & wait; done`;

const serviceOn = (name: string, source: string) => ({
  image: 'busybox',
  container_name: name,
  restart: 'unless-stopped',
  command: ['sh', '-c', SERVER],
  volumes: [`${source}:/data`],
});

const project = {
  services: { directory: serviceOn('directory', './files'), volume: serviceOn('volume', 'db') },
  volumes: { db: {} },
};

/** Named after what they write to: a converted directory, a converted volume, and a volume over iSCSI. */
const containers = ['directory', 'volume', 'iscsi'];

const ASK_DASHBOARD = `curl -sSf -H "Authorization: Bearer $(cat /etc/openebs-dashboard)" 127.0.0.1:876/api/overview`;
/** What ext4 and XFS print when they mount a file system that was not unmounted. */
const RECOVERY = /recovery complete|Starting recovery/;

let machine: QemuMachine;

const inside = (name: string, script: string) => machine.run(`docker exec ${name} sh -ec '${script}'`);

const linesOf = async (script: string, pattern: RegExp) =>
  (await machine.run(script)).split('\n').filter((line) => pattern.test(line));

async function expectAllBack(): Promise<void> {
  for (const name of containers) await machine.repeat(`docker exec ${name} test -e /data/log`);
  expect.soft(await machine.repeat('docker openebs status').catch(String)).toContain('All is well.');
  expect.soft(await machine.repeat(ASK_DASHBOARD).catch(String)).toContain('"verdict":"All is well');
  expect.soft(await machine.run('cat /srv/shop/files/log')).toBe(await inside('directory', 'cat /data/log'));
  expect.soft(await machine.run('systemctl --failed --no-legend')).toBe('');
  expect.soft(await linesOf('dmesg', /apparmor="DENIED"|I\/O error/)).toEqual([]);
}

/** Expects that no line is lost, neither one without a sync, nor the one from 5 s after SIGTERM. */
async function expectOrderlyStop(stopAndStart: () => Promise<unknown>): Promise<void> {
  const before = new Map<string, string>();
  for (const name of containers) before.set(name, await inside(name, 'date >>/data/log; cat /data/log'));
  await stopAndStart();
  await expectAllBack();
  for (const name of containers)
    expect.soft(await inside(name, 'cat /data/log'), name).toBe(`${before.get(name)!}\nstopped`);
}

beforeAll(async () => {
  machine = await QemuMachine.create('systemd');
}, 2 * EMULATED_MS);

afterEach(async ({ task }) => {
  if (task.result?.state === 'fail') console.log(await machine.log());
});

afterAll(() => machine.close());

describe('Debian with systemd', { timeout: 2 * EMULATED_MS }, () => {
  test('Docker uses cgroup v2 through systemd, and AppArmor', async () => {
    await machine.powerOn(model);
    const info = await machine.run(
      `uname -r; docker info -f '{{.ServerVersion}} {{.CgroupDriver}} v{{.CgroupVersion}} {{.SecurityOptions}}'`,
    );
    console.log(info, hasKvm ? 'with KVM' : 'without KVM');
    expect(info).toMatch(/ systemd v2 .*name=apparmor/);
  });

  test('docker plugin install gives the plugin and its command', async () => {
    await machine.install();
    expect(await machine.run('docker openebs status')).toContain('All is well.');
  });

  test('protect converts a directory and a volume of a project that runs', async () => {
    await machine.run(`
      mkdir -p /srv/shop/files; cd /srv/shop
      printf %s '${JSON.stringify(project)}' >compose.yaml
      docker compose up -d
      for name in directory volume; do docker exec $name sh -c 'echo first >/data/log'; done
      docker openebs project protect shop --yes --convert ./files -o backup=none`);
    for (const name of ['directory', 'volume']) {
      expect(await inside(name, 'cat /data/log')).toMatch(/^first\nstopped/);
      expect(await inside(name, 'grep " /data " /proc/mounts')).toMatch(/^\/dev\/loop/);
      expect(await inside(name, 'cat /proc/1/attr/current')).toBe('docker-default (enforce)');
    }
  });

  test('a container writes to a volume over iSCSI', async () => {
    await machine.run(`
      docker volume create -d openebs -o size=128M -o access=iscsi iscsi
      docker run -d --name iscsi --restart always -v iscsi:/data busybox sh -c '${SERVER}'`);
    expect(await inside('iscsi', 'echo first >/data/log; cat /data/log')).toBe('first');
    expect(await machine.run(`docker volume inspect -f '{{.Status.access}}' iscsi`)).toBe('iscsi');
  });

  test('dashboard --service starts the dashboard', async () => {
    expect(await machine.run('docker openebs dashboard --service')).toContain('http://127.0.0.1:876/');
    expect(await machine.run(ASK_DASHBOARD)).toContain('shop');
  });

  test('a shutdown loses no write and leaves clean file systems, and all starts again', async () => {
    await expectOrderlyStop(async () => {
      // By a timer, because the shutdown would end this shell before it has answered.
      await machine.run('systemd-run --on-active=1 --timer-property=AccuracySec=1 systemctl poweroff');
      await machine.waitUntilOff();
      expect
        .soft(readFileSync(machine.console, 'utf8').match(/.*(FAILED|I\/O error|Unable to finalize).*/g))
        .toBeNull();
      await machine.powerOn(model);
    });
    expect.soft(await linesOf('journalctl -b -1 -t systemd', /timed out|Failed unmounting/)).toEqual([]);
    expect(await linesOf('dmesg', RECOVERY)).toEqual([]);
  });

  test('a power failure under writers loses no synced write, and all starts again', async () => {
    const count = `n=0; while n=$((n+1)); echo $n >>/data/numbers && sync /data/numbers; do echo $n >>/synced; sleep 1; done`;
    const synced = new Map<string, string>();
    for (const name of containers) await machine.run(`docker exec -d ${name} sh -c '${count}'`);
    const readSynced = `sh -c 'grep -qx 3 /synced && cat /synced'`;
    for (const name of containers)
      synced.set(name, await machine.repeat(`docker exec ${name} ${readSynced}`));
    await machine.losePower();
    await machine.powerOn(model);
    await expectAllBack();
    expect.soft(await linesOf('dmesg', RECOVERY)).not.toEqual([]);
    for (const name of containers)
      expect(await inside(name, 'cat /data/numbers'), name).toMatch(new RegExp(`^${synced.get(name)!}\\b`));
  });

  test('a restart of Docker loses no write, and all starts again', async () => {
    await expectOrderlyStop(() => machine.run('systemctl restart docker'));
  });

  test('the project can be backed up', async () => {
    await machine.run(`
      mkdir /backups
      docker openebs backup repo add nas /backups
      docker openebs backup create --project shop --yes`);
    expect(await machine.run('docker openebs backup ls')).toContain('shop');
  });

  test('doctor finds no problem', async () => {
    expect(await machine.run('docker openebs doctor')).toContain('linux on x86_64');
  });
});
