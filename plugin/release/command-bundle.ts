/**
 * The command is one bundled file, so only the bundler knows what is in it. The settings are those of
 * plugin/build/cli.sh.
 */
import { buildSync } from 'esbuild';
import { globSync } from 'node:fs';
import { join } from 'node:path';

const TOP = join(import.meta.dirname, '../..');

export const COMMAND_ENTRY = 'src/cli-main.ts';
export const PAGE_ENTRIES = ['src/cli/dashboard/page/main.tsx', 'src/cli/dashboard/page/style.css'];

export interface CommandBundle {
  /** Its sources, relative to the repository. */
  readonly files: readonly string[];
  /** What remains of them: a function that nothing calls is left out. */
  readonly code: string;
}

/** Bundles in memory. */
export function bundleCommand(entryPoints: string[]): CommandBundle {
  const { metafile, outputFiles } = buildSync({
    absWorkingDir: TOP,
    entryPoints,
    external: globSync(join(TOP, 'src/services/*/{plugin,boot,settings}.ts')),
    bundle: true,
    platform: 'node',
    metafile: true,
    outdir: 'unused',
    write: false,
  });
  return { files: Object.keys(metafile.inputs), code: outputFiles.map(({ text }) => text).join('\n') };
}
