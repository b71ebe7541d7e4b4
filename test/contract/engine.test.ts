/** The fake engine passes the suite of the real one. */
import { MemoryEngine } from '../fakes/memory-engine.js';
import { ctx } from '../fakes/volume-host.js';
import { describeEngine } from './engine-contract.js';

describeEngine('in memory', ctx, () => {
  const engine = new MemoryEngine();
  engine.images.set('sha256:1', {});
  engine.tags.set('app:1', 'sha256:1');
  return {
    engine,
    image: 'app:1',
    write(container, files) {
      engine.containers.get(container)!.written = files;
      return Promise.resolve();
    },
  };
});
