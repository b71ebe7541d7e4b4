import { type Command, withOptions } from '../../../cli/command-line/declaration.js';
import { planOptions } from '../../../cli/commands/shared.js';
import { inCurrentProject, projectName } from '../../projects/cli/front.js';
import { failoverJson } from './json.js';

export const projectFailover: Command = withOptions({
  name: 'project failover',
  summary: 'Start a project whose host is lost, from the newest version that its standby has',
  examples: ['project failover shop'],
  details:
    'A failover needs this command only if the host was lost during an update, if the project was stopped or not ready, or\n' +
    'to end the wait after a clean shutdown. It says how old the version is, and asks.',
  arguments: [{ type: projectName, isOptional: true }],
  options: planOptions,
  json: failoverJson,
  load: async () => inCurrentProject((await import('./failover.js')).failOverProject),
});
