/** What the registrators of all hosts have registered. */
import type { VNode } from 'preact';
import type { AnswerOf } from '../../../admin/contract.js';
import type { ListedRoute, ListedService } from '../../../registrator/listing.js';
import { pathOf, usePolled } from './client.js';
import { Badge, Problem, Section } from './parts.js';
import { type Column, Table } from './table.js';

const EVERY_MS = 5000;
const NO_SERVICES =
  'No service is registered below /openebs/services. A container needs a published port for that.';
const NO_ROUTES =
  'There are no routes. They need the policy traefik, and containers with labels for Traefik.';

const serviceColumns: readonly Column<ListedService>[] = [
  { title: 'Service', value: ({ name }) => name },
  { title: 'Address', value: ({ endpoint }) => endpoint },
  { title: 'ID', value: ({ id }) => id, isLong: true },
  { title: 'Tags', value: ({ tags }) => tags.join(', ') },
];

const stateOf = ({ isServing }: ListedRoute) => (isServing ? 'serving' : 'not serving');

const routeColumns: readonly Column<ListedRoute>[] = [
  { title: 'Router', value: ({ name }) => name },
  { title: 'Rule', value: ({ rule }) => rule, show: ({ rule }) => <code>{rule}</code>, isLong: true },
  { title: 'Container', value: ({ container }) => container },
  { title: 'Host', value: ({ host }) => host },
  {
    title: 'State',
    value: stateOf,
    show: (one) => <Badge tone={one.isServing ? 'good' : 'warn'}>{stateOf(one)}</Badge>,
  },
];

export function Services(): VNode {
  const { value, error } = usePolled<AnswerOf<'GET', '/v1/services'>>(pathOf('services'), EVERY_MS);
  return (
    <>
      <h1>Services</h1>
      <Problem text={error} />
      {value && (
        <>
          <Table things="services" rows={value.services} columns={serviceColumns} empty={NO_SERVICES} />
          <Section title="Routes for Traefik">
            <Table things="routes" rows={value.routes} columns={routeColumns} empty={NO_ROUTES} />
          </Section>
        </>
      )}
    </>
  );
}
