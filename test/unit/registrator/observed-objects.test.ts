import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { DockerEvent, EventListener, Dropout } from '../../../src/docker/docker-event.js';
import type { EngineObjects, ObjectKind } from '../../../src/docker/objects.js';
import { AppError } from '../../../src/errors.js';
import { ObservedObjects } from '../../../src/registrator/observed-objects.js';
import { eventually } from '../../support/eventually.js';
import { type LogLines, createLogLines } from '../../support/log-lines.js';
import { ownAttributes } from '../../fakes/own-container.js';

/** A fake engine: its objects, and which of its calls fail or hang. */
const engine = new Map<string, Record<string, unknown>>();
const broken = new Set<string>();
const hanging = new Map<string, PromiseWithResolvers<undefined>>();
let inspections: string[];
let reports: string[];
let onChange: (kind: ObjectKind, id: string, object: unknown) => Promise<void>;
let listener: EventListener;
let observed: ObservedObjects;
let logLines: LogLines['lines'];

const objects: EngineObjects = {
  list(_ctx, kind) {
    if (broken.has(kind)) return Promise.reject(new AppError('unavailable', 'no list'));
    return Promise.resolve(
      [...engine.keys()].filter((key) => key.startsWith(`${kind} `)).map((key) => key.slice(kind.length + 1)),
    );
  },
  async inspect(_ctx, kind, id) {
    const key = `${kind} ${id}`;
    inspections.push(key);
    const found = engine.get(key);
    await hanging.get(key)?.promise;
    if (broken.has(key)) throw new AppError('internal', 'its driver is broken');
    return found ? structuredClone(found) : null;
  },
};

const dropout: Dropout = { reason: 'connected', detail: '', sinceNano: '1', untilNano: '2' };

function event(type: string, action: string, actorId: string, attributes = {}): DockerEvent {
  return { type, action, actorId, attributes, scope: 'local', timeNano: '1' };
}

function emit(...events: DockerEvent[]): void {
  for (const one of events) listener({ kind: 'event', event: one });
}

const settled = () =>
  eventually(() => {
    expect(observed.stats().pending).toBe(0);
  });

function start(lateDebounceMs = 5): void {
  const logged = createLogLines();
  logLines = logged.lines;
  observed = new ObservedObjects({
    objects,
    log: logged.log,
    stream: {
      subscribe(given) {
        listener = given;
        return { close: () => undefined };
      },
    },
    onChange: (...change) => onChange(...change),
    limits: { debounceMs: 5, lateDebounceMs, retryMinMs: 5, retryMaxMs: 20, slowMs: 20 },
  });
  observed.start();
}

beforeEach(() => {
  engine.clear();
  broken.clear();
  hanging.clear();
  [inspections, reports] = [[], []];
  onChange = (kind, id, object) => {
    reports.push(`${kind} ${id} ${object === null ? 'gone' : JSON.stringify(object)}`);
    return Promise.resolve();
  };
  start();
});

afterEach(async () => {
  for (const { resolve } of hanging.values()) resolve(undefined);
  await observed.close();
});

async function begin(): Promise<void> {
  listener({ kind: 'dropout', dropout });
  await observed.complete;
  reports = [];
  inspections = [];
}

it('a volume is inspected again after a dropout, also if its inspection ends between the dropout and the list', async () => {
  await begin();
  const inspection = Promise.withResolvers<undefined>();
  hanging.set('volume v', inspection);
  engine.set('volume v', { Name: 'old' });
  emit(event('volume', 'create', 'v'));
  await eventually(() => {
    expect(inspections).toContain('volume v');
  });
  engine.set('volume v', { Name: 'new' });
  listener({ kind: 'dropout', dropout });
  inspection.resolve(undefined);
  await settled();
  expect(reports.at(-1)).toBe('volume v {"Name":"new"}');
});

