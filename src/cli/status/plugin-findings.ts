/** Finds installations of the plugin under another name than `openebs`. */
import type { InstalledPlugin } from '../engine-client.js';
import { type Finding, wrong } from '../../admin/status/finding.js';
import { advice, command } from '../../lib/remedy.js';

const NAME = 'openebs:latest';

/**
 * Reports each enabled plugin with another name. `plugins` are all installations of this plugin on the host.
 */
export function pluginFindings(plugins: readonly InstalledPlugin[]): Finding[] {
  const hasAlias = plugins.some(({ Name }) => Name === NAME);
  return plugins
    .filter(({ Enabled, Name }) => Enabled && Name !== NAME)
    .map(({ Name }) =>
      wrong(
        'plugin-misnamed',
        `plugin ${Name}`,
        hasAlias ? 'is a second installation beside openebs' : 'was installed without --alias openebs',
        advice`remove it, which keeps the data: ${command`docker plugin rm -f ${Name}`}${hasAlias ? '' : '. Then install it again with --alias openebs'}`,
        hasAlias ? 'only one of them works' : 'Docker does not know the driver openebs',
      ),
    );
}
