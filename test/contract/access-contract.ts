import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import type { Ctx } from '../../src/context.js';
import type { Access, AccessKind, DeviceSpec } from '../../src/dataplane/access/access.js';

/** A host that can attach volumes. */
export interface AccessWorld {
  /** Returns the access of a new process, which knows nothing about the other processes. */
  start(): Access;
  /** Creates the volume if it does not exist, and makes it available to this attachment only. */
  serve(volumeId: string, epoch: number): Promise<DeviceSpec>;
  /** Makes the target serve the volume to another host. @throws if this host still uses the data */
  serveAnother(volumeId: string, epoch: number): Promise<void>;
  /** Mounts a file system on the device, as a container does. Returns the function that unmounts it. */
  hold(device: string): Promise<() => Promise<void>>;
  end(): Promise<void>;
}

/** The contract of every access mode. */
export function describeAccess(kind: AccessKind, ctx: Ctx, factory: () => Promise<AccessWorld>): void {
  describe(`access to a volume: ${kind}`, () => {
    let world: AccessWorld;
    let access: Access;
    let id: string;
    let next = 0;
    beforeAll(async () => {
      world = await factory();
    });
    afterAll(async () => {
      await world.end();
    });
    beforeEach(() => {
      access = world.start();
      id = `v${kind === 'direct' ? 'direct' : 'remote'}${String((next += 1)).padStart(3, '0')}`;
    });

    const lookUp = () => access.observe(ctx, id);

    it('creates one device for a volume, even if several processes attach it', async () => {
      const spec = await world.serve(id, 1);
      const before = await lookUp();
      expect(before.state).toBe('absent');
      expect(before.path).toBeNull();
      expect(before.epoch).toBeNull();
      expect(before.isFor(spec)).toBe(false);
      expect(await access.list()).not.toContain(id);
      const device = await access.attach(ctx, spec);
      expect(await access.attach(ctx, spec)).toBe(device);
      expect(await world.start().attach(ctx, spec)).toBe(device);
      const now = await world.start().observe(ctx, id);
      const epoch = kind === 'direct' ? null : 1;
      expect([now.kind, now.state, now.path, now.epoch, now.isFor(spec)]).toEqual([
        ...[kind, 'ready', device],
        ...[epoch, true],
      ]);
      expect(await access.list()).toContain(id);
      await access.detach(ctx, id);
    });

    it('removes the device, and also succeeds if there is none', async () => {
      await access.attach(ctx, await world.serve(id, 1));
      await access.detach(ctx, id);
      expect((await lookUp()).state).toBe('absent');
      expect(await access.list()).not.toContain(id);
      await access.detach(ctx, id);
      await access.detach(ctx, id, { force: true });
    });

    it('refuses to remove a mounted device', async () => {
      const device = await access.attach(ctx, await world.serve(id, 1));
      const release = await world.hold(device);
      await expect(access.detach(ctx, id, { timeoutMs: 0 })).rejects.toMatchObject({ code: 'in_use' });
      expect((await lookUp()).path).toBe(device);
      await release();
      await access.detach(ctx, id);
      expect((await lookUp()).state).toBe('absent');
    });

    if (kind === 'direct') {
      it('refuses the data to another host while the volume is mounted, also after its device was cut off', async () => {
        const device = await access.attach(ctx, await world.serve(id, 1));
        const release = await world.hold(device);
        await expect(world.serveAnother(id, 2)).rejects.toThrow(/uses it/);
        await access.detach(ctx, id, { force: true });
        expect(await lookUp()).toMatchObject({ state: 'failed', path: null });
        await expect(world.serveAnother(id, 2)).rejects.toThrow(/uses it/);
        await release();
        await access.detach(ctx, id);
        await world.serveAnother(id, 2);
      });

      return;
    }

    it('removes a mounted device with force', async () => {
      const release = await world.hold(await access.attach(ctx, await world.serve(id, 1)));
      await access.detach(ctx, id, { force: true });
      expect((await lookUp()).state).toBe('absent');
      await release();
    });

    it('creates a new device for a new attachment after the old one is unmounted', async () => {
      const former = await world.serve(id, 1);
      const release = await world.hold(await access.attach(ctx, former));
      const account = { ...former.account, chapUser: `${id}-2`, epoch: 2 };
      const signal = AbortSignal.any([ctx.signal, AbortSignal.timeout(500)]);
      await expect(access.attach({ ...ctx, signal }, { ...former, account })).rejects.toMatchObject({
        code: 'in_use',
      });
      expect((await lookUp()).epoch).toBe(1);
      expect((await lookUp()).isFor(former)).toBe(true);
      await release();
      const spec = await world.serve(id, 2);
      await access.attach(ctx, spec);
      expect((await lookUp()).epoch).toBe(2);
      expect((await lookUp()).isFor(spec)).toBe(true);
      expect((await lookUp()).isFor(former)).toBe(false);
      await access.detach(ctx, id);
    });
  });
}
