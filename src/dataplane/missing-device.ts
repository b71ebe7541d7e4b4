import { AppError } from '../errors.js';

const MODULES = { '/dev/fuse': 'fuse', '/dev/loop-control': 'loop' } as const;

/** A device of the host that volumes need. */
export type NeededDevice = keyof typeof MODULES;

/** Returns the error for a host without this device. It says which kernel module to load. */
export function missingDeviceError(device: NeededDevice, cause: unknown): AppError {
  const module = MODULES[device];
  const text = `this host has no ${device}, which volumes need: load the kernel module ${module} (modprobe ${module})`;
  return new AppError('unavailable', text, { cause });
}
