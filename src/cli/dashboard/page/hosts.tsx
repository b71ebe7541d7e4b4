/** A card for each host and each Ceph pool, with its space, and with what its loss would cost. */
import type { VNode } from 'preact';
import { few } from '../../../lib/text.js';
import { count } from '../../output/table.js';
import { type Fallback, type HostCard, type PoolUsage, type Tone, type VolumeRow } from '../messages.js';
import { ApplicationTable } from './applications.js';
import { Badge, Link, Links, type OverviewProps, Section, UsageBar, WithAge } from './parts.js';
import { Problems } from './problems.js';
import { VolumeTable } from './volumes.js';

const WITHOUT_FALLBACK: Fallback = {
  tone: 'bad',
  text: 'These volumes, which have no backup',
  time: '',
};
const WORST_FIRST: readonly Tone[] = ['bad', 'warn', 'busy', 'good'];

export function Hosts({ overview: { cephPools, hosts, volumes } }: OverviewProps): VNode {
  return (
    <div class="cards">
      {hosts.map((host) => (
        <Host key={host.id} host={host} stored={volumes.filter(({ status }) => status.node === host.id)} />
      ))}
      {cephPools.map((pool) => (
        <article key={pool.name} class="card" aria-label={`Ceph pool ${pool.name}`}>
          <h3>{pool.state === undefined ? 'Ceph' : 'Replicated'}</h3>
          <Pool pool={pool} />
          {pool.state !== undefined && <p>{pool.state}</p>}
          <h4>
            Only if {pool.state === undefined ? 'Ceph itself' : 'all its copies'} were lost, you would lose
          </h4>
          <Losses
            stored={volumes.filter(({ status }) => status.node === '' && status.pool === pool.name)}
            localVolumes={[]}
          />
        </article>
      ))}
    </div>
  );
}

/** The view of one host. */
export function HostDetails({ name, overview }: OverviewProps & { name: string }): VNode {
  const host = overview.hosts.find((one) => one.name === name);
  if (!host) return <p class="card">The cluster has no such host.</p>;
  const stored = overview.volumes.filter(({ status }) => status.node === host.id);
  const applications = overview.applications?.filter((one) => one.host === name) ?? [];
  return (
    <>
      <h1>Host {name}</h1>
      <Problems overview={overview} about={{ kind: 'host', name }} />
      <Host host={host} stored={stored} />
      {applications.length > 0 && (
        <Section title="Applications">
          <ApplicationTable overview={overview} applications={applications} />
        </Section>
      )}
      {stored.length > 0 && (
        <Section title="Volumes">
          <VolumeTable overview={overview} volumes={stored} />
        </Section>
      )}
    </>
  );
}

function Host({ host, stored }: { host: HostCard; stored: readonly VolumeRow[] }): VNode {
  return (
    <article class="card" aria-label={`Host ${host.name}`}>
      <h3>
        <Link kind="host" name={host.name} /> <Badge tone={host.isWell ? 'good' : 'bad'}>{host.state}</Badge>
      </h3>
      {host.pools.map((pool) => (
        <Pool pool={pool} />
      ))}
      <h4>{host.isWell ? 'If this host died, you would lose' : 'If this host does not return, you lose'}</h4>
      <Losses stored={stored} localVolumes={host.localVolumes} />
    </article>
  );
}

function Pool({ pool: { name, sizeBytes, freeBytes } }: { pool: PoolUsage }): VNode {
  const usedBytes = sizeBytes - freeBytes;
  return (
    <div class="pool">
      <span>
        <span class="muted">Pool</span> {name}
      </span>
      {sizeBytes === 0 ? (
        <span class="muted">space unknown</span>
      ) : (
        <UsageBar usedBytes={usedBytes} sizeBytes={sizeBytes} share={usedBytes / sizeBytes} />
      )}
    </div>
  );
}

function Losses({
  stored,
  localVolumes,
}: { stored: readonly VolumeRow[] } & Pick<HostCard, 'localVolumes'>): VNode {
  const fallbacks = stored
    .flatMap(({ fallback }) => fallback ?? [])
    .sort((one, other) => WORST_FIRST.indexOf(one.tone) - WORST_FIRST.indexOf(other.tone));
  const tones = new Map([WITHOUT_FALLBACK, ...fallbacks].map(({ text, tone }) => [text, tone]));
  const items = Array.from(tones, ([text, tone]) => {
    const found = stored.filter(({ fallback }) => (fallback ?? WITHOUT_FALLBACK).text === text);
    if (found.length === 0) return null;
    const [oldest] = found.map(({ fallback }) => fallback?.time).sort();
    return (
      <li key={text} class={tone}>
        <WithAge text={text} time={oldest} />
        <Links subjects={found.map(({ name }) => ({ kind: 'volume', name }))} />
      </li>
    );
  });
  return (
    <ul class="losses">
      {items}
      {localVolumes === null && <li class="warn">Its local volumes, which are unknown now</li>}
      {localVolumes !== null && localVolumes.length > 0 && (
        <li class="warn">
          {count(localVolumes.length, 'local volume')}, which openebs does not back up
          <span class="names muted">{few(localVolumes)}</span>
        </li>
      )}
      {stored.length === 0 && localVolumes?.length === 0 && <li class="good">No named volume</li>}
    </ul>
  );
}