describe('the observed objects of an engine', () => {
  it('are all reported at the start', async () => {
    engine
      .set('container a', { Id: 'a' })
      .set('volume v', { Name: 'v' })
      .set('daemon d', { ID: 'd', NFd: 7 });
    listener({ kind: 'dropout', dropout });
    await observed.complete;
    expect(reports.toSorted()).toEqual([
      'container a {"Id":"a"}',
      'daemon d {"ID":"d"}',
      'volume v {"Name":"v"}',
    ]);
    expect(observed.stats().known).toEqual({ container: 1, volume: 1, daemon: 1 });
  });

  it('are inspected later while volumes are being attached, unless another event follows', async () => {
    await observed.close();
    start(600_000);
    await begin();
    engine.set('container initiator', { Id: 'initiator' }).set('container user', { Id: 'user' });
    const role = ownAttributes('initiator');
    emit(
      event('container', 'create', 'initiator', role),
      event('network', 'connect', 'n', { name: 'host', container: 'initiator' }),
      event('container', 'start', 'initiator', role),
      event('volume', 'mount', 'v', { container: 'user' }),
    );
    await expect.poll(() => inspections).toEqual(['container user']);
    emit(event('container', 'die', 'initiator', role));
    await expect.poll(() => inspections).toEqual(['container user', 'container initiator']);
  });

  it('are inspected later if they are jobs of the plugin, unlike others without a network', async () => {
    await observed.close();
    start(600_000);
    await begin();
    const lifeOf = (id: string, attributes: object) => [
      event('container', 'create', id, attributes),
      event('network', 'connect', 'n', { name: 'none', container: id }),
      event('container', 'start', id, attributes),
      event('network', 'disconnect', 'n', { name: 'none', container: id }),
      event('container', 'die', id, attributes),
    ];
    emit(...lifeOf('job', ownAttributes('job')), ...lifeOf('user', {}));
    await expect.poll(() => inspections).toEqual(['container user']);
  });

  it('are reported when they are created, changed and removed, with one inspection for events that arrive together', async () => {
    await begin();
    engine.set('container a', { Id: 'a', State: 1 });
    emit(event('container', 'create', 'a'), event('container', 'start', 'a'));
    await settled();
    engine.set('container a', { Id: 'a', State: 2 });
    emit(event('container', 'health_status: healthy', 'a'));
    await settled();
    emit(event('container', 'update', 'a'));
    await settled();
    engine.delete('container a');
    emit(event('container', 'destroy', 'a'));
    await settled();
    expect(reports).toEqual([
      'container a {"Id":"a","State":1}',
      'container a {"Id":"a","State":2}',
      'container a gone',
    ]);
    expect(inspections).toHaveLength(4);
  });

  it('are inspected when a network or volume that they use has an event', async () => {
    engine.set('container a', { Id: 'a' }).set('network n', { Id: 'n' });
    await begin();
    emit(
      event('network', 'connect', 'n', { container: 'a' }),
      event('volume', 'mount', 'v', { container: 'a' }),
    );
    await settled();
    expect(inspections.toSorted()).toEqual(['container a', 'network n', 'volume v']);
  });

  it('are not confused with the container that their label "container" names', async () => {
    engine.set('container a', { Id: 'a' }).set('container web', { Id: 'w' });
    await begin();
    emit(event('container', 'start', 'a', { container: 'web' }));
    await settled();
    expect(inspections).toEqual(['container a']);
  });

  it('are not inspected for events that change nothing', async () => {
    engine.set('container a', { Id: 'a' });
    await begin();
    emit(
      event('container', 'exec_create: ls', 'a'),
      event('container', 'top', 'a'),
      event('builder', 'prune', ''),
    );
    await new Promise((resolve) => setTimeout(resolve, 30));
    expect(inspections).toEqual([]);
  });

  it('are listed again if an event names no object, and after a dropout in the events', async () => {
    engine.set('image sha256:1', { Id: 1 }).set('container a', { Id: 'a' });
    await begin();
    engine.delete('image sha256:1');
    engine.set('image sha256:2', { Id: 2 });
    emit(event('image', 'prune', ''));
    await eventually(() => {
      expect(reports.toSorted()).toEqual(['image sha256:1 gone', 'image sha256:2 {"Id":2}']);
    });
    expect(inspections).not.toContain('container a');
    engine.delete('container a');
    listener({ kind: 'dropout', dropout: { ...dropout, reason: 'reconnected' } });
    await eventually(() => {
      expect(reports).toContain('container a gone');
    });
  });

  it('are retried if their inspection fails, without delaying the others', async () => {
    for (let index = 0; index < 20; index += 1) {
      engine.set(`volume bad${String(index)}`, {});
      broken.add(`volume bad${String(index)}`);
    }
    engine.set('container a', { Id: 'a' });
    await begin();
    engine.set('container b', { Id: 'b' });
    emit(event('container', 'create', 'b'));
    await eventually(() => {
      expect(reports).toContain('container b {"Id":"b"}');
    });
    expect(logLines.filter(({ msg }) => msg === 'registration update failed; retrying')).toHaveLength(20);
    broken.clear();
    await eventually(() => {
      expect(observed.stats().known.volume).toBe(20);
    });
  });

  it('are reported again if all reports are requested while the listener is busy', async () => {
    engine.set('container a', { Id: 'a' });
    const first = Promise.withResolvers<undefined>();
    let asked = 0;
    onChange = async (_kind, id) => {
      asked += 1;
      if (asked === 1) await first.promise;
      reports.push(`${id} ${String(asked)}`);
    };
    emit(event('container', 'start', 'a'));
    await eventually(() => {
      expect(asked).toBe(1);
    });
    observed.reportAllAgain();
    first.resolve(undefined);
    await eventually(() => {
      expect(reports).toEqual(['a 1', 'a 2']);
    });
  });

  it('are unknown if their kind cannot be listed, and do not delay the start', async () => {
    engine.set('container a', { Id: 'a' });
    broken.add('volume');
    await observed.close();
    start();
    listener({ kind: 'dropout', dropout });
    await observed.complete;
    expect(reports).toEqual(['container a {"Id":"a"}']);
    expect(observed.isUnknown('volume', 'v')).toBe(true);
    expect(observed.isUnknown('container', 'a')).toBe(false);
    expect(observed.isUnknown('volume', null)).toBe(true);
    expect(observed.isUnknown('container', null)).toBe(false);
  });

  it('are reported when a failed list succeeds', async () => {
    engine.set('container a', { Id: 'a' });
    broken.add('container');
    listener({ kind: 'dropout', dropout });
    await new Promise((resolve) => setTimeout(resolve, 30));
    expect(reports).toEqual([]);
    broken.clear();
    await eventually(() => {
      expect(reports).toEqual(['container a {"Id":"a"}']);
    });
  });

  it('are reported in order, also if they change during a slow inspection', async () => {
    await begin();
    engine.set('container a', { at: 1 });
    hanging.set('container a', Promise.withResolvers<undefined>());
    emit(event('container', 'create', 'a'));
    await eventually(() => {
      expect(inspections).toEqual(['container a']);
    });
    engine.set('container a', { at: 2 });
    emit(event('container', 'start', 'a'));
    await new Promise((resolve) => setTimeout(resolve, 30));
    expect(inspections).toHaveLength(1);
    hanging.get('container a')?.resolve(undefined);
    hanging.clear();
    await settled();
    expect(reports).toEqual(['container a {"at":1}', 'container a {"at":2}']);
  });

  it('are reported again if the listener fails', async () => {
    await begin();
    const first = onChange;
    onChange = () => {
      onChange = first;
      return Promise.reject(new AppError('unavailable', 'not now'));
    };
    engine.set('container a', { Id: 'a' });
    emit(event('container', 'create', 'a'));
    await eventually(() => {
      expect(reports).toEqual(['container a {"Id":"a"}']);
    });
  });

  it('are reported as removed if the listener fails, and they are removed before the retry', async () => {
    await begin();
    const first = onChange;
    onChange = () => {
      onChange = first;
      engine.delete('container a');
      return Promise.reject(new AppError('unavailable', 'it has processed a part'));
    };
    engine.set('container a', { Id: 'a' });
    emit(event('container', 'create', 'a'));
    await eventually(() => {
      expect(reports).toEqual(['container a gone']);
    });
  });

  it('are reported as removed if the inspection finds nothing, but only if they were reported before', async () => {
    engine.set('container a', { Id: 'a' });
    await begin();
    engine.delete('container a');
    emit(event('container', 'start', 'a'), event('container', 'start', 'never'));
    await settled();
    expect(reports).toEqual(['container a gone']);
    expect(observed.stats().failures).toBe(0);
  });

  it('are not reported if they were removed before their inspection, unless they were created again', async () => {
    await begin();
    engine.set('volume again', { Name: 'again' });
    for (const id of ['brief', 'again']) emit(event('volume', 'create', id), event('volume', 'destroy', id));
    emit(event('volume', 'create', 'again'));
    await settled();
    expect(reports).toEqual(['volume again {"Name":"again"}']);
    expect(observed.stats().failures).toBe(0);
  });

  it('are not inspected after the removal of a volume, which may have hidden another one', async () => {
    await begin();
    engine.set('volume db', { Name: 'db', Driver: 'openebs' });
    emit(event('volume', 'destroy', 'db'), event('volume', 'create', 'other'));
    await settled();
    expect(inspections).toEqual(['volume other']);
  });

  it('are reported as removed if they are removed during their inspection', async () => {
    await begin();
    engine.set('volume v', { Name: 'v' });
    hanging.set('volume v', Promise.withResolvers<undefined>());
    emit(event('volume', 'create', 'v'));
    await eventually(() => {
      expect(inspections).toEqual(['volume v']);
    });
    engine.delete('volume v');
    emit(event('volume', 'destroy', 'v'));
    hanging.get('volume v')?.resolve(undefined);
    hanging.clear();
    await settled();
    expect(reports).toEqual(['volume v {"Name":"v"}', 'volume v gone']);
  });

  it('include images that lose a tag or are created by a commit, although no event names them', async () => {
    const [one, other] = ['sha256:1', 'sha256:2'];
    engine.set(`image ${one}`, { RepoTags: ['app:1'] }).set(`image ${other}`, { RepoTags: [] });
    await begin();
    engine.set(`image ${one}`, { RepoTags: [] }).set(`image ${other}`, { RepoTags: ['app:1'] });
    emit(event('image', 'tag', other, { name: 'app:1' }));
    await eventually(() => {
      expect(reports.toSorted()).toEqual([
        `image ${one} {"RepoTags":[]}`,
        `image ${other} {"RepoTags":["app:1"]}`,
      ]);
    });
    engine.set('image sha256:3', { RepoTags: [] });
    emit(event('container', 'commit', 'a'));
    await eventually(() => {
      expect(reports).toContain('image sha256:3 {"RepoTags":[]}');
    });
    expect(inspections).not.toContain('container a');
  });

  it('are reported while many inspections hang', async () => {
    await begin();
    for (let index = 0; index < 100; index += 1) {
      hanging.set(`container h${String(index)}`, Promise.withResolvers<undefined>());
      emit(event('container', 'rename', `h${String(index)}`));
    }
    engine.set('container a', { Id: 'a' });
    emit(event('container', 'start', 'a'));
    await eventually(() => {
      expect(reports).toEqual(['container a {"Id":"a"}']);
    });
  });

  it.each([
    ['die', '"Running":false'],
    ['kill', '"Stopping":true'],
    ['pause', '"Paused":true'],
    ['health_status: unhealthy', '"Status":"unhealthy"'],
    ['destroy', 'gone'],
  ])(
    'are reported after the event %s without an inspection, and an older inspection does not undo that',
    async (action, change) => {
      engine.set('container a', { State: { Running: true } });
      await begin();
      const older = Promise.withResolvers<undefined>();
      hanging.set('container a', older);
      emit(event('container', 'update', 'a'));
      await eventually(() => {
        expect(inspections).toHaveLength(1);
      });
      hanging.set('container a', Promise.withResolvers<undefined>());
      emit(event('container', action, 'a', { signal: '15' }));
      await eventually(() => {
        expect(reports).toEqual([expect.stringContaining(change)]);
      });
      older.resolve(undefined);
      await eventually(() => {
        expect(inspections).toHaveLength(2);
      });
      expect(reports).toHaveLength(1);
    },
  );

  it('are not taken out of service by a late event of their former run', async () => {
    engine.set('container a', { State: { Running: true, StartedAt: '2026-01-01T00:00:00Z' } });
    await begin();
    emit(event('container', 'kill', 'a', { signal: '15' }), event('container', 'die', 'a'));
    await settled();
    expect(reports).toEqual([]);
  });

  it('are inspected when the image changes by whose ID they were started', async () => {
    engine
      .set('container a', { Image: 'sha256:12', Config: { Image: '12' } })
      .set('image sha256:12', { RepoTags: [] });
    await begin();
    engine.set('image sha256:12', { RepoTags: ['shop:1'] });
    emit(event('image', 'tag', 'sha256:12'));
    await eventually(() => {
      expect(inspections).toContain('container a');
    });
  });

  it('are all reported again on request', async () => {
    engine.set('container a', { Id: 'a' }).set('network n', { Id: 'n' });
    await begin();
    observed.reportAllAgain();
    await eventually(() => {
      expect(reports).toHaveLength(2);
    });
  });
});

it.each(['event', 'dropout'])(
  'reports removals after their %s, in a flood of events that is faster than the listener',
  async (hint) => {
    const names = (kind: string) => Array.from({ length: 40 }, (_, index) => `${kind}${String(index)}`);
    const [removed, busy] = [names('removed'), names('busy')];
    for (const name of [...removed, ...busy]) engine.set(`container ${name}`, {});
    await begin();
    let version = 0;
    onChange = () => {
      version += 1;
      for (const name of busy) engine.set(`container ${name}`, { version });
      emit(...busy.map((name) => event('container', 'update', name)));
      return new Promise((resolve) => setTimeout(resolve, 10));
    };
    for (const name of removed) engine.delete(`container ${name}`);
    if (hint === 'dropout') listener({ kind: 'dropout', dropout });
    else emit(...removed.map((name) => event('container', 'destroy', name)));
    await eventually(() => {
      expect(observed.stats().known.container).toBe(busy.length);
    });
  },
);
