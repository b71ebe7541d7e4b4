/**
 * Explains why nothing answers at the admin socket and what to do. Asks the engine whether the plugin is
 * installed and enabled.
 */
import { driverWarningOf } from '../docker/error-texts.js';
import { LOG_COMMAND } from '../lib/finding.js';
import { UNINSTALL_SCRIPT } from '../lib/command-files.js';
import { exists } from '../lib/files.js';
import { asList, asObject, asText } from '../lib/json.js';
import { readRejectedSettings } from '../config/rejected-settings.js';
import { explainEngine } from './doctor/engine.js';
import { findPlugin } from './engine-client.js';
import { notListening } from './socket-request.js';
import { type EngineClient, exitCodes, Failure, NoPermission } from './command.js';

/** Where the command has looked for the plugin. */
export interface SocketSituation {
  readonly socketPath: string;
  /** The path comes from `--socket`. */
  readonly isGiven: boolean;
  readonly engine: EngineClient;
}

/** The remedy if the plugin is not installed. */
export const HOW_TO_INSTALL =
  'run "docker plugin install --alias openebs --grant-all-permissions NAME", with the name from the notes of the release, or install.sh from its archive';

/** Explains the error that Docker reports while a process of the stopped plugin still exists. */
export const STUCK_PLUGIN_HINT =
  'if Docker reports "id already in use", the stopped plugin still waits for a disk or another host: "ps -eLo stat,args | grep ^D" ' +
  'shows what waits; bring that disk or host back';
const HOW_TO_READ_LOG = `see its log: ${LOG_COMMAND} (or the same lines in /var/log/dockerd.log)`;

/** The plugin is enabled, but does not listen yet. It has not received the request. */
export class PluginStarting extends Failure {
  /** What the driver says about the start; null while it loads. */
  readonly report: string | null;

  constructor(message: string, report: string | null) {
    super(exitCodes.unreachable, message);
    this.report = report;
  }
}

const unreachable = (text: string) => new Failure(exitCodes.unreachable, text);

/**
 * Returns the failure for a request that got no answer, with its cause and remedy.
 * @param code the system's error code
 * @param detail the system's error message
 */
export async function explainUnreachable(
  { socketPath, isGiven, engine }: SocketSituation,
  code: string,
  detail: string,
): Promise<Failure> {
  if (code === 'EACCES' || code === 'EPERM')
    return new NoPermission(
      `only root can use ${socketPath}: run the command as root (sudo docker openebs ...)`,
    );
  if (!notListening.has(code))
    return unreachable(
      `the plugin does not answer at ${socketPath} (${detail}): try again in a few seconds. If it still fails, ${HOW_TO_READ_LOG}`,
    );
  if (isGiven)
    return unreachable(`no plugin listens at ${socketPath}: correct --socket, or start the plugin`);
  return findReason(engine, socketPath);
}

async function findReason(engine: EngineClient, socketPath: string): Promise<Failure> {
  try {
    const plugin = await findPlugin(engine);
    if (plugin === null)
      return unreachable(
        `the plugin openebs is not installed on this host: ${HOW_TO_INSTALL}${await describeLeftovers()}`,
      );
    const name = plugin.Name.replace(/:latest$/, '');
    const rejected = plugin.Enabled ? null : await readRejectedSettings();
    if (rejected !== null) return unreachable(`the plugin ${name} does not start: ${rejected}`);
    if (!plugin.Enabled)
      return unreachable(`the plugin ${name} is disabled: run docker plugin enable ${name}`);
    const report = await askDriver(engine);
    return new PluginStarting(
      `the plugin ${name} is enabled, but does not listen at ${socketPath} yet: ${report ?? 'it is starting or restarting'}. ` +
        `Try again in a few seconds. If it still does not listen, ${HOW_TO_READ_LOG}`,
      report,
    );
  } catch (reason) {
    const { todo, what } = explainEngine(engine, reason as NodeJS.ErrnoException).finding;
    return unreachable(`the plugin does not answer. ${what}: ${todo}`);
  }
}

/** `docker plugin rm` leaves the data, the plugin's containers, and this command. */
async function describeLeftovers(): Promise<string> {
  if (!(await exists(UNINSTALL_SCRIPT))) return '';
  return `. It was removed, but its volumes and their data are still there. A new installation finds them. To remove its containers and this command instead: sudo ${UNINSTALL_SCRIPT}`;
}

/**
 * Returns what the plugin's start is waiting for. The driver's socket listens first, and reports that to
 * Docker.
 */
async function askDriver(engine: EngineClient): Promise<string | null> {
  const answer = await engine.ask('/volumes').catch(() => null);
  return driverWarningOf(asList(asObject(answer)['Warnings']).map(asText));
}
