/** The routes that change or remove a node. */
import type { Express } from 'express';
import { z } from 'zod';
import { parametersOf, post } from '../endpoints.js';
import type { NodeSettingsMessage, NodeSettingsRequest } from '../messages.js';

/** Requests about one node. Unlike ClusterRequests, they also work if the plugin does not run its own etcd. */
export interface NodeRequests {
  removeNode(node: string, options: { readonly force: boolean }): Promise<void>;
  setNode(node: string, request: NodeSettingsRequest): Promise<NodeSettingsMessage>;
}

/** Adds the routes below `/v1/nodes/NODE`. */
export function addNodeRoutes(app: Express, requests: NodeRequests): void {
  app.delete('/v1/nodes/:node', async (request, response) => {
    const parameters = parametersOf(request.query, ['force']);
    await requests.removeNode(request.params.node, { force: parameters.force === '1' });
    response.json({});
  });
  const labelKey = z.string().regex(/^[a-zA-Z0-9][a-zA-Z0-9_./-]{0,62}$/);
  const labelValue = z.string().regex(/^[a-zA-Z0-9_.:/-]{0,128}$/);
  const settings = z.strictObject({
    labels: z.record(labelKey, labelValue.nullable()).optional(),
    drained: z.boolean().optional(),
  });
  post(app, '/v1/nodes/:node/settings', settings, (body, { params }): Promise<NodeSettingsMessage> => {
    return requests.setNode(String(params['node']), body);
  });
}
