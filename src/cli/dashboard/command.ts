/**
 * The command `dashboard`. The plugin has no part in serving the page, so nothing listens after the command
 * has ended.
 */
import { hostname } from 'node:os';
import { exitCodes, Failure, type Run } from '../command.js';
import { span } from '../output/table.js';
import { createApi } from './api.js';
import { serveDashboard } from './server.js';

/** The build defines both from page/ (plugin/build/cli.sh). */
declare const DASHBOARD_SCRIPT: string;
declare const DASHBOARD_STYLE: string;

interface DashboardOptions {
  readonly port: number | undefined;
  /** In milliseconds. */
  readonly idle: number;
}

/** An open page sends requests more often than this. */
const MIN_IDLE_MS = 5000;
const MAX_IDLE_MS = 7 * 24 * 3_600_000;

/** Prints the link, and serves the page until it has been idle for the given time. */
export const runDashboard: Run<DashboardOptions> = async ({ options }, context) => {
  if (options.idle < MIN_IDLE_MS || options.idle > MAX_IDLE_MS)
    throw new Failure(exitCodes.usage, 'invalid --idle: use a time from 5s to 168h');
  // Without the plugin, or without the right to ask it, the link would lead to an error.
  await context.admin.get('/v1/health');
  const { link, port, ended } = await serveDashboard({
    api: createApi(context.admin, context.services),
    script: DASHBOARD_SCRIPT,
    style: DASHBOARD_STYLE,
    port: options.port ?? 0,
    idleMs: options.idle,
  });
  const idle = span(options.idle / 1000);
  await context.print(`${link}\n`);
  context.printError(
    `Open this link in a browser. It contains a secret, so do not share it.\n` +
      `On another computer, first run: ssh -N -L ${String(port)}:127.0.0.1:${String(port)} ${hostname()}\n` +
      `The dashboard ends with Ctrl-C, or when nobody has had it on a screen for ${idle}.\n`,
  );
  await ended;
  return { text: '', items: [], notes: [`The dashboard has ended after ${idle} without a visitor.`] };
};
