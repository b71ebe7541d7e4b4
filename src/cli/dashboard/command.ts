/**
 * The command `dashboard`. The plugin has no part in serving the page, so nothing listens after the command
 * has ended.
 */
import { hostname } from 'node:os';
import { hostPort, isLoopback } from '../../lib/addresses.js';
import { newSecret } from '../../lib/secrets.js';
import { type CommandContext, exitCodes, Failure, printLines, type Run } from '../command.js';
import { span } from '../output/table.js';
import { createApi } from './api.js';
import type { ListenAddress } from './options.js';
import { readSecretFile } from './secret-file.js';
import { serveDashboard } from './server.js';
import { installService, SERVICE_LISTEN, SERVICE_SECRET_FILE } from './service.js';

/** The build defines both from page/ (plugin/build/cli.sh). */
declare const DASHBOARD_SCRIPT: string;
declare const DASHBOARD_STYLE: string;

interface DashboardOptions {
  readonly listen: ListenAddress | undefined;
  readonly url: URL | undefined;
  readonly secretFile: string | undefined;
  /** In milliseconds. Can be infinite. */
  readonly idle: number;
  readonly service: boolean;
}

/** Prints the link, and serves the page until it has been idle for the given time. */
export const runDashboard: Run<DashboardOptions, null> = async ({ options }, context) => {
  const { idle, listen = { address: '127.0.0.1', port: 0 }, secretFile } = options;
  if (options.service) {
    const settings = {
      ...options,
      listen: options.listen ?? SERVICE_LISTEN,
      secretFile: secretFile ?? SERVICE_SECRET_FILE,
    };
    checkOptions(settings);
    await requirePlugin(context);
    const output = await installService(settings);
    return { ...output, notes: [...(output.notes ?? []), ...warningsOn(settings, settings.listen.port)] };
  }
  checkOptions(options);
  await requirePlugin(context);
  const secret = secretFile === undefined ? newSecret() : await readSecretFile(secretFile);
  const { url, port, ended } = await serveDashboard({
    api: createApi(context),
    script: DASHBOARD_SCRIPT,
    style: DASHBOARD_STYLE,
    secret,
    listen,
    url: options.url,
    idleMs: idle,
  });
  // A lasting secret is never printed, because the output of a service goes to the journal. A new one is in
  // the fragment, which browsers send to no server.
  await context.print(secretFile === undefined ? `${url}#secret=${secret}\n` : `${url}\n`);
  const tunnel = `ssh -N -L ${String(port)}:${hostPort(listen.address, port)} ${hostname()}`;
  const hints = [
    secretFile === undefined
      ? 'Open this link in a browser. It contains a secret, so do not share it.'
      : `Open this link in a browser, and enter the secret from ${secretFile}.`,
    ...(options.url ? [] : [`On another computer, first run: ${tunnel}`]),
    ...(idle === Infinity
      ? []
      : [`The dashboard ends with Ctrl-C, or when nobody has had it on a screen for ${span(idle / 1000)}.`]),
    ...warningsOn(options, port),
  ];
  printLines(context, hints);
  await ended;
  return {
    text: '',
    document: null,
    notes: [`The dashboard has ended after ${span(idle / 1000)} without a visitor.`],
  };
};

/** Without the plugin, or without the right to ask it, the link would lead to an error. */
async function requirePlugin({ admin }: CommandContext): Promise<void> {
  await admin.get('/v1/health');
}

/** Only root can listen on a lower port. */
const FIRST_USER_PORT = 1024;

/** Names the ways in which somebody else could learn the secret. */
export function warningsOn(
  { secretFile, url }: Pick<DashboardOptions, 'secretFile' | 'url'>,
  port: number,
): string[] {
  const warnings: string[] = [];
  if (secretFile !== undefined && port >= FIRST_USER_PORT)
    warnings.push(
      `Warning: while the dashboard is stopped, any user of this host can listen on port ${String(port)}, and receive the secret from an open page. Choose a port below ${String(FIRST_USER_PORT)} with --listen.`,
    );
  if (
    url?.protocol === 'http:' &&
    url.hostname !== 'localhost' &&
    !isLoopback(url.hostname.replaceAll(/[[\]]/g, ''))
  )
    warnings.push(
      `Warning: the secret crosses the network to ${url.host} unencrypted. Use a proxy with TLS, and a --url with https.`,
    );
  return warnings;
}

function checkOptions({ idle, listen, secretFile, url }: DashboardOptions): void {
  const usage = (text: string) => new Failure(exitCodes.usage, text);
  if (idle === Infinity && secretFile === undefined)
    throw usage('--idle never needs --secret-file, so that the secret does not end up in a log');
  if (url && !listen) throw usage('--url needs --listen, so that your proxy knows the port');
  if (listen && !isLoopback(listen.address) && !url)
    throw usage(
      `the dashboard has no TLS, so other machines must reach ${listen.address} through your proxy: name it with --url`,
    );
}
