import { identifyEngineRun } from '../../docker/engine-run.js';
import type { BootTask } from '../service.js';
import { BootHold } from './takeover/boot-hold.js';

export const boot: BootTask = {
  purpose: 'keep Docker from starting containers that may have failed over',
  run: (view, dockerSocket) => new BootHold(view).hold(identifyEngineRun(view, dockerSocket)),
};
