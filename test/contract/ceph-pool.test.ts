/** The code of a Ceph pool passes the suites of all pools, on a model of `rbd`. */
import { ctx, ModelRbd } from '../fakes/rbd.js';
import { describeMoveMarks } from './move-marks-contract.js';
import { describePool, type PoolUnderTest } from './pool-contract.js';
import { describeSnapshots, type SnapshotsUnderTest } from './snapshots-contract.js';
import { describeTransfers } from './transfers-contract.js';

/** Less than the reserve of a pool. */
const FULL = 100 * 2 ** 20;

function startPool(): PoolUnderTest {
  const rbd = new ModelRbd();
  return {
    pool: rbd.start(),
    occupy(replica) {
      Object.assign(rbd.imageOf(replica), { text: 'much', usedBytes: replica.sizeBytes });
      return Promise.resolve();
    },
    lose: (replica) => rbd.images.delete(rbd.specOf(replica)),
    truncate: (replica, bytes) => (rbd.imageOf(replica).size = bytes),
    hidePool: () => (rbd.isHidden = true),
    fillPool: () => (rbd.sizeBytes = FULL),
    close: () => undefined,
  };
}

function startSnapshots(name: string, rbd = new ModelRbd()): SnapshotsUnderTest {
  return {
    pool: rbd.start(name),
    sharesBlocks: true,
    write: (replica, text) => (rbd.imageOf(replica).text = text),
    read: (replica) => rbd.imageOf(replica).text,
    use(replica) {
      const image = rbd.imageOf(replica);
      image.writer = 'alive';
      return Promise.resolve({ [Symbol.asyncDispose]: () => Promise.resolve(void (image.writer = null)) });
    },
    fillPool() {
      const { sizeBytes } = rbd;
      rbd.sizeBytes = FULL;
      return { [Symbol.dispose]: () => void (rbd.sizeBytes = sizeBytes) };
    },
    restart: () => rbd.start(name),
  };
}

describePool('in a model of Ceph', ctx, startPool, 'ceph');
describeMoveMarks('in a model of Ceph', ctx, startPool, 'ceph');
describeSnapshots('in a model of Ceph', ctx, () => startSnapshots('other'));
describeTransfers('in a model of Ceph', ctx, () => {
  const rbd = new ModelRbd();
  return [startSnapshots('ceph', rbd), startSnapshots('other', rbd)];
});
