import { AppError } from '../errors.js';

const MODULES = { '/dev/fuse': 'fuse', '/dev/loop-control': 'loop' } as const;

/** A device of the host that volumes need. */
export type NeededDevice = keyof typeof MODULES;

/** The host lacks this device. The message says which kernel module to load. */
export class MissingDeviceError extends AppError {
  constructor(device: NeededDevice, cause: unknown) {
    const module = MODULES[device];
    const text = `this host has no ${device}, which volumes need: load the kernel module ${module} (modprobe ${module})`;
    super('unavailable', text, { cause });
  }
}
