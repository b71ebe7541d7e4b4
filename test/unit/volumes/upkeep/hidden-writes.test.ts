/** The writers of a volume whose writes the next boot would not find. Host one stores it. */
import { expect, it, vi } from 'vitest';
import type { World } from '../../../fakes/data-plane.js';
import { VolumeCluster } from '../../../fakes/volume-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';

/** Each host reaches the targets of host one. */
function start(): Promise<VolumeCluster> {
  let ofOne: World | undefined;
  return VolumeCluster.start((host) => {
    const { access, world } = host.plane;
    const { backing, targets, asleep, formatted, fileSystemBytes } = (ofOne ??= world);
    Object.assign(world, { backing, targets, asleep, formatted, fileSystemBytes });
    host.changed = { targetAddress: '0.0.0.0' };
    // A real initiator waits until the target admits it.
    const attach = access.attach.bind(access);
    access.attach = (caller, spec) =>
      vi.waitFor(() => attach(caller, spec), { timeout: 20_000, interval: 5 });
  });
}

it.each(['one', 'two'] as const)(
  'a moved pool image cuts off the writer on host %s, and marks no file as outdated',
  async (node) => {
    const cluster = await start();
    await cluster.on('one', ({ service }) => service.create(ctx, 'db', {}));
    cluster.hosts[node].users = () => ['app'];
    await cluster.on(node, ({ service }) => service.mount(ctx, 'db', 'app'));
    const { access, hiddenFiles, fileGuard, targets } = cluster.plugin('one').deps;
    const cutOff = node === 'one' ? vi.spyOn(access, 'detach') : vi.spyOn(targets, 'cutOff');
    const markOutdated = vi.spyOn(fileGuard, 'markOutdated');
    const check = () => cluster.on('one', ({ upkeep }) => upkeep.reconcile(ctx));
    await check();
    expect(cutOff).not.toHaveBeenCalled();
    vi.spyOn(hiddenFiles, 'find').mockImplementationOnce((replica) =>
      Promise.resolve({ ...replica, identity: '1:1', mountpoint: null }),
    );
    await check();
    expect(cutOff).toHaveBeenCalled();
    expect(markOutdated).not.toHaveBeenCalled();
  },
);

it('the frequent check of the backing files also checks the images of pools', async () => {
  const cluster = await start();
  const checkImages = vi.spyOn(cluster.plugin('one').deps.hiddenFiles, 'checkImages');
  await cluster.on('one', ({ upkeep }) => upkeep.checkBackingFiles(ctx));
  expect(checkImages).toHaveBeenCalled();
});
