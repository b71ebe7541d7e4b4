import { type Command, flag, withOptions } from '../../../cli/command-line/declaration.js';
import { projectName } from '../../projects/cli/front.js';

export const projectFailover: Command = withOptions({
  name: 'project failover',
  summary: 'Start a project whose host was lost during an update',
  examples: ['project failover shop'],
  details:
    'Its standby has only the version from before the update, which may not understand the data any more. So that failover\n' +
    'needs this command. All others happen by themselves.',
  arguments: [{ type: projectName }],
  options: { yes: flag('Do not ask', 'y') },
  load: async () => (await import('./failover.js')).failOverProject,
});
