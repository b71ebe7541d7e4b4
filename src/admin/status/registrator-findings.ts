/** Finds the problems with Docker's events and with the registrator on this host. */
import type { HealthMessage, RegistryMessage } from '../messages.js';
import { count } from '../../lib/text.js';
import { about, type Finding, note, wrong } from './finding.js';

/** Reports a broken event stream, lost events, failing policies and objects that are not registered. */
export function* observationFindings({ observed }: HealthMessage): Generator<Finding> {
  if (observed === undefined) return;
  const { stream, journal, registrator } = observed;
  if (!stream.connected) {
    const impact = 'registrations of containers can be outdated. The plugin reconnects automatically';
    const todo = 'check that Docker answers: docker version';
    yield wrong('events-interrupted', 'events', 'the plugin receives no events from Docker', todo, impact);
  }
  if (journal.lost > 0) {
    const lost = `${count(journal.lost, 'event')} lost since the plugin started`;
    yield note('events-lost', 'events', `${lost}, and not shown by "docker openebs events"`);
  }
  if (registrator !== null)
    yield* [...registratorFindings(registrator), ...unregisteredFindings(registrator)];
}

const MAX_PROBLEMS = 5;

/**
 * Reports what is not registered. These are mostly notes, because a mistake of one container is no fault of
 * the host.
 */
function* unregisteredFindings({ problems: all }: RegistryMessage): Generator<Finding> {
  // etcd has findings of its own.
  const ofConsul = all.find(({ object, expected }) => object === 'consul' && !expected);
  if (ofConsul)
    yield wrong(
      'consul-failed',
      'Consul',
      ofConsul.problem,
      'check the agent, and the settings CONSUL_* of the plugin',
      'its services can be outdated',
    );
  const problems = all.filter((problem) => problem !== ofConsul);
  const found = problems.filter(({ expected, inPolicyStatus }) => !expected && inPolicyStatus !== true);
  for (const { object, problem } of found.slice(0, MAX_PROBLEMS))
    yield about({ key: object }, note('not-registered', 'registrator', `${object}: ${problem}`));
  if (found.length > MAX_PROBLEMS)
    yield note(
      'not-registered',
      'registrator',
      count(found.length - MAX_PROBLEMS, 'more problem'),
      'list them: sudo curl -s --unix-socket /run/openebs/admin.sock http://x/v1/registry',
    );
}

function* registratorFindings({ policies, ready }: RegistryMessage): Generator<Finding> {
  for (const { name, from, running, problem } of policies) {
    if (problem === null) continue;
    const todo = 'correct the policy: the plugin reads it again within seconds';
    const impact = running ? 'its earlier registrations stay' : 'it registers nothing new';
    yield wrong('policy-failed', `policy ${name}`, `${problem} (${from})`, todo, impact);
  }
  if (!ready)
    yield note(
      'not-registered',
      'registrator',
      'the initial registration is in progress: containers that were already running may not be registered yet',
    );
}
