/** `docker openebs doctor`: checks this host even if the plugin does not work, to find the reason. */
import { type CommandContext, exitCodes, type Run } from '../command.js';
import { findPlugin, settingsOf } from '../engine-client.js';
import { count, facts } from '../output/table.js';
import { type Check, fail, ok } from './check.js';
import { checkDisk, checkStateDirectory } from './disk.js';
import { checkEngine } from './engine.js';
import { checkCgroups, checkFuse, checkKernel, checkLoopDevices } from './kernel.js';
import {
  checkAdminSocket,
  checkMember,
  checkNeighbours,
  checkPlugin,
  checkPools,
  checkVolumes,
} from './plugin.js';
import { checkPorts } from './ports.js';

/** Runs `doctor`. */
export const runDoctor: Run = async (_call, context) => {
  const checks = await runChecks(context);
  const healthy = !checks.some(({ state }) => state === 'fail');
  return {
    document: { healthy, checks },
    items: checks,
    text: textOf(checks),
    exitCode: healthy ? exitCodes.ok : exitCodes.failed,
  };
};

async function runChecks({ admin, engine, isRoot }: CommandContext): Promise<readonly Check[]> {
  const plugin = await findPlugin(engine).catch(() => undefined);
  return [
    checkUser(isRoot),
    ...(await checkEngine(engine)),
    checkCgroups(),
    checkKernel(),
    await checkFuse(),
    await checkLoopDevices(),
    ...(await checkPorts(engine, settingsOf(plugin ?? null))),
    checkPlugin(plugin),
    // The admin socket exists only while the plugin is enabled.
    ...(plugin?.Enabled === true
      ? [
          await checkAdminSocket(admin),
          ...(await checkMember(admin)),
          ...(await checkPools(admin)),
          ...(await checkVolumes(admin)),
          ...(await checkNeighbours(admin)),
        ]
      : []),
    await checkStateDirectory(),
    await checkDisk(),
  ];
}

function checkUser(isRoot: boolean): Check {
  if (isRoot) return ok('user', 'root');
  const means = 'only root can check devices, ports and the disk';
  return fail('user', 'not root', means, 'run the command as root: sudo docker openebs doctor');
}

/** Formats one line for each check, then the details of the problems, then the verdict. */
export function textOf(checks: readonly Check[]): string {
  const rows = checks.map(
    ({ name, state, found }) => [`${state.toUpperCase().padEnd(4)}   ${name}`, found] as const,
  );
  const problems = checks.filter(({ state }) => state !== 'ok');
  const failed = problems.filter(({ state }) => state === 'fail').length;
  const verdict =
    failed > 0
      ? `${count(failed, 'check')} failed: volumes do not work on this host until this is fixed.`
      : `This host can run volumes${problems.length > 0 ? ` (${count(problems.length, 'warning')})` : ''}.`;
  const blocks = problems.map(
    ({ name, state, found, means, todo }) =>
      `${state.toUpperCase()} ${name}: ${found}\n    means: ${means}\n    to do: ${todo}\n`,
  );
  return [facts(rows), ...blocks, `${verdict}\n`].join('\n');
}
