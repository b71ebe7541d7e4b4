/** What the watch records about the project `shop`, from Docker's events and the containers. */
import os from 'node:os';
import { syncBuiltinESMExports } from 'node:module';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { labelsOf } from '../../../../../src/docker/container-labels.js';
import type { JsonObject } from '../../../../../src/lib/json.js';
import type { ProjectDeps } from '../../../../../src/services/projects/deps.js';
import { HealthWatch } from '../../../../../src/services/projects/health/watch.js';
import {
  db,
  HOUR_MS,
  type Services,
  UpdatedShop,
  web,
} from '../../../../fakes/services/projects/updated-shop.js';
import { ctx } from '../../../../fakes/volume-host.js';
import { stub } from '../../../../support/stub.js';

const [DB, WEB] = ['shop-db-1', 'shop-web-1'];

/** The watch checks only when a test asks. */
async function watched(services: Services = { db, web }) {
  const shop = await UpdatedShop.open(services);
  const { deps } = shop.service;
  const { crashLoops, projectRecords } = shop.tracking;
  const uptime = vi.spyOn(os, 'uptime').mockReturnValue(3600);
  syncBuiltinESMExports();
  onTestFinished(() => {
    uptime.mockRestore();
    syncBuiltinESMExports();
  });
  const all = stub<ProjectDeps>({ ...deps, waiting: stub({ problems: () => [] }) });
  const watch = new HealthWatch({ ...ctx, signal: AbortSignal.abort() }, all, projectRecords);
  await shop.inspect();
  const report = (name: string, action: string, more = {}) => {
    const { id, spec } = shop.engine.containers.get(name)!;
    const attributes = { ...(labelsOf(spec) as Record<string, string>), name, ...more };
    watch.onEvent({ kind: 'event', event: stub({ type: 'container', action, actorId: id, attributes }) });
  };
  const setState = (name: string, State: JsonObject, RestartCount = 0) =>
    shop.engine.troubles.set(name, { State, RestartCount });
  return {
    shop,
    uptime,
    report,
    crash(name: string, times: number) {
      for (let count = 0; count < times; count += 1) {
        report(name, 'start');
        report(name, 'die', { exitCode: '1' });
      }
      setState(name, { Running: true, Restarting: true }, times);
    },
    recover: (name: string) =>
      setState(name, { Running: true, StartedAt: new Date(Date.now() - 60_000).toISOString() }, 3),
    async check(application = 'shop') {
      await watch.check(ctx, application);
      return projectRecords.known()[0]?.failure;
    },
    loops: () => crashLoops.known().map(({ containers, name }) => ({ name, containers })),
  };
}

function letTimePass(ms: number): void {
  const now = performance.now();
  vi.spyOn(performance, 'now').mockReturnValue(now + ms);
}

describe('a crash loop', () => {
  it('is a failure from the third crash until the container has recovered', async () => {
    const host = await watched();
    host.crash(WEB, 2);
    expect(await host.check()).toBeUndefined();
    host.crash(WEB, 3);
    expect(await host.check()).toEqual({ containers: [{ name: WEB, fault: 'keeps restarting' }] });
    expect(host.loops()).toEqual([]);
    host.recover(WEB);
    expect(await host.check()).toBeUndefined();
  });

  it('is recorded for a project that is not protected, until its container is removed', async () => {
    const host = await watched();
    await host.shop.protect(null);
    host.crash(WEB, 3);
    expect(await host.check()).toBeUndefined();
    expect(host.loops()).toEqual([{ name: 'shop', containers: [WEB] }]);
    host.shop.engine.containers.delete(WEB);
    await host.check();
    expect(host.loops()).toEqual([]);
  });

  it('is recorded for a container outside of any project only if that has a volume of the plugin', async () => {
    const host = await watched();
    for (const [name, Binds] of Object.entries({ pg: ['data:/data'], tool: [] })) {
      await host.shop.engine.create(ctx, 'containers', name, { Image: 'db:1', HostConfig: { Binds } });
      host.crash(name, 3);
      await host.check(`/${name}`);
    }
    expect(host.loops()).toEqual([{ name: '/pg', containers: ['pg'] }]);
  });

  it('does not count just after a boot', async () => {
    const host = await watched();
    host.uptime.mockReturnValue(30);
    host.crash(WEB, 3);
    expect(await host.check()).toBeUndefined();
  });
});

describe('the update that a failure advises to undo', () => {
  async function failedUpdate() {
    const host = await watched();
    host.shop.pull('web:latest', 'second');
    await host.shop.composeUp();
    await host.shop.inspect();
    host.crash(WEB, 3);
    return { ...host, update: (await host.shop.updates())[0]!.name };
  }

  it('is the last one, until the user has rolled it back', async () => {
    const host = await failedUpdate();
    expect((await host.check())?.update).toBe(host.update);
    host.shop.engine.troubles.clear();
    expect(await host.shop.rollBack(host.update)).toBe('');
    host.crash(WEB, 3);
    expect(await host.check()).toEqual({ containers: [{ name: WEB, fault: 'keeps restarting' }] });
  });

  it.for(['good', undefined])('is never one without data, but the snapshot before: %s', async (earlier) => {
    const host = await watched();
    const { shop } = host;
    if (earlier !== undefined) await shop.takeSnapshot(earlier);
    shop.pull(web.image, 'second');
    shop.reports = false;
    await shop.restart(() => shop.composeRun('web'));
    shop.reports = true;
    await shop.composeUp();
    await shop.inspect();
    expect((await shop.updates())[0]?.update?.failure).toBeDefined();
    host.crash(WEB, 3);
    expect(await host.check()).toEqual({ containers: [expect.anything()], update: earlier });
  });

  it('is none after a day', async () => {
    const host = await failedUpdate();
    host.shop.wait(25 * HOUR_MS);
    host.crash(WEB, 3);
    expect(await host.check()).toEqual({ containers: [{ name: WEB, fault: 'keeps restarting' }] });
  });
});

interface Checked {
  readonly shop: UpdatedShop;
  check(): Promise<unknown>;
}

describe('a container that is gone', () => {
  async function failureWithout(host: Checked, ...names: string[]) {
    for (const name of names) host.shop.engine.containers.delete(name);
    await host.shop.inspect();
    expect(await host.check()).toBeUndefined();
    letTimePass(30_000);
    return host.check();
  }

  it('is missing after a moment if somebody has removed it by force, until Compose creates it again', async () => {
    const host = await watched();
    for (const action of ['kill', 'die']) host.report(DB, action);
    expect(await failureWithout(host, DB)).toEqual({ containers: [{ name: DB, fault: 'missing' }] });
    vi.mocked(performance).now.mockRestore();
    await host.shop.composeUp();
    expect(await host.check()).toBeUndefined();
  });

  it('is missing if it had a restart policy, although no event was seen', async () => {
    const host = await watched();
    await host.shop.engine.setRestartPolicy(ctx, DB, { Name: 'always' });
    await host.shop.inspect();
    expect(await failureWithout(host, DB)).toEqual({ containers: [{ name: DB, fault: 'missing' }] });
  });

  it('is no failure if it was a job that had ended', async () => {
    const host = await watched();
    host.report(DB, 'die', { exitCode: '0' });
    expect(await failureWithout(host, DB)).toBeUndefined();
  });

  it('is no failure after "compose down"', async () => {
    const host = await watched();
    for (const name of [DB, WEB]) host.report(name, 'stop');
    expect(await failureWithout(host, DB, WEB)).toBeUndefined();
  });
});
