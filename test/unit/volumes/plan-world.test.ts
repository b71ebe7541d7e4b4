/**
 * Runs plans in a small model of one volume, the host that stores it and a second host. After any sequence of
 * events and interruptions, the plans reach the requested state, and no step causes damage on the way.
 */
import fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import type { AttachmentRecord, TargetRecord, VolumeRecord } from '../../../src/cluster/state/records.js';
import { readyVolume } from '../../fakes/volume.js';
import { type ConvergeStep, planSteps, type ObservedVolume } from '../../../src/volumes/converge/plan.js';
import type { WantedVolume } from '../../../src/volumes/converge/wanted.js';

const nodes = ['host', 'other'] as const;
type Node = (typeof nodes)[number];

interface Local {
  /** Containers on this host mount the volume. */
  mounted: boolean;
  initiator: { epoch: number; device: number; up: boolean; draining: boolean } | null;
  mount: { device: number; readOnly: boolean } | null;
  detachable: boolean;
}

/** A step is impossible now: the convergence ends, and its caller gets an error. */
class Refused extends Error {}

class World {
  volume: { status: VolumeRecord['status']; formatted: boolean; epoch: number } | null = {
    status: 'creating',
    formatted: false,
    epoch: 0,
  };
  attachment: { node: Node; epoch: number } | null = null;
  backing = false;
  /** How often the disk was formatted. */
  mkfs = 0;
  target: { up: boolean; older: boolean; admits: number | null } | null = null;
  /** Epoch whose writes may be lost, because the host with the data lost power. */
  rejected: number | undefined;
  readonly at: Record<Node, Local> = { host: newLocal(), other: newLocal() };
  #devices = 0;

  planFor(node: Node): ConvergeStep[] {
    return this.volume ? planSteps(this.#wanted(node), this.#observe(node)) : [];
  }

  #wanted(node: Node): WantedVolume {
    const { attachment } = this;
    return {
      isStoredHere: node === 'host',
      isControlledHere: node === 'host',
      isUsedHere: attachment?.node === node,
      volume: { ...readyVolume, ...this.volume },
      target: { node: 'host' } as TargetRecord,
      // The cast: the plan reads only the fields that this model has.
      attachment: attachment as unknown as AttachmentRecord | null,
      access: 'iscsi',
      mounted: this.at[node].mounted,
    };
  }

