/**
 * `policy test`: shows what a policy registers for given objects. Needs neither a Docker engine nor a
 * registry.
 */
import { readFile } from 'node:fs/promises';
import path from 'node:path';
import { type Inspected, type ObjectKind, objectKinds } from '../../docker/objects.js';
import { AppError } from '../../errors.js';
import { asText } from '../../lib/json.js';
import { quote } from '../../lib/text.js';
import { builtIn } from '../policies/built-in/built-in.js';
import {
  createInstance,
  invalidArgument,
  keysOf,
  type NodeOfSubject,
  type Policy,
  type PolicyDefinition,
  policySubjectOf,
} from '../policies/policy.js';
import { loadUserPolicy } from '../policies/user-policies.js';
import { Sandbox } from '../policies/sandbox.js';

export interface PolicyTest {
  /** The file of a policy, or the name of a built-in policy. */
  readonly policy: string;
  /** File with the output of `docker inspect`; `-`: standard input. */
  readonly input: string;
  /** File with a configuration. Undefined: the defaults. */
  readonly config: string | undefined;
  /** Undefined: the kind is recognized from the object. */
  readonly kind: string | undefined;
  readonly node: NodeOfSubject;
  /** Gets each reason why something is not registered. */
  readonly remark: (text: string) => void;
}

/**
 * Returns the keys and values for all objects of the input together.
 * @throws AppError `invalid_argument`
 */
export async function testPolicy(test: PolicyTest): Promise<ReadonlyMap<string, string>> {
  const objects = await readObjects(test.input);
  const config = test.config === undefined ? {} : await readJson(test.config);
  const sandbox = new Sandbox();
  try {
    const policy = createInstance(await findPolicy(sandbox, test.policy), 'test', config);
    const found = new Map<string, string>();
    for (const object of objects) {
      const kind = kindOf(object, test.kind, policy);
      const id = asText(object['Id']) || asText(object['ID']) || asText(object['Name']);
      const subject = policySubjectOf(kind, id, object, test.node);
      const say = (text: string) => {
        test.remark(`${kind} ${subject.name}: ${text}`);
      };
      const keys = keysOf(
        await policy.run(subject, { problem: say, expected: say, ifTaken: () => undefined }),
      );
      for (const [key, value] of keys) found.set(key, value);
    }
    return found;
  } finally {
    await sandbox.close();
  }
}

async function findPolicy(sandbox: Sandbox, given: string): Promise<PolicyDefinition> {
  const known = builtIn(given);
  if (known) return known;
  const source = await read(given);
  return loadUserPolicy(sandbox, path.basename(given, '.js'), source);
}

async function readObjects(file: string): Promise<Inspected[]> {
  const found = await readJson(file);
  const objects: unknown[] = Array.isArray(found) ? found : [found];
  for (const object of objects) {
    if (typeof object !== 'object' || object === null)
      throw invalidArgument(
        `${quote(file)} is not output of docker inspect, which is a list of JSON objects`,
      );
  }
  return objects as Inspected[];
}

/** Recognizes the kind of an object by fields that only this kind has. */
const recognizers: readonly (readonly [ObjectKind, (object: Inspected) => boolean])[] = [
  ['container', (object) => 'HostConfig' in object && 'State' in object],
  ['image', (object) => 'RepoTags' in object],
  ['volume', (object) => 'Mountpoint' in object],
  ['network', (object) => 'IPAM' in object],
  ['plugin', (object) => 'PluginReference' in object],
  ['daemon', (object) => 'ServerVersion' in object],
];

function kindOf(object: Inspected, given: string | undefined, { kinds }: Policy): ObjectKind {
  if (given !== undefined) {
    const known = objectKinds.find((kind) => kind === given);
    if (known) return known;
    throw invalidArgument(`there is no kind ${quote(given)}: give one of ${objectKinds.join(', ')}`);
  }
  const recognized = recognizers.find(([, isOfKind]) => isOfKind(object))?.[0];
  const [only] = kinds;
  if (recognized !== undefined) return recognized;
  if (only !== undefined && kinds.size === 1) return only;
  throw invalidArgument(
    `cannot recognize the kind of the object: give --kind with one of ${[...kinds].join(', ')}`,
  );
}

async function readJson(file: string): Promise<unknown> {
  const content = await read(file);
  try {
    return JSON.parse(content) as unknown;
  } catch (cause) {
    throw AppError.from(cause, 'invalid_argument', `${quote(file)} is not JSON`);
  }
}

async function read(file: string): Promise<string> {
  try {
    return await readFile(file === '-' ? '/dev/stdin' : file, 'utf8');
  } catch (cause) {
    throw AppError.from(cause, 'invalid_argument', `cannot read ${quote(file)}`);
  }
}
