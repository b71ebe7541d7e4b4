/** Tells the policies of the registrator the state of each target. */
import { type Ctx, withDeadline } from '../../context.js';
import type { RoleContainers } from '../../dataplane/roles/role-container.js';
import type { RoleObservation } from '../../dataplane/roles/role-directory.js';
import type { EngineObjects, Inspected } from '../../docker/objects.js';
import { hostPort } from '../../lib/addresses.js';
import { isOwnContainer, labelsOf, NAME_LABEL, ROLE_LABEL } from '../../docker/container-labels.js';
import { asText } from '../../lib/json.js';
import { runRecurring } from '../../lib/recurring.js';
import { VSM, type VsmFacts } from '../../registrator/policies/built-in/vsm.js';

/** The objects of the engine, with the state of each target. */
export interface TargetFacts {
  /** The inspection of a target also contains its `VsmFacts`. */
  readonly objects: EngineObjects;
  /** Calls `changed` for each target whose facts have changed, until the signal aborts. Never rejects. */
  follow(ctx: Ctx, changed: (containerId: string) => void): Promise<void>;
}

interface Target {
  readonly name: string;
  /** From its last answer; null: it has not answered yet. */
  facts: VsmFacts | null;
  failures: number;
  /** The facts in the last result of `inspect`, as JSON. */
  lastInspected: string;
}

const POLL_MS = 5_000;
const TIMEOUT_MS = 2_000;
/** A target counts as down after this number of polls without an answer. */
const MAX_FAILURES = 3;

/**
 * Adds the state of each target to the engine's inspections. The engine does not know that state, and sends
 * no event when it changes.
 */
export function withTargetFacts(
  objects: EngineObjects,
  roles: Pick<RoleContainers, 'observe' | 'isAsleep'>,
): TargetFacts {
  const targets = new Map<string, Target>();

  async function poll(ctx: Ctx, target: Target): Promise<string> {
    const observed = await roles.observe(withDeadline(ctx, TIMEOUT_MS), target.name).catch(() => null);
    target.failures = observed ? 0 : target.failures + 1;
    if (observed) target.facts = factsOf(observed, target.name, await roles.isAsleep(target.name));
    else if (target.facts && target.failures === MAX_FAILURES && target.facts.state !== 'down') {
      const error = 'the container that serves the volume does not answer';
      target.facts = { ...target.facts, state: 'down', error };
    }
    return JSON.stringify(target.facts);
  }

  const withFacts: EngineObjects = {
    ...objects,
    async inspect(ctx, kind, id) {
      const inspected = await objects.inspect(ctx, kind, id);
      const name = kind === 'container' && inspected ? targetNameOf(inspected) : null;
      if (!inspected || name === null) {
        if (kind === 'container') targets.delete(id);
        return inspected;
      }
      const target = targets.get(id) ?? { name, facts: null, failures: 0, lastInspected: '' };
      target.lastInspected = await poll(ctx, target);
      targets.set(id, target);
      return target.facts ? { ...inspected, [VSM]: target.facts } : inspected;
    },
  };
  return {
    objects: withFacts,
    follow(ctx: Ctx, changed: (containerId: string) => void): Promise<void> {
      const run = async () => {
        // A sleeping target needs no polls: Docker sends an event when it wakes.
        for (const [id, target] of targets)
          if (target.facts?.state !== 'asleep' && (await poll(ctx, target)) !== target.lastInspected)
            changed(id);
      };
      return runRecurring(ctx, { what: 'ask the targets for their state', every: POLL_MS, run });
    },
  };
}

function targetNameOf(inspected: Inspected): string | null {
  const labels = labelsOf(inspected);
  return isOwnContainer(inspected) && labels[ROLE_LABEL] === 'target' ? asText(labels[NAME_LABEL]) : null;
}

/** Returns what policies may know about a target, or null if the plugin has no directory for it. */
function factsOf(
  { present, settings, status }: RoleObservation,
  name: string,
  isAsleep: boolean,
): VsmFacts | null {
  if (!present) return null;
  const setting = (key: string) => settings.get(key) ?? '';
  return {
    volumeId: setting('volume') || name,
    iqn: setting('iqn'),
    portal: hostPort(setting('address'), Number(setting('port'))),
    sizeBytes: Number(setting('size')),
    state: status?.state ?? (isAsleep ? 'asleep' : 'down'),
    error: status?.error ?? '',
    initiators: (status?.initiators ?? []).toSorted(),
  };
}
