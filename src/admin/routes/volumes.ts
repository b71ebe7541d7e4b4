/** The routes that list volumes, change their options, and forget lost ones. */
import type { Express } from 'express';
import { z } from 'zod';
import type { AppError } from '../../errors.js';
import { get, parametersOf, post } from '../endpoints.js';
import type { UpdateRequest, VolumesMessage } from '../messages.js';
import { redact } from '../redact.js';

/** What the routes for volumes need. */
export interface VolumeRouteDeps {
  volumes(): Promise<VolumesMessage>;
  /**
   * Removes the records of a volume whose data is lost.
   * @throws AppError `conflict` if it may not be lost
   */
  forget(volume: string): Promise<void>;
  /**
   * Changes options of a volume.
   * @throws AppError `invalid_argument`
   */
  update(request: UpdateRequest): Promise<void>;
  /** Set if the plugin must not change anything: all requests for changes then fail with this error. */
  readonly refusal?: AppError | undefined;
}

/** Adds `/v1/volumes` and the routes below it. */
export function addVolumeRoutes(app: Express, deps: VolumeRouteDeps): void {
  get(app, '/v1/volumes', async (request) => {
    parametersOf(request.query, []);
    return redact(await deps.volumes());
  });
  const updateRequest = z.strictObject({ volume: z.string(), options: z.record(z.string(), z.string()) });
  post(app, '/v1/volumes/update', updateRequest, async (request) => {
    if (deps.refusal) throw deps.refusal;
    await deps.update(request);
    return {};
  });
  app.delete('/v1/volumes/:name', async (request, response) => {
    if (deps.refusal) throw deps.refusal;
    await deps.forget(request.params.name);
    response.json({});
  });
}
