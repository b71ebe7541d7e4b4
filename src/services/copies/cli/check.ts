/** Runs the user's `--check` so that `docker compose` means the copy. */
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { CopyRecord } from '../record.js';
import { type Ran, run, type RunOptions } from '../../../cli/programs.js';
import { composeOf } from './docker.js';

/**
 * Comes before `docker` in the PATH. `-f` would start the real files under the name of the copy: a second
 * database on the live data.
 */
const GUARD = `#!/bin/sh
if [ "$1" = compose ]; then
  export COMPOSE_PROJECT_NAME="$COPY_NAME"
  for word; do
    case $word in
      -f* | --file* | -p* | --project-*)
        echo "in a check, \\"docker compose $word\\" would mean the real project: leave that option out" >&2
        exit 1 ;;
      up | down | run | exec | logs | ps | rm | top | stats | config | build | create | start | restart) break ;;
    esac
  done
fi
PATH=\${PATH#*:} exec docker "$@"
`;

/** Leads the stand-alone name of Compose through the same guard. */
const COMPOSE_GUARD = '#!/bin/sh\nexec docker compose "$@"\n';

export async function runCheck(
  copy: Pick<CopyRecord, 'directory' | 'name' | 'ports'>,
  check: string,
  options: RunOptions,
): Promise<Ran> {
  // Past the guard, the name comes from the file, so that no other file gets that of the copy.
  const variables = [
    '-u',
    'COMPOSE_PROJECT_NAME',
    'COMPOSE_ENV_FILES=/dev/null',
    `COMPOSE_FILE=${composeOf(copy).source.files.join()}`,
    `COPY_NAME=${copy.name}`,
    ...copy.ports.map(
      ({ published, service, target }) =>
        `PORT_${service.toUpperCase().replaceAll(/\W/g, '_')}_${String(target)}=${String(published)}`,
    ),
  ];
  const guards = await mkdtemp(path.join(tmpdir(), 'openebs-check-'));
  try {
    await writeFile(path.join(guards, 'docker'), GUARD, { mode: 0o700 });
    await writeFile(path.join(guards, 'docker-compose'), COMPOSE_GUARD, { mode: 0o700 });
    const script = 'PATH=$1:$PATH exec sh -c "$2"';
    return await run('env', [...variables, 'sh', '-c', script, 'sh', guards, check], options);
  } finally {
    await rm(guards, { recursive: true, force: true });
  }
}
