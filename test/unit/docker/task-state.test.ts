import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { taskStateOf } from '../../../src/docker/task-state.js';

it('follows the start of a container, and takes a process that is gone for one that has run', () => {
  const root = mkdtempSync(join(tmpdir(), 'task-'));
  onTestFinished(() => {
    rmSync(root, { recursive: true });
  });
  const state = () => taskStateOf((file) => join(root, file), 'id');
  const task = join(root, 'run/containerd/io.containerd.runtime.v2.task/moby/id');
  const comm = join(root, 'proc/7/comm');
  expect(state()).toBe('absent');
  mkdirSync(task, { recursive: true });
  expect(state()).toBe('preparing');
  mkdirSync(join(root, 'proc/7'), { recursive: true });
  writeFileSync(comm, 'runc:[2:INIT]\n');
  writeFileSync(join(task, 'init.pid'), '7');
  expect(state()).toBe('preparing');
  writeFileSync(comm, 'postgres\n');
  expect(state()).toBe('running');
  rmSync(comm);
  expect(state()).toBe('running');
});
