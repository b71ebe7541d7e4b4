/** The writers of a volume whose writes the next boot would not find. Host one stores it. */
import { expect, it, vi } from 'vitest';
import { UndoCluster } from '../../../fakes/undo-cluster.js';
import { ctx } from '../../../fakes/volume-host.js';

it.each(['one', 'two'] as const)(
  'a moved pool image cuts off the writer on host %s, and marks no file as outdated',
  async (node) => {
    const cluster = await UndoCluster.start();
    await cluster.create('one', 'db', 'data');
    await cluster.run(node, 'app', 'db');
    const { access, hiddenFiles, protection, targets } = cluster.plugin('one').deps;
    const cutOff = node === 'one' ? vi.spyOn(access, 'detach') : vi.spyOn(targets, 'cutOff');
    const markOutdated = vi.spyOn(protection, 'markOutdated');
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
  const cluster = await UndoCluster.start();
  const checkImages = vi.spyOn(cluster.plugin('one').deps.hiddenFiles, 'checkImages');
  await cluster.on('one', ({ upkeep }) => upkeep.checkBackingFiles(ctx));
  expect(checkImages).toHaveBeenCalled();
});
