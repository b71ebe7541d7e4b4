/** What keeps the rollback of a project with two volumes to snapshot 1 from harming data. */
import { beforeEach, describe, expect, it, vi } from 'vitest';
import { AppError } from '../../../../src/errors.js';
import type { Children, RunningOperation } from '../../../../src/operations/operation.js';
import type { OperationContainers } from '../../../../src/operations/suspension/operation-containers.js';
import { observeContainers } from '../../../../src/docker/compose-objects.js';
import { prepareRollback } from '../../../../src/services/projects/rollback/checks.js';
import {
  projectRollbackKind,
  type RollbackParameters,
} from '../../../../src/services/projects/rollback/rollback-kind.js';
import { BareProject, namesOf } from '../../../fakes/services/projects/bare-project.js';
import { ctx } from '../../../fakes/volume-host.js';
import { stub } from '../../../support/stub.js';

const BOTH = { db: 10, mail: 10 };

let shop: BareProject;

beforeEach(async () => {
  shop = new BareProject();
  shop.take(BOTH);
  await shop.addContainer('app', 'shop', 'db', 'mail');
});

describe.each(['db', 'mail'])('the check before it, for volume %s,', (volume) => {
  async function outcome(): Promise<string> {
    const now = await observeContainers(ctx, shop.deps.engine, 'shop');
    return prepareRollback(ctx, shop.deps, shop.manifests[0]!, { ...now, networks: [], volumes: [] }).then(
      () => 'passed',
      (reason: unknown) => AppError.from(reason).code,
    );
  }

  async function addStopped(): Promise<void> {
    await shop.addContainer('other', 'blog', volume);
    await shop.engine.stopContainer(ctx, 'other');
  }

  function breakHost(): void {
    shop.deps.snapshots.list = (_ctx, name) =>
      name === volume
        ? Promise.reject(new AppError('unavailable', 'the host is down'))
        : Promise.resolve(shop.parts.get(name)!);
  }

  const hide = () => (shop.engine.statusOf = (id) => (id === volume ? {} : { id }));

  it.each<[string, string, () => unknown]>([
    ['this host uses it', 'passed', () => shop.usedBy.set(volume, 'one')],
    ['another host uses it', 'conflict', () => shop.usedBy.set(volume, 'two')],
    ['a lost host has used it', 'passed', () => shop.usedBy.set(volume, 'lost')],
    ['another project uses it', 'conflict', () => shop.addContainer('other', 'blog', volume)],
    ['another project has it in a stopped container', 'passed', addStopped],
    ['a volume of another driver hides it', 'conflict', hide],
    ['it has lost its snapshot', 'conflict', () => shop.parts.set(volume, [])],
    ['its host is down', 'unavailable', breakHost],
  ])('if %s: %s', async (_what, expected, cause) => {
    await cause();
    expect(await outcome()).toBe(expected);
  });
});

