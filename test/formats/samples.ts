/** Reads the samples, and says which format each has. README.md describes their folders. */
import { existsSync, globSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { asObject, parseJson } from '../../src/lib/json.js';

/** One stored text. */
export interface Sample {
  /** The commit whose code has written it. */
  readonly commit: string;
  /** Its key or its path, for messages. */
  readonly place: string;
  readonly format: string;
  readonly text: string;
}

export const SAMPLES = join(import.meta.dirname, 'samples');
export const WRITTEN_FILE = 'written.jsonl';
export const commits = readdirSync(SAMPLES);

/** The first pattern that fits a key or a path names its format. Null: no code of the plugin reads it. */
const PLACES: readonly (readonly [RegExp, string | null])[] = [
  // Other programs read these, and the registrator writes them again at each start.
  [/^\/openebs\/(objects|services|vsms|traefik|registry\/claims)\//, null],
  [/^\/openebs\/alive\//, 'alive'],
  [/^\/openebs\/append-only\//, 'append-only'],
  [/^\/openebs\/attachments\//, 'attachment'],
  [/^\/openebs\/authority\/hosts\//, 'rotation progress'],
  [/^\/openebs\/authority\/pending-joins\//, 'pending join'],
  [/^\/openebs\/backup-default$/, 'backup default'],
  [/^\/openebs\/cluster$/, 'cluster'],
  [/^\/openebs\/duties\//, 'duty'],
  [/^\/openebs\/events\//, 'event'],
  [/^\/openebs\/evictions\//, 'eviction'],
  [/^\/openebs\/failover-pauses\//, 'failover pause'],
  [/^\/openebs\/failovers\//, 'failover'],
  [/^\/openebs\/formation$/, 'formation'],
  [/^\/openebs\/former-containers\//, 'former containers'],
  [/^\/openebs\/inventory-request$/, 'inventory request'],
  [/^\/openebs\/inventory\//, 'inventory'],
  [/^\/openebs\/manager$/, 'manager'],
  [/^\/openebs\/member-restart$/, 'member restart'],
  [/^\/openebs\/nodes\//, 'node'],
  [/^\/openebs\/notifications\//, 'notification'],
  [/^\/openebs\/operations\//, 'operation'],
  [/^\/openebs\/peers\//, 'peer'],
  [/^\/openebs\/placement$/, 'placement'],
  [/^\/openebs\/project-backups\//, 'project backups'],
  [/^\/openebs\/projects\//, 'project list'],
  [/^\/openebs\/prunes\//, 'prune'],
  [/^\/openebs\/registry\/proposals\//, 'proposal'],
  [/^\/openebs\/registry\/shared\//, 'shared key'],
  [/^\/openebs\/repositories\//, 'repository'],
  [/^\/openebs\/settings\//, 'node settings'],
  [/^\/openebs\/targets\//, 'target'],
  [/^\/openebs\/tokens\//, 'join token'],
  [/^\/openebs\/(volumes|trash)\//, 'volume'],
  [/^backups\/.*\/directory\.json$/, 'directory description'],
  [/^backups\/.*\/project\.json$/, 'project description'],
  [/^backups\/.*\/volume\.json$/, 'volume description'],
  [/\/boot-hold\.json$/, 'boot hold'],
  [/\/cache\/copy-speeds\.json$/, 'copy speeds'],
  [/\/cache\/failed-starts\.json$/, 'failed starts'],
  [/\/cache\/records\.json$/, 'record cache'],
  [/\/cache\/trash-ages\.json$/, 'trash ages'],
  [/\/containers\/openebs-etcd\/etcd\.json$/, null],
  [/\/etcd-incarnation\.json$/, 'member identity'],
  [/\/kept-in\.json$/, 'state location'],
  [/\/membership\.json$/, 'membership'],
  [/\/node\.json$/, 'node identity'],
  [/\/operations\//, 'operation request'],
  [/\/path-mounts\.json$/, 'path mounts'],
  [/\/pools\/.*\/cutover\.json$/, 'cutover'],
  [/\/pools\/.*\/snapshot\.json$/, 'snapshot description'],
  [/\/pools\/.*\/volume\.json$/, 'volume'],
  [/\/projects\/.*\/definition\.json$/, 'project definition'],
  [/\/projects\/.*\/deployments\.json$/, null],
  [/\/projects\/.*\/move\.json$/, 'project move'],
  [/\/projects\/.*\/originals\.json$/, 'project originals'],
  [/\/projects\/.*\/snapshot-.*\.json$/, 'project snapshot'],
  [/\/projects\/.*\/state\.json$/, 'project state'],
  [/\/standby\/.*@.*\.json$/, 'standby bundle'],
  [/\/standby\/.*\.(files|kept)\.json$/, 'file digests'],
  [/\/suspensions\//, 'suspension'],
  [/\/transition\.json$/, 'transition'],
  [/\/uploads\//, 'open upload'],
];

/** Returns path -> content of the files of one commit that fit the pattern. */
export function filesOf(commit: string, pattern: string): Map<string, Buffer> {
  const folder = join(SAMPLES, commit);
  return new Map(globSync(pattern, { cwd: folder }).map((file) => [file, readFileSync(join(folder, file))]));
}

export function readSamples(): Sample[] {
  // No code reads that note any more. CHANGELOG.md has the upgrade step.
  const isRead = ({ format }: Sample) => format !== 'interrupted rollback';
  return commits.flatMap((commit) => [...ofLife(commit), ...ofTests(commit)]).filter(isRead);
}

/** Says of what it is a sample, such as `volume, schema 1` or `operation resize, schema 1`. */
export function subjectOf({ format, text }: Sample): string {
  const { kind, schema = 1 } = asObject(parseJson(text));
  return `${format === 'operation' ? `operation ${String(kind)}` : format}, schema ${String(schema)}`;
}

function ofLife(commit: string): Sample[] {
  const records = [...filesOf(commit, 'records.json').values()].flatMap((content) =>
    Object.entries(JSON.parse(String(content)) as Record<string, string>),
  );
  const files = Array.from(filesOf(commit, '{host*,backups/*/openebs}/**/*.json'), ([path, content]) => [
    path,
    String(content),
  ]);
  const backups = Array.from(filesOf(commit, '*.openebs-state.gz'), ([place, content]) => {
    const [text = ''] = String(gunzipSync(content)).split('\n');
    return { commit, place, format: 'state backup', text };
  });
  const placed = [...records, ...files].flatMap(([place = '', text = '']) => {
    const [, format] = PLACES.find(([pattern]) => pattern.test(place)) ?? [];
    if (format === undefined) throw new Error(`add the format of ${place} to test/formats/samples.ts`);
    return format === null ? [] : { commit, place, format, text };
  });
  return [...placed, ...backups];
}

function ofTests(commit: string): Sample[] {
  const file = join(SAMPLES, commit, WRITTEN_FILE);
  const lines = existsSync(file) ? readFileSync(file, 'utf8').trimEnd().split('\n') : [];
  return lines.map((line, index) => {
    const [format, text] = JSON.parse(line) as [string, string];
    return { commit, place: `${WRITTEN_FILE}:${String(index + 1)}`, format, text };
  });
}
