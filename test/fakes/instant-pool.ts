/** The pool `instant` of all hosts, in memory. Until a test says otherwise, no host can have it. */
import type { InstantPool, InstantPoolState } from '../../src/volumes/pools/instant-pool.js';

export class FakeInstantPool implements InstantPool {
  state: InstantPoolState = { blocker: 'the disk is too small' };
  /** Why each creation fails. */
  failure: Error | null = null;
  kernelHasXfs = true;
  /** The hosts that were asked to create it. */
  readonly askedHosts: string[] = [];

  check(): Promise<InstantPoolState> {
    return Promise.resolve(this.state);
  }

  create(_ctx: unknown, node: string): Promise<void> {
    this.askedHosts.push(node);
    return this.failure === null ? Promise.resolve() : Promise.reject(this.failure);
  }

  chooseOn(ctx: unknown, node: string): Promise<string> {
    return this.create(ctx, node).then(
      () => 'instant',
      () => 'default',
    );
  }

  hasXfs(): Promise<boolean> {
    return Promise.resolve(this.kernelHasXfs);
  }
}
