import { readFileSync } from 'node:fs';

const { entrypoint } = JSON.parse(readFileSync('config.json', 'utf8')) as { entrypoint: string[] };

/** The options with which the plugin runs Node: they change its speed and its memory. */
export const nodeOptions = entrypoint.filter((word) => word.startsWith('--'));
