/**
 * Keeps one file for each instance of the policy `traefik`, with the routes that all hosts have published in
 * etcd.
 *
 * The file changes only when etcd reports a change, so it stays as it is while etcd is unavailable.
 */
import { lstatSync, rmSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { AppError } from '../../errors.js';
import { attempt } from '../../lib/attempt.js';
import { Format } from '../../lib/formats/format.js';
import { parseJson } from '../../lib/json.js';
import type { Log } from '../../log.js';
import { keys } from '../../cluster/state/keys.js';
import { changesOf, type State, type Watch, type WatchEvent } from '../../cluster/state/state.js';
import { type RunFile, openRunFile, replaceFile, type RunDirectory } from '../run-files.js';
import { HOST_MARKER, traefik, type TraefikConfig } from '../policies/built-in/traefik.js';
import type { Policy } from '../policies/policy.js';
import { policyName } from '../policies/user-policies.js';
import type { RegistrationProblem } from '../problems.js';
import { publishedContainer, routesOf } from './container-routes.js';
import { mergeRoutes } from './document.js';
import type { RoutedContainer } from './names.js';
import type { Version } from './versions.js';

/** The policies whose files this registrator has written. */
export const ownedFormat = new Format(
  'traefik files',
  z.object({ note: z.array(z.string().regex(policyName)) }),
);

export interface TraefikFilesOptions {
  readonly state: Pick<State, 'watch'>;
  readonly directory: RunDirectory;
  /** ID of this host. */
  readonly node: string;
  /**
   * No file changes before this resolves: after a restart, etcd may lack the containers of this host for a
   * moment.
   */
  readonly started: Promise<unknown>;
  readonly log: Log;
  readonly limits?: Partial<typeof LIMITS>;
}

const LIMITS = {
  /** Changes within this time are written together. */
  collectMs: 50,
  /** How often the file is restored if somebody has changed it, or if it could not be written. */
  checkMs: 5_000,
  /** How long other hosts get to publish their routes again after etcd has lost them. */
  returnMs: 15_000,
};

/** For each container. */
const MAX_PROBLEMS = 10;

/** Each instance has a directory beside the others, because Traefik also reads subdirectories. */
function fileOf(instance: string): string {
  return path.join(instance === 'traefik' ? 'traefik' : `traefik-${instance}`, 'openebs.yml');
}

/** Watches the routes in etcd, and writes the files when they change. */
export class TraefikFiles {
  readonly #options: TraefikFilesOptions;
  /** By `traefik/INSTANCE`. */
  readonly #files = new Map<string, TraefikFile>();
  /** The instances for which this registrator has a file, also from an earlier process. */
  readonly #owned: Set<string>;
  readonly #runFile: RunFile<string[]>;

  constructor(options: TraefikFilesOptions) {
    this.#options = options;
    this.#runFile = openRunFile(options.directory, 'traefik', ownedFormat, options.log);
    this.#owned = new Set(this.#runFile.read());
  }

  /** Takes any policy that starts or changes. */
  add({ name, origin }: Policy): void {
    if (origin?.definition !== traefik) {
      this.remove(name);
      return;
    }
    const instance = path.basename(name);
    // The cast: this definition has checked the configuration.
    const { version } = origin.config as TraefikConfig;
    if (this.#files.get(name)?.version === version) return;
    this.#files.get(name)?.close();
    this.#files.set(name, new TraefikFile(instance, version, this.#options));
    if (!this.#owned.has(instance)) this.#runFile.write([...this.#owned.add(instance)]);
  }

  remove(name: string): void {
    this.#files.get(name)?.close();
    if (this.#files.delete(name)) this.#delete(path.basename(name));
  }

  /**
   * Removes the files of instances that ended while no registrator ran.
   * @param keep true for an instance that is only invalid
   */
  removeLeftovers(keep: (name: string) => boolean): void {
    for (const instance of this.#owned) {
      const name = `${traefik.name}/${instance}`;
      if (!this.#files.has(name) && !keep(name)) this.#delete(instance);
    }
  }

  problems(): RegistrationProblem[] {
    return [...this.#files.values()].flatMap((file) => file.problems);
  }

  /** The files stay, so that Traefik keeps its routes during a restart. */
  close(): void {
    for (const file of this.#files.values()) file.close();
  }

  /** The directory stays, because Traefik has mounted it. */
  #delete(instance: string): void {
    attempt(() => {
      rmSync(path.join(this.#options.directory.path, fileOf(instance)));
    });
    this.#owned.delete(instance);
    this.#runFile.write([...this.#owned]);
  }
}

interface ReadContainer extends RoutedContainer {
  readonly value: string;
  readonly problems: readonly string[];
  readonly remarks: readonly string[];
  /** Without labels, a container has not asked for routes. */
  readonly expected: boolean;
}

class TraefikFile {
  readonly version: Version;
  problems: readonly RegistrationProblem[] = [];
  readonly #instance: string;
  readonly #options: TraefikFilesOptions;
  readonly #limits: typeof LIMITS;
  readonly #watch: Watch;
  readonly #check: NodeJS.Timeout;
  /** What etcd has, by `NODE/CONTAINER`. Null until it has answered. */
  #published: Map<string, string> | null = null;
  /** What the file has. */
  #containers = new Map<string, ReadContainer>();
  #written = { text: '', stamp: '' };
  #isStarted = false;
  #wasPresent = false;
  /** Until this time (`performance.now`), the file keeps the routes of hosts that are missing in etcd. */
  #returnUntilMs = 0;
  #timer: NodeJS.Timeout | undefined;

  constructor(instance: string, version: Version, options: TraefikFilesOptions) {
    this.version = version;
    this.#instance = instance;
    this.#options = options;
    this.#limits = { ...LIMITS, ...options.limits };
    this.#watch = options.state.watch(keys.routesOf(instance), (event) => {
      this.#onEvent(event);
    });
    this.#check = setInterval(() => {
      if (this.#returnUntilMs > 0 || this.#stamp() !== this.#written.stamp) this.#updateSoon();
    }, this.#limits.checkMs).unref();
    void options.started.then(() => {
      this.#isStarted = true;
      this.#updateSoon();
    });
  }

  close(): void {
    this.#watch.close();
    clearInterval(this.#check);
    // This host may just have withdrawn its own keys. That does not mean that etcd has lost data.
    this.#returnUntilMs = 0;
    if (this.#timer) this.#update();
    this.#published = null;
  }

  #onEvent(event: WatchEvent): void {
    if (event.type === 'snapshot' || !this.#published) this.#published = new Map();
    for (const { name, entry } of changesOf(event)) {
      const key = name.slice(keys.routesOf(this.#instance).length);
      if (entry) this.#published.set(key, entry.value);
      else this.#published.delete(key);
    }
    // If etcd has lost the keys of this host, it has probably lost those of all hosts: it was replaced, or
    // nobody could reach it. Their containers still run, so their routes stay until their hosts have had time
    // to publish them again.
    const isPresent = this.#published.has(`${this.#options.node}/${HOST_MARKER}`);
    if (this.#wasPresent && !isPresent) this.#returnUntilMs = performance.now() + this.#limits.returnMs;
    this.#wasPresent = isPresent;
    this.#updateSoon();
  }

  #updateSoon(): void {
    this.#timer ??= setTimeout(() => {
      this.#update();
    }, this.#limits.collectMs).unref();
  }

  #update(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    if (!this.#published || !this.#isStarted) return;
    try {
      this.#containers = this.#currentContainers(this.#published);
      const containers = [...this.#containers.values()];
      const { text, problems } = mergeRoutes(containers, this.version);
      if (text !== this.#written.text || this.#stamp() !== this.#written.stamp) {
        replaceFile(path.join(this.#options.directory.path, fileOf(this.#instance)), text);
        this.#written = { text, stamp: this.#stamp() };
      }
      // The policy already reports the problems of this host's containers.
      const ofOthers = containers.filter(({ node }) => node !== this.#options.node);
      const theirs = ofOthers.flatMap(({ object, problems: texts, remarks, expected }) => [
        ...texts.map((problem) => ({ object, problem, expected })),
        ...remarks.map((problem) => ({ object, problem, expected: true })),
      ]);
      this.#setProblems([...theirs, ...problems]);
    } catch (reason) {
      this.#written.stamp = '';
      const object = `file ${path.join(this.#options.directory.shown, fileOf(this.#instance))}`;
      const problem = `it cannot be written, so Traefik has outdated routes; retrying: ${AppError.from(reason).message}`;
      this.#setProblems([{ object, problem, expected: false }]);
    }
  }

  #currentContainers(published: ReadonlyMap<string, string>): Map<string, ReadContainer> {
    const isPresent = (node: string) => published.has(`${node}/${HOST_MARKER}`);
    if (performance.now() >= this.#returnUntilMs) this.#returnUntilMs = 0;
    const found = new Map(
      [...this.#containers].filter(([, { node }]) => this.#returnUntilMs > 0 && !isPresent(node)),
    );
    for (const [key, value] of published) {
      const known = this.#containers.get(key);
      if (path.basename(key) !== HOST_MARKER)
        found.set(key, known?.value === value ? known : this.#read(key, value));
    }
    return new Map([...found].toSorted(([a], [b]) => (a < b ? -1 : 1)));
  }

  #read(key: string, value: string): ReadContainer {
    const node = path.dirname(key);
    const container = publishedContainer.safeParse(parseJson(value)).data;
    if (!container) {
      const problems = [
        'its value is not from this version of the policy: upgrade all hosts, or delete the key',
      ];
      return {
        object: `key ${keys.routesOf(this.#instance)}${key}`,
        node,
        value,
        definitions: [],
        problems,
        remarks: [],
        expected: false,
      };
    }
    const unknown = { problem: 'its host has not published an address: upgrade all hosts' };
    const routes = routesOf(
      container,
      this.version,
      (kind, port) => container.endpoints[`${kind}/${port}`] ?? unknown,
    );
    return {
      object: `container ${container.name} on ${container.host}`,
      node,
      value,
      ...routes,
      expected: Object.keys(container.labels).length === 0,
    };
  }

  /**
   * Returns a value that changes when the file changes. Does not open the file, because a container may have
   * put a pipe there.
   */
  #stamp(): string {
    const found = attempt(() => lstatSync(path.join(this.#options.directory.path, fileOf(this.#instance))));
    return found ? `${String(found.ino)} ${String(found.mtimeMs)} ${String(found.size)}` : 'missing';
  }

  #setProblems(all: readonly Omit<RegistrationProblem, 'policy'>[]): void {
    const found = [...Map.groupBy(all, ({ object }) => object).values()].flatMap((ofOne) =>
      ofOne.toSorted((a, b) => Number(a.expected) - Number(b.expected)).slice(0, MAX_PROBLEMS),
    );
    const policy = `${traefik.name}/${this.#instance}`;
    const known = new Set(this.problems.map(({ object, problem }) => `${object} ${problem}`));
    for (const { object, problem, expected } of found)
      if (!expected && !known.has(`${object} ${problem}`))
        this.#options.log.warn({ policy, object, problem }, 'not everything is registered');
    this.problems = found.map((problem) => ({ policy, ...problem }));
  }
}
