/** Declares the commands for operations. */
import { type Command, withOptions, withoutOptions } from '../command-line/declaration.js';
import { text } from '../command-line/values.js';
import { listOptions } from './shared.js';
import { canceledOperationsJson, operationRowJson } from '../json/maintenance.js';
import { lines } from '../json/shape.js';

const runningOperation = text('OPERATION', async (admin) => {
  const { operations } = await admin.get('/v1/operations');
  return operations.filter(({ state }) => state === 'running').map(({ id }) => id);
});

export const operationCommands: readonly Command[] = [
  withOptions({
    name: 'operation ls',
    summary: 'List long work on volumes',
    examples: ['operation ls --filter state=running'],
    details: 'Shows the operations of all hosts: those that run, and those that have ended within a day.',
    options: listOptions('IDs'),
    isReadOnly: true,
    json: lines(operationRowJson),
    load: async () => (await import('../operations.js')).listOperations,
  }),
  withoutOptions({
    name: 'operation cancel',
    summary: 'Cancel operations',
    examples: ['operation cancel 3f2a91c07b5d'],
    details:
      'The host of the operation stops it and cleans up. An operation whose last steps cannot be undone is not canceled.',
    arguments: [{ type: runningOperation, isRepeated: true }],
    json: canceledOperationsJson,
    load: async () => (await import('../operations.js')).cancelOperations,
  }),
];