  #observe(node: Node): ObservedVolume {
    const { initiator, mount, detachable, mounted } = this.at[node];
    return {
      hasData: node === 'host' && this.backing,
      target: this.#observeTarget(node === 'host' ? this.target : null),
      device: {
        present: initiator !== null,
        usable: this.#isUsable(node),
        draining: isUp(initiator) && initiator.draining,
        superseded: initiator !== null && initiator.epoch < (this.volume?.epoch ?? 0),
      },
      detachable: detachable && !mounted,
      mount: mount && {
        current: !isUp(initiator) || mount.device === initiator.device,
        readOnly: mount.readOnly,
      },
    };
  }

  #observeTarget(target: World['target']): ObservedVolume['target'] {
    if (!target) return { present: false, upToDate: false, released: false, canRecreate: 'no' };
    const unused = nodes.every((name) => this.at[name].initiator === null);
    const upToDate = target.up && target.admits === (this.attachment?.epoch ?? null);
    return {
      present: true,
      upToDate,
      lostEpoch: [this.attachment?.epoch].find((epoch) => epoch === this.rejected),
      released: false,
      canRecreate: target.up && target.older && unused ? 'when unused' : 'no',
    };
  }

  #epochOf(node: Node): number | null {
    return this.attachment?.node === node ? this.attachment.epoch : null;
  }

  #isUsable(node: Node): boolean {
    const { initiator } = this.at[node];
    return (
      initiator?.up === true &&
      !initiator.draining &&
      this.attachment?.node === node &&
      initiator.epoch === this.attachment.epoch
    );
  }

  /** The nodes that can write now. */
  admitted(): Node[] {
    const { target } = this;
    return nodes.filter((node) => {
      const { initiator } = this.at[node];
      return initiator?.up === true && target !== null && target.admits === initiator.epoch;
    });
  }

  do(node: Node, step: ConvergeStep): void {
    const volume = this.volume;
    if (!volume) throw new Refused('no volume');
    this.#executors[step](node, volume);
    const writers = this.admitted();
    expect(writers.length, 'hosts that can write').toBeLessThan(2);
    for (const writer of writers) expect(this.attachment?.node, 'the writer has it attached').toBe(writer);
  }

  readonly #executors: Record<ConvergeStep, (node: Node, volume: NonNullable<World['volume']>) => void> = {
    createReplica: (_node, { status }) => {
      expect(status, 'status when a backing file is created').toBe('creating');
      this.backing = true;
    },
    growReplica: () => expect.unreachable('nobody resizes a volume in this world'),
    growBeforeMount: () => expect.unreachable('nobody resizes a volume in this world'),
    growMounted: () => expect.unreachable('nobody resizes a volume in this world'),
    updateTarget: (node) => {
      this.#serve(node, this.attachment?.epoch ?? null);
    },
    createTargetAsleep: () => expect.unreachable('no operation fills a volume in this world'),
    recreateTarget: (node) => {
      expect(this.admitted(), 'users of a target that is replaced').toEqual([]);
      this.#serve(node, this.attachment?.epoch ?? null);
      if (this.target) this.target.older = false;
    },
    sleepTarget: () => {
      expect.unreachable('no target of this world is idle for long');
    },
    markReady: (_node, volume) => {
      expect(this.backing && this.target?.up, 'a ready volume is served').toBe(true);
      if (volume.status === 'creating') volume.status = 'ready';
    },
    acquireAttachment: (node, volume) => {
      if (volume.status === 'removing') throw new Refused('being removed');
      if (this.attachment && this.attachment.node !== node) throw new Refused('in use');
      volume.epoch += 1;
      this.attachment = { node, epoch: volume.epoch };
    },
    replaceAttachment: (_node, volume) => {
      if (!this.attachment) throw new Refused('not attached');
      volume.epoch += 1;
      this.attachment = { ...this.attachment, epoch: volume.epoch };
    },
    fencePreviousUser: () => expect.unreachable('this world has no shared pool'),
    removeFormerTarget: () => expect.unreachable('no volume moves in this world'),
    attachDevice: (node) => {
      const local = this.at[node];
      const epoch = this.#epochOf(node);
      if (local.initiator && local.initiator.epoch !== epoch && local.mount) throw new Refused('held');
      if (isUp(local.initiator) && local.initiator.draining) throw new Refused('draining');
      if (epoch === null || this.target?.up !== true || this.target.admits !== epoch)
        throw new Refused('login');
      local.initiator = { epoch, device: ++this.#devices, up: true, draining: false };
    },
    fenceDevice: (node) => {
      this.at[node].initiator = null;
    },
    formatIfBlank: (node, volume) => {
      expect(volume.formatted, 'formatted already').toBe(false);
      if (!this.#isUsable(node)) throw new Refused('no device');
      // If an earlier attempt died after mkfs, before it recorded the result, blkid finds that file system.
      if (this.mkfs === 0) this.mkfs = 1;
      volume.formatted = true;
    },
    mountFileSystem: (node) => {
      const { initiator } = this.at[node];
      expect(this.mkfs, 'a mounted volume was formatted once').toBe(1);
      if (!initiator || !this.#isUsable(node)) throw new Refused('no device');
      this.at[node].mount = { device: initiator.device, readOnly: false };
    },
    unmountFileSystem: (node) => {
      const { mounted, mount, initiator } = this.at[node];
      const isWorking =
        mount &&
        !mount.readOnly &&
        initiator?.draining === false &&
        initiator.up &&
        mount.device === initiator.device;
      expect(mounted && isWorking, 'a working mount in use is unmounted').toBeFalsy();
      this.at[node].mount = null;
      if (initiator?.draining) initiator.up = false;
    },
    detachDevice: (node) => {
      expect(this.at[node].mount, 'mount of a detached device').toBeNull();
      expect(this.at[node].mounted && this.volume?.status === 'ready', 'detached while in use').toBe(false);
      this.at[node].initiator = null;
    },
    admitNobody: (node) => {
      this.#serve(node, null);
    },
    releaseAttachment: (node) => {
      expect(this.at[node].initiator, 'device after the attachment is released').toBeNull();
      const isServed = node === 'host' && this.volume?.status === 'ready' && this.target?.up === true;
      if (isServed) expect(this.target?.admits, 'admission after the attachment is released').toBeNull();
      if (this.attachment?.node === node) this.attachment = null;
    },
    removeTarget: (_node, { status }) => {
      expect(status, 'status when the target is stopped').toBe('removing');
      this.target = null;
    },
    // This world has no trash: trash/trash.test.ts checks these steps.
    trashReplica: () => expect.unreachable(),
    trashRecords: () => expect.unreachable(),
    restoreReplica: () => expect.unreachable(),
    acceptReplica: () => expect.unreachable(),
    deleteReplica: (_node, { status }) => {
      expect(status, 'status when data is deleted').toBe('removing');
      expect(this.target, 'users of deleted data').toBeNull();
      expect(this.at.host.mount, 'users of deleted data').toBeNull();
      expect(this.at.other.mount, 'users of deleted data').toBeNull();
      this.backing = false;
    },
    deleteRecords: () => {
      expect(this.backing, 'left without records').toBe(false);
      expect(this.target, 'left without records').toBeNull();
      expect(this.attachment, 'left without records').toBeNull();
      this.volume = null;
    },
  };

  #serve(node: Node, admits: number | null): void {
    expect(node, 'the node that runs the target').toBe('host');
    if (!this.backing) throw new Refused('no backing file');
    if (admits !== null && admits === this.rejected) throw new Refused('lost writes');
    this.target = { up: true, older: this.target?.older ?? false, admits };
  }
}

function isUp(initiator: Local['initiator']): initiator is NonNullable<Local['initiator']> {
  return initiator?.up === true;
}

function newLocal(): Local {
  return { mounted: false, initiator: null, mount: null, detachable: true };
}

