/** The routes that change or remove a node. They also work if the plugin does not run its own etcd. */
import { z } from 'zod';
import type { NodeRequests } from '../../cluster/requests/nodes.js';
import { post, remove } from '../route.js';

const labelKey = z.string().regex(/^[a-zA-Z0-9][a-zA-Z0-9_./-]{0,62}$/);
const labelValue = z.string().regex(/^[a-zA-Z0-9_.:/-]{0,128}$/);

export function nodeRoutes(requests: NodeRequests) {
  return [
    remove('/v1/nodes/:node', {
      input: z.strictObject({ node: z.string(), force: z.enum(['0', '1']).optional() }),
      handle: ({ node, force }) => requests.removeNode(node, { force: force === '1' }),
    }),
    post('/v1/nodes/:node/settings', {
      input: z.strictObject({
        node: z.string(),
        labels: z.record(labelKey, labelValue.nullable()).optional(),
        drained: z.boolean().optional(),
      }),
      handle: ({ node, ...change }) => requests.setNode(node, change),
    }),
  ];
}
