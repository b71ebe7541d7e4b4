/** The row of this service in unit/operations/interruptions.test.ts. */
import { directoryOf, ImportHost } from '../../../fakes/services/imports/import-host.js';
import { rowsIn, startWithReplacedVolume } from '../../../fakes/services/imports/replaced-volume.js';
import { ctx } from '../../../fakes/volume-host.js';
import { hostsOf, prunableSpec, type Row } from '../../../support/interruptions.js';

export const rows: Row[] = [
  {
    kind: 'import',
    async prepare() {
      const cluster = await ImportHost.start();
      const { engine } = cluster;
      const original = directoryOf('db');
      let acknowledged = 'rows';
      engine.images.set('sha256:1', {});
      engine.tags.set('app', 'sha256:1');
      await engine.create(ctx, 'volumes', 'db', { Driver: 'local' });
      engine.directories.set(original, acknowledged);
      const spec = await prunableSpec(cluster.hosts.one);
      const HostConfig = { ...spec.HostConfig, Binds: ['db:/data', 'cache:/cache'] };
      await engine.create(ctx, 'containers', 'app', { ...spec, Image: 'app', HostConfig });
      await engine.startContainer(ctx, 'app');
      const hasOriginal = () => engine.localsOf('app').includes('db');
      // It writes until it stops, so the first copy lacks something.
      engine.onChange = (change) => {
        if (change !== 'stop app' || engine.containers.get('app')?.isRunning !== true || !hasOriginal())
          return;
        acknowledged += ', more rows';
        engine.directories.set(original, acknowledged);
      };
      return {
        hosts: hostsOf(cluster),
        begin: () =>
          cluster.call((imports) => imports.importVolume(ctx, { volume: 'db', options: {}, recreate: true })),
        async findDamage() {
          const content = hasOriginal() ? engine.directories.get(original) : await cluster.contentOf('db');
          return content === acknowledged ? null : `"${content ?? ''}" instead of "${acknowledged}"`;
        },
      };
    },
  },
  ...(['local', 'openebs'] as const).map((driver): Row => ({
    kind: 'replacement',
    variant: `of a volume of the driver ${driver}`,
    async prepare() {
      const cluster = await startWithReplacedVolume(driver);
      return {
        hosts: hostsOf(cluster),
        begin: () => cluster.call((imports) => imports.replacements.begin(ctx, ['db'])),
        async findDamage() {
          const [rows, aside] = [await rowsIn(cluster, 'db'), await rowsIn(cluster, 'db-replaced')];
          const isWhole = rows === 'new rows' || (rows === 'old rows' && aside === 'new rows');
          return isWhole ? null : `"${rows ?? ''}", with "${aside ?? ''}" set aside`;
        },
      };
    },
  })),
];