/**
 * Plans and executes until the plan is empty, or until `maxSteps` steps are done: then it was interrupted.
 */
function converge(world: World, node: Node, maxSteps = Infinity): 'done' | 'interrupted' | 'refused' {
  let left = maxSteps;
  for (let round = 0; round < 20; round++) {
    const steps = world.planFor(node);
    if (steps.length === 0) return 'done';
    for (const step of steps) {
      if (left-- <= 0) return 'interrupted';
      try {
        world.do(node, step);
      } catch (reason) {
        if (reason instanceof Refused) return 'refused';
        throw reason;
      }
    }
  }
  throw new Error(`does not settle: ${world.planFor(node).join()}`);
}

/** Everything that can happen in the model. */
const events = {
  converge: (world: World, node: Node, most: number) => converge(world, node, most),
  /** An interrupted mount stays counted. */
  mount(world: World, node: Node, most: number) {
    if (world.volume?.status !== 'ready') return;
    world.at[node].mounted = true;
    if (converge(world, node, most) === 'refused' && world.at[node].mount === null)
      world.at[node].mounted = false;
  },
  unmount(world: World, node: Node, most: number) {
    world.at[node].mounted = false;
    converge(world, node, most);
  },
  remove(world: World, node: Node, most: number) {
    if (!world.volume || world.attachment || world.at.host.mounted || world.at.other.mounted) return;
    world.volume.status = 'removing';
    converge(world, node, most);
  },
  killTarget(world: World) {
    if (world.target) world.target.up = false;
  },
  /**
   * The host with the data loses power: its containers end, and writes that the other host considers saved
   * may be lost.
   */
  losePower(world: World) {
    Object.assign(world.at.host, newLocal());
    if (!world.target) return;
    world.target.up = false;
    world.rejected = world.target.admits ?? undefined;
  },
  upgrade(world: World) {
    if (world.target) world.target.older = true;
  },
  killInitiator(world: World, node: Node) {
    const { initiator } = world.at[node];
    if (initiator) initiator.up = false;
  },
  drain(world: World, node: Node) {
    const { initiator, mount } = world.at[node];
    if (initiator) initiator.draining = true;
    // Its device is not in use, so it stops at once.
    if (initiator && !mount) initiator.up = false;
  },
  remountReadOnly(world: World, node: Node) {
    const { mount } = world.at[node];
    if (mount) mount.readOnly = true;
  },
  engineStops(world: World, node: Node) {
    world.at[node].detachable = false;
  },
  engineStarts(world: World, node: Node) {
    world.at[node].detachable = true;
  },
} as const;

const happening = fc.record({
  // Most events are normal operations; faults come in between.
  event: fc.constantFrom<keyof typeof events>(
    ...(['converge', 'mount', 'unmount', 'remove'] as const),
    ...(['converge', 'mount', 'unmount', 'mount'] as const),
    ...(Object.keys(events) as (keyof typeof events)[]),
  ),
  node: fc.constantFrom(...nodes),
  most: fc.oneof(fc.nat(6), fc.constant(100)),
});

/** Runs the timer's passes on both hosts, without other events. */
function settle(world: World): void {
  for (let pass = 0; pass < 6; pass++) {
    for (const node of nodes) {
      world.at[node].detachable = true;
      // A rejected mount is not counted.
      const elsewhere = world.attachment !== null && world.attachment.node !== node;
      if (elsewhere) world.at[node].mounted = false;
      converge(world, node);
    }
  }
}

function expectSettled(world: World): void {
  for (const node of nodes) expect(world.planFor(node), `left to do on ${node}`).toEqual([]);
  const { volume, attachment, target } = world;
  if (!volume) {
    expect(world.backing).toBe(false);
    expect(target).toBeNull();
    expect(attachment).toBeNull();
    return;
  }
  expect(volume.status).toBe('ready');
  expect(world.backing).toBe(true);
  expect(target).toMatchObject({ up: true, admits: attachment?.epoch ?? null });
  for (const node of nodes) {
    const { mounted, mount, initiator } = world.at[node];
    expect(mount !== null, `mounted on ${node}`).toBe(mounted);
    expect(initiator !== null, `device on ${node}`).toBe(mounted);
    expect(attachment?.node === node).toBe(mounted);
    if (mounted) expect(world.admitted()).toEqual([node]);
    if (mounted) expect(attachment?.epoch, 'an attachment whose writes are lost').not.toBe(world.rejected);
  }
}

describe('plans', () => {
  it('reach the requested state after any events, and cause no damage on the way', () => {
    const reached = { removed: 0, mounted: 0, idle: 0 };
    fc.assert(
      fc.property(fc.array(happening, { maxLength: 25 }), (history) => {
        const world = new World();
        for (const { event, node, most } of history) events[event](world, node, most);
        settle(world);
        expectSettled(world);
        const mounted = nodes.some((node) => world.at[node].mounted);
        reached[world.volume === null ? 'removed' : mounted ? 'mounted' : 'idle'] += 1;
      }),
      { numRuns: 3000 },
    );
    // Otherwise the histories would prove little.
    expect(Math.min(...Object.values(reached))).toBeGreaterThan(100);
  });
});
