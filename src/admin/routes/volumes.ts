/** The routes that change the options or the size of volumes, forget lost ones, and adopt found ones. */
import { z } from 'zod';
import { post, remove } from '../route.js';

export interface VolumeRouteDeps {
  /**
   * Removes the records of a volume whose data is lost.
   * @throws AppError `conflict` if it may not be lost
   */
  forget(volume: string): Promise<void>;
  /** Gives records to a volume in a pool of this host, and returns its name. */
  adopt(volumeId: string, newName?: string): Promise<string>;
  /** @throws AppError `invalid_argument` */
  update(volume: string, options: Readonly<Record<string, string>>): Promise<void>;
  /** Returns the operation, before the volume has grown. */
  readonly resize: (volume: string, size: string) => Promise<{ readonly id: string }>;
}

/** Options and sizes are written as for `docker volume create -o`. */
export function volumeRoutes(deps: VolumeRouteDeps) {
  return [
    post('/v1/volumes/update', {
      input: z.strictObject({ volume: z.string(), options: z.record(z.string(), z.string()) }),
      handle: ({ volume, options }) => deps.update(volume, options),
    }),
    post('/v1/volumes/adopt', {
      input: z.strictObject({ id: z.string(), newName: z.string().optional() }),
      handle: async ({ id, newName }) => ({ name: await deps.adopt(id, newName) }),
    }),
    post('/v1/resizes', {
      input: z.strictObject({ volume: z.string(), size: z.string() }),
      handle: async ({ volume, size }) => ({ id: (await deps.resize(volume, size)).id }),
    }),
    remove('/v1/volumes/:name', {
      input: z.strictObject({ name: z.string() }),
      handle: ({ name }) => deps.forget(name),
    }),
  ];
}
