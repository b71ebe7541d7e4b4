/**
 * `docker openebs`, a plugin of the docker command. Only the metadata is loaded at the start, because docker
 * asks all its plugins for it before it shows any help.
 */
import { once } from 'node:events';
import { isatty } from 'node:tty';

/** Defined by the build (plugin/build/cli.sh). */
declare const OPENEBS_VERSION: string | undefined;
const version = typeof OPENEBS_VERSION === 'string' ? OPENEBS_VERSION : 'unknown';
declare const OPENEBS_COMMIT: string | undefined;
const commit = typeof OPENEBS_COMMIT === 'string' && OPENEBS_COMMIT !== '' ? OPENEBS_COMMIT : undefined;

/**
 * Docker reads this from each plugin before it shows help: https://docs.docker.com/engine/extend/cli_plugins/
 */
const metadata = {
  SchemaVersion: '0.1.0',
  Vendor: 'openebs',
  Version: version,
  ShortDescription: 'Manage volumes, snapshots and backups',
};

async function main(args: readonly string[]): Promise<number> {
  if (args[0] === 'docker-cli-plugin-metadata') {
    process.stdout.write(`${JSON.stringify(metadata)}\n`);
    return 0;
  }
  const { endWithDocker } = await import('./cli/docker-signals.js');
  endWithDocker(process.env['DOCKER_CLI_PLUGIN_SOCKET'] ?? '');
  const { runProgram } = await import('./cli/run.js');
  const { loadCliExtensions } = await import('./services/list.js');
  const { SUDO_GID, SUDO_UID } = process.env;
  const isOnScreen = isatty(1) && isatty(2);
  return runProgram({
    args,
    env: process.env,
    extensions: await loadCliExtensions(),
    version,
    commit,
    isRoot: process.getuid?.() === 0,
    sudoUser: SUDO_UID && SUDO_GID ? { uid: Number(SUDO_UID), gid: Number(SUDO_GID) } : undefined,
    isOnScreen,
    screen:
      isOnScreen && process.env['TERM'] !== 'dumb'
        ? { columns: process.stderr.columns || 80, hasColours: !process.env['NO_COLOR'] }
        : undefined,
    input: {
      get isTerminal() {
        return isatty(0);
      },
      async readLine() {
        let text = '';
        // A command can ask again, so a terminal stays open, but must not keep the process running.
        const { stdin } = process;
        if (stdin.isTTY) stdin.ref();
        for await (const part of stdin.setEncoding('utf8').iterator({ destroyOnReturn: !stdin.isTTY })) {
          text += String(part);
          if (text.includes('\n')) break;
        }
        if (stdin.isTTY) stdin.unref();
        const [line = ''] = text.split('\n', 1);
        return line.trim() || null;
      },
    },
    async print(text) {
      if (!process.stdout.write(text)) await once(process.stdout, 'drain');
    },
    printError: (text) => void process.stderr.write(text),
  });
}

// `docker openebs events | head` closes the pipe early, which is not an error.
process.stdout.on('error', (reason: NodeJS.ErrnoException) => {
  process.exit(reason.code === 'EPIPE' ? 0 : 1);
});

void main(process.argv.slice(2)).then((code) => {
  process.exitCode = code;
});
