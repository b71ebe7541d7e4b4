/** `docker openebs doctor`: checks this host even if the plugin does not work, to find the reason. */
import { readRejectedSettings } from '../../config/rejected-settings.js';
import { type CommandContext, exitCodes, type Run } from '../command.js';
import { findPlugin, listPlugins, settingsOf } from '../engine-client.js';
import { count, facts, lines } from '../output/table.js';
import { needsGroup } from '../sudo.js';
import { type Check, hasFinding } from '../../dataplane/host-checks/check.js';
import { checkDisk, checkStateDirectory } from './disk.js';
import { checkEngine } from './engine.js';
import {
  checkCgroups,
  checkFuse,
  checkKernel,
  checkLoopDevices,
} from '../../dataplane/host-checks/kernel.js';
import {
  checkAdminSocket,
  checkMember,
  checkOtherHosts,
  checkPlugin,
  checkPluginNames,
  checkPools,
  checkVolumes,
} from './plugin.js';
import { checkPorts } from './ports.js';
import type { diagnosisJson } from '../json/maintenance.js';
import type { JsonOf } from '../json/shape.js';

export const runDoctor: Run<unknown, JsonOf<typeof diagnosisJson>> = async (_call, context) => {
  const checks = await runChecks(context);
  const healthy = !checks.some(({ state }) => state === 'fail');
  return {
    document: { healthy, checks: checks.map(withAdvice) },
    text: textOf(checks),
    exitCode: healthy ? exitCodes.ok : exitCodes.failed,
  };
};

/** Scripts and templates can read these two without a test for `finding`. */
function withAdvice(check: Check): Check & { readonly means: string; readonly todo: string } {
  return { ...check, means: check.finding?.meanwhile ?? '', todo: check.finding?.todo ?? '' };
}

async function runChecks(context: CommandContext): Promise<readonly Check[]> {
  const { admin, engine } = context;
  const plugin = await findPlugin(engine).catch((reason: unknown) => {
    // Without Docker's answers, too few checks remain for a verdict.
    if ((reason as NodeJS.ErrnoException).code !== 'EACCES') return undefined;
    throw needsGroup(engine.endpoint, 'sudo docker openebs doctor');
  });
  return [
    ...(await checkHost(context, settingsOf(plugin ?? null))),
    checkPlugin(plugin, await readRejectedSettings()),
    ...checkPluginNames(await listPlugins(engine).catch(() => [])),
    // The admin socket exists only while the plugin is enabled.
    ...(plugin?.Enabled === true
      ? [
          await checkAdminSocket(admin, context.services),
          ...(await checkMember(admin)),
          ...(await checkPools(admin)),
          ...(await checkVolumes(admin)),
          ...(await checkOtherHosts(admin)),
        ]
      : []),
  ];
}

/** Runs the checks that need no plugin, for one with these settings. */
export async function checkHost(
  { engine, isRoot }: CommandContext,
  settings: ReadonlyMap<string, string>,
): Promise<Check[]> {
  const dataDirectory = settings.get('DATA_DIR') ?? '';
  return [
    ...(await checkEngine(engine)),
    checkCgroups(),
    checkKernel(),
    await checkFuse(),
    await checkLoopDevices(),
    ...(await checkPorts(engine, settings, isRoot)),
    await checkStateDirectory(dataDirectory),
    await checkDisk(dataDirectory),
  ];
}

/** Formats each warning and each failure, with its consequence and its remedy. */
export function describeProblems(checks: readonly Check[]): string[] {
  return checks
    .filter(hasFinding)
    .map(({ name, state, found, finding: { meanwhile, todo } }) =>
      lines([`${state.toUpperCase()} ${name}: ${found}`, `    means: ${meanwhile}`, `    to do: ${todo}`]),
    );
}

/** Formats one line for each check, then the details of the problems, then the verdict. */
export function textOf(checks: readonly Check[]): string {
  const rows = checks.map(
    ({ name, state, found }) => [`${state.toUpperCase().padEnd(4)}   ${name}`, found] as const,
  );
  const problems = checks.filter(hasFinding);
  const skipped = checks.filter(({ state }) => state === 'skip').length;
  const failed = problems.filter(({ state }) => state === 'fail').length;
  const warnings = problems.length > 0 ? ` (${count(problems.length, 'warning')})` : '';
  const verdict =
    failed > 0
      ? `${count(failed, 'check')} failed: volumes do not work on this host until this is fixed.`
      : `${skipped > 0 ? 'No check failed' : 'This host can run volumes'}${warnings}.`;
  const rest =
    skipped > 0 ? ` ${count(skipped, 'check needs', 'checks need')} root: sudo docker openebs doctor` : '';
  return [facts(rows), ...describeProblems(checks), `${verdict}${rest}\n`].join('\n');
}
