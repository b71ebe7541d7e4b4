/**
 * All that the plugin knows about earlier shapes of what it stores. A migration runs each time that something
 * is read; the next write stores the result. test/formats/README.md says how to add one.
 *
 * A migration gets unchecked JSON, and never throws: the shape of its format checks the result.
 */
import { asList, asObject, asText, isObject, type JsonObject } from '../json.js';

interface Migration {
  /** The schema that it reads. What has no field `schema` has schema 1. */
  readonly from: number;
  /** The schema of its result. The last migration of a format decides which schema the plugin writes. */
  readonly to: number;
  run(stored: unknown): unknown;
}

/** By the name of the format, the oldest first. */
const migrations: Readonly<Record<string, readonly Migration[]>> = {
  operation: [fromFirstBuild(withRemarks), fromFirstBuild(withoutFilesCheck)],
  failover: [fromFirstBuild(renamed('namesakes', 'nameConflicts'))],
  'project list': [fromFirstBuild(inEach('projects', withConvertedPlaces))],
  'project backups': [fromFirstBuild(inEach('projects', inEach('drops', withDefault({ isLarge: true }))))],
  'project state': [fromFirstBuild(withConvertedPlaces)],
  'project description': [fromFirstBuild(withConvertedPlaces)],
  'project move': [fromFirstBuild(renamed('bundle', 'definition')), fromFirstBuild(withRealPaths)],
  'standby bundle': [fromFirstBuild(renamed('bundle', 'definition'))],
  suspension: [fromFirstBuild(withDefault({ unmounted: [] }))],
  'host networks': [fromFirstBuild(withDefault({ connected: [] }))],
  'boot hold': [fromFirstBuild(withDefault({ paths: [] }))],
  'project originals': [intoField('originals')],
  'file digests': [intoField('digests')],
  'copy speeds': [intoField('pools')],
  'trash ages': [intoField('ages')],
  'purge reports': [intoField('deletions')],
  'failed starts': [intoField('containers')],
  'hidden files': [intoField('files')],
  'known replicas': [intoField('note')],
  'stop signals': [intoField('note')],
  'traefik files': [intoField('note')],
};

export function currentSchema(format: string): number {
  return migrations[format]?.at(-1)?.to ?? 1;
}

/** Returns what is stored with this schema, in today's shape. */
export function migrate(format: string, schema: number, stored: unknown): unknown {
  let value = stored;
  for (const migration of migrations[format] ?? []) {
    if (migration.from < schema) continue;
    value = migration.run(value);
    if (migration.to > migration.from && isObject(value)) value = { ...value, schema: migration.to };
  }
  return value;
}

type Change = (stored: JsonObject) => JsonObject;

/**
 * Commit 87e67408 wrote other shapes than later ones, also as schema 1. So such a change must leave the later
 * shape as it is.
 */
function fromFirstBuild(change: Change): Migration {
  return { from: 1, to: 1, run: (stored) => (isObject(stored) ? change(stored) : stored) };
}

/** Schema 1 of these files was a bare list or table, which has no place for a version. */
function intoField(field: string): Migration {
  return { from: 1, to: 2, run: (stored) => ({ [field]: stored }) };
}

function renamed(former: string, name: string): Change {
  return ({ [former]: value, ...rest }) => (value === undefined ? rest : { [name]: value, ...rest });
}

function withDefault(fields: JsonObject): Change {
  return (stored) => ({ ...fields, ...stored });
}

function inEach(field: string, change: Change): Change {
  return (stored) => {
    const items = stored[field];
    if (!Array.isArray(items)) return stored;
    return { ...stored, [field]: items.map((item: unknown) => (isObject(item) ? change(item) : item)) };
  };
}

/** An operation had at most one remark. */
function withRemarks({ remark, ...rest }: JsonObject): JsonObject {
  return { remarks: asText(remark) === '' ? [] : [remark], ...rest };
}

/** The command wrote the files of a project's rollback, and a last step checked that. */
function withoutFilesCheck(operation: JsonObject): JsonObject {
  const isInCheck = operation['kind'] === 'project rollback' && operation['step'] === 'checking the files';
  return isInCheck ? { ...operation, step: 'starting the containers' } : operation;
}

/** A move did not note where its paths lead. It now goes on only with those that have no link. */
function withRealPaths(plan: JsonObject): JsonObject {
  const paths = [...asList(plan['mountedCopies']), ...asList(plan['composeCopies'])].map(asText);
  return { realPaths: Object.fromEntries(paths.map((path) => [path, path])), ...plan };
}

/**
 * A protection listed its conversions. It did not mount a volume at the path of a directory, but gave it to
 * the services in an override file.
 */
function withConvertedPlaces(owner: JsonObject): JsonObject {
  const { conversions, override, ...protection } = asObject(owner['protection']);
  if (!Array.isArray(conversions)) return owner;
  const all = conversions.map(asObject);
  const converted = all.filter(({ from }) => from !== 'directory').map(({ volume }) => volume);
  const directories = all
    .filter(({ from }) => from === 'directory')
    .map(({ source, volume }) => ({ path: source, volume }));
  const overridden = override === undefined ? {} : { overrideFile: { path: override, directories } };
  return { ...owner, protection: { converted, ...overridden, ...protection } };
}
