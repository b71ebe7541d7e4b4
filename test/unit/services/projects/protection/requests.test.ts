/** Which running operation a repeated command follows, and which volumes `project unprotect` takes. */
import { beforeEach, expect, it } from 'vitest';
import type { OperationRecord } from '../../../../../src/cluster/state/records.js';
import type { KindShapes } from '../../../../../src/operations/operation.js';
import type { OperationWith } from '../../../../../src/operations/operations.js';
import type { Core } from '../../../../../src/services/core.js';
import { Imports } from '../../../../../src/services/imports/imports.js';
import type { ProjectDeps } from '../../../../../src/services/projects/deps.js';
import type { ProjectService } from '../../../../../src/services/projects/snapshots/project-service.js';
import { Protections } from '../../../../../src/services/projects/protection/protections.js';
import type { Place } from '../../../../../src/services/projects/model/place.js';
import type { Protection } from '../../../../../src/services/projects/model/state.js';
import { BareSteps } from '../../../../fakes/services/imports/bare-steps.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { stub } from '../../../../support/stub.js';

let host: BareSteps;
/** The operation that runs, of whichever kind the code asks for. */
let running: { readonly id: string; readonly node: string; readonly parameters: object }[];
let places: Place[];
let hasDefinition: boolean;
let imports: Imports;
let protections: Protections;

beforeEach(() => {
  host = new BareSteps();
  running = [];
  places = [];
  hasDefinition = true;
  const { engine, volumes } = host;
  engine.statusOf = (name) => (engine.volumes.has(name) ? {} : { id: volumes.get(name)?.id ?? '' });
  const core = stub<Core>({
    ...host.core,
    node: 'one',
    operations: stub<Core['operations']>({
      runningOf: <Parameters>(_ctx: unknown, _kind: Pick<KindShapes<Parameters>, 'parameters'>) =>
        Promise.resolve(
          running.map((one) =>
            stub<OperationWith<Parameters>>({ ...one, parameters: one.parameters as Parameters }),
          ),
        ),
      begin: () => Promise.resolve(stub<OperationRecord>({ id: 'new' })),
    }),
    populator: stub<Core['populator']>({ check: () => Promise.resolve() }),
  });
  const projects = stub<ProjectService>({
    locks: stub<ProjectService['locks']>({ include: () => undefined, run: (_ctx, _project, work) => work() }),
    deps: stub<ProjectDeps>({
      ...core,
      store: stub<ProjectDeps['store']>({ findState: () => Promise.resolve(host.state) }),
      definitions: stub<ProjectDeps['definitions']>({
        capture: () =>
          Promise.resolve(hasDefinition ? stub({ containers: [], deployment: stub({ files: [] }) }) : null),
      }),
      tracker: stub<ProjectDeps['tracker']>({ placesOf: () => Promise.resolve(places) }),
    }),
  });
  imports = new Imports(core, () => stub({}));
  protections = new Protections(projects, imports);
});

function protect(...converted: string[]): void {
  host.state = { ...host.state, protection: stub<Protection>({ converted }) };
}

it.each([
  ['one', 'db', '/srv/db', 'earlier'],
  ['one', 'db', '/srv/other', 'new'],
  ['one', 'other', '/srv/db', 'new'],
  ['two', 'db', '/srv/db', 'new'],
])(
  'beside an import on host %s of %s from %s, an import is "%s"',
  async (node, name, directory, expected) => {
    running = [{ id: 'earlier', node, parameters: { sources: [{ name, directory }] } }];
    const request = { volume: 'db', from: '/srv/db', options: {}, recreate: false };
    expect(await imports.importVolume(ctx, request)).toMatchObject({ operation: expected });
  },
);

it.each([
  ['one', 'shop', true],
  ['one', 'blog', false],
  ['two', 'shop', false],
])('an operation on host %s for project %s is followed: %s', async (node, project, isFollowed) => {
  running = [{ id: 'earlier', node, parameters: { project } }];
  protect();
  expect(await protections.unprotect(ctx, 'shop')).toBe(isFollowed ? 'earlier' : 'new');
});

it('does not end a protection whose converted volumes it cannot tell', async () => {
  protect('cache');
  host.addVolume('cache', '');
  hasDefinition = false;
  await expect(protections.planRemoval(ctx, 'shop')).rejects.toThrow(
    'no readable definition of project shop',
  );
});

it('copies back only the volumes that it has made, that exist, and that no local volume hides', async () => {
  protect('cache', 'gone', 'hidden');
  places = ['cache', 'gone', 'hidden', 'own'].map((key) => stub<Place>({ kind: 'volume', key, source: key }));
  for (const volume of ['db', 'cache', 'hidden', 'own', 'posts']) host.addVolume(volume, '');
  await host.addLocalVolume('hidden', '');
  for (const [volume, project] of Object.entries({ db: 'shop', posts: 'blog' }))
    host.paths.set(volume, { volume, id: '', project, path: `/srv/${volume}`, named: `/srv/${volume}` });
  expect((await protections.planRemoval(ctx, 'shop')).conversions).toMatchObject([
    { volume: 'db', id: host.volumes.get('db')!.id, path: '/srv/db' },
    { volume: 'cache', path: undefined },
  ]);
});
