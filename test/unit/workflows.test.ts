/** What protects a release. `campaign/release/workflows.test.ts` checks the syntax of the workflows. */
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { parse } from 'yaml';

interface Step {
  readonly run?: string;
  readonly if?: string;
  readonly 'continue-on-error'?: boolean;
}

interface Job extends Omit<Step, 'run'> {
  readonly needs?: string | string[];
  readonly uses?: string;
  readonly permissions?: Record<string, string>;
  readonly steps?: Step[];
}

interface Workflow {
  readonly on: object;
  readonly permissions: Record<string, string>;
  readonly jobs: Record<string, Job>;
}

const read = (name: string) => parse(readFileSync(`.github/workflows/${name}.yml`, 'utf8')) as Workflow;
const release = read('release');
const check = read('check');

function jobsBefore(name: string): string[] {
  return [release.jobs[name]?.needs ?? []].flat().flatMap((one) => [one, ...jobsBefore(one)]);
}

it('names each action by its commit, with its version', () => {
  const uses = readdirSync('.github', { recursive: true, encoding: 'utf8' })
    .filter((file) => /\.ya?ml$/.test(file))
    .flatMap((file) => readFileSync(join('.github', file), 'utf8').match(/\buses:.*/g) ?? []);
  const isPinned = (line: string) => /^uses: (\.\/\S+|[\w./-]+@[0-9a-f]{40} # v\d+\.\d+\.\d+)$/.test(line);
  expect(uses).not.toEqual([]);
  expect(uses.filter((line) => !isPinned(line))).toEqual([]);
});

it('publishes and signs only after the tests and the check for main', () => {
  const writers = Object.keys(release.jobs).filter((name) =>
    Object.values(release.jobs[name]?.permissions ?? release.permissions).includes('write'),
  );
  expect(writers).toEqual(['push', 'publish']);
  for (const name of writers) expect(jobsBefore(name)).toEqual(expect.arrayContaining(['on-main', 'test']));
  expect(release.jobs['test']?.uses).toBe('./.github/workflows/check.yml');
  expect(check.on).toHaveProperty('workflow_call');
  expect(check.jobs['full']?.steps?.at(-1)?.run).toContain('.ci/run');
});

it('neither skips a check of a release nor ignores its failure', () => {
  const jobs = [release, check].flatMap((workflow) => Object.values(workflow.jobs));
  const parts = jobs.flatMap((job) => [job, ...(job.steps ?? [])]);
  expect(parts.filter((part) => 'if' in part || 'continue-on-error' in part)).toEqual([]);
});

it('releases only a commit that main has been at', () => {
  const cwd = mkdtempSync(join(tmpdir(), 'release-'));
  onTestFinished(() => {
    rmSync(cwd, { recursive: true });
  });
  const env = { PATH: process.env['PATH'] };
  const git = (...args: string[]) =>
    execFileSync('git', ['-c', 'user.name=a', '-c', 'user.email=a@example.com', ...args], { cwd, env })
      .toString()
      .trim();
  git('init', '--quiet', '--initial-branch', 'main');
  const tree = git('write-tree');
  const commit = (subject: string, ...parents: string[]) =>
    git('commit-tree', tree, '-m', subject, ...parents.flatMap((parent) => ['-p', parent]));
  const older = commit('older');
  const merged = commit('in a merged branch', older);
  const newest = commit('newest', older, merged);
  const unmerged = commit('in another branch', newest);
  git('update-ref', 'refs/remotes/origin/main', newest);
  const script = release.jobs['on-main']?.steps?.at(-1)?.run ?? '';
  const codeFor = (GITHUB_SHA: string) =>
    spawnSync('bash', ['-eo', 'pipefail', '-c', script], { cwd, env: { ...env, GITHUB_SHA } }).status;
  expect([newest, older, merged, unmerged].map(codeFor)).toEqual([0, 0, 1, 1]);
});