describe('the operation, which keeps the newer state as snapshot 2,', () => {
  let hasResumed: boolean;
  let problems: string[];
  let childFailure: AppError | null;
  /** The volumes of each child that it has begun. */
  let begun: (readonly string[])[];

  beforeEach(() => {
    [hasResumed, problems, childFailure, begun] = [false, [], null, []];
    shop.take(BOTH);
    shop.change('2', { kind: 'rollback', state: 'draft' });
    Object.assign(shop.deps, {
      tracker: { noteRollback: () => Promise.resolve() },
      rollbacks: {
        begin: (_ctx: unknown, { volumes }: { volumes: string[] }) =>
          Promise.resolve(void begun.push(volumes)),
      },
    });
  });

  const operation = stub<RunningOperation<RollbackParameters, { unrestoredFiles: string }>>({
    parameters: { project: 'shop', snapshot: '1', keptAs: '2' },
    remark: () => Promise.resolve(),
    children: stub<Children>({
      begin: (_ctx, _name, begin) => begin(stub({})),
      awaitSuccess: () => (childFailure ? Promise.reject(childFailure) : Promise.resolve()),
    }),
    containers: stub<OperationContainers>({
      pin: () => Promise.resolve(),
      resume() {
        hasResumed = true;
        return Promise.resolve(problems);
      },
    }),
  });

  const undo = () => projectRollbackKind(shop.deps).undo!(ctx, operation);
  const run = (step: string) =>
    projectRollbackKind(shop.deps)
      .steps.find(({ name }) => name === step)!
      .run(ctx, operation);

  /** The switch of a volume keeps its newer data as a snapshot. */
  function switchOnly(...switched: string[]): void {
    for (const volume of shop.parts.keys())
      if (switched.includes(volume)) shop.changePart(volume, '2', { kind: 'rollback' });
      else shop.removePart(volume, '2');
  }

  it('starts the newer containers again, and drops that snapshot, if it fails before a switch', async () => {
    switchOnly();
    await undo();
    expect({ hasResumed, snapshots: namesOf(shop.manifests) }).toEqual({ hasResumed: true, snapshots: '1' });
  });

  it.each(['db', 'mail'])(
    'starts nothing, and keeps the newer data, if it fails after that of %s',
    async (volume) => {
      switchOnly(volume);
      await undo();
      expect(hasResumed).toBe(false);
      expect(shop.manifests).toMatchObject([{ name: '1' }, { name: '2', state: 'complete' }]);
      expect(namesOf(shop.parts.get(volume))).toBe('1 2');
    },
  );

  it('starts nothing if it fails after its point of no return', async () => {
    switchOnly();
    shop.change('2', { state: 'complete' });
    await undo();
    expect(hasResumed).toBe(false);
  });

  it('rolls the volumes back only until all have switched', async () => {
    switchOnly('db', 'mail');
    await run('preparing the data');
    expect(begun).toEqual([]);
    switchOnly('db');
    await run('preparing the data');
    expect(begun).toEqual([['db', 'mail']]);
  });

  it.each(['db', 'mail'])('does not go on if its child is lost, and only %s has switched', async (volume) => {
    switchOnly(volume);
    await expect(run('rolling back the volumes')).rejects.toMatchObject({ code: 'conflict' });
  });

  it('does without a snapshot only of the newer volume if the pool is full', async () => {
    shop.change('1', { volumes: shop.manifests[0]!.volumes.slice(0, 1) });
    switchOnly();
    shop.deps.snapshots.checkSpace = () => Promise.reject(new AppError('unavailable', 'no answer'));
    await expect(run('preparing the data')).rejects.toMatchObject({ code: 'unavailable' });
    shop.deps.snapshots.checkSpace = () => Promise.reject(new AppError('no_space', 'the pool is full'));
    await run('preparing the data');
    expect(begun.at(-1)).toEqual(['db']);
    expect(namesOf(shop.manifests[1]!.volumes.filter(({ lacksSnapshot }) => lacksSnapshot))).toBe('mail');
  });

  it.each(['preparing the data', 'rolling back the volumes'])('waits for its child in "%s"', async (step) => {
    childFailure = new AppError('no_space', 'the pool is full');
    await expect(run(step)).rejects.toBe(childFailure);
  });

  it('stops nothing if a container has appeared since its beginning, beside one that it knows', async () => {
    shop.change('2', { containers: (await observeContainers(ctx, shop.deps.engine, 'shop')).containers });
    await shop.addContainer('worker', 'shop', 'db');
    await expect(run('stopping the containers')).rejects.toMatchObject({ code: 'conflict' });
  });

  it('pins the older images, and lets its child start no container on the older data', async () => {
    switchOnly();
    const pin = vi.spyOn(operation.containers, 'pin');
    const beginRollback = vi.spyOn(shop.deps.rollbacks, 'begin');
    await run('preparing the data');
    expect(pin).toHaveBeenCalledOnce();
    expect(beginRollback.mock.lastCall?.[1]).toMatchObject({ restart: false });
    pin.mockRestore();
  });

  it('cannot be canceled once the volumes have switched', () => {
    const { steps } = projectRollbackKind(shop.deps);
    const last = steps.findIndex(({ name }) => name === 'rolling back the volumes');
    expect(steps.findIndex(({ isPointOfNoReturn }) => isPointOfNoReturn)).toBe(last + 1);
  });

  it('fails if a container does not start', async () => {
    problems = ['container app does not run'];
    await expect(run('starting the containers')).rejects.toMatchObject({ code: 'conflict' });
  });
});
