/**
 * Finds and reads the configuration and the keyring of a Ceph. No error shows their content, because it may
 * be a key.
 */
import { access, readFile } from 'node:fs/promises';
import path from 'node:path';
import { plain } from '../lib/text.js';
import { exitCodes, Failure } from './command.js';

/** What the user has typed. */
export interface CephFileOptions {
  readonly conf?: string | undefined;
  readonly keyring?: string | undefined;
  readonly user?: string | undefined;
}

/** How a client logs in, and in which files that was found. */
export interface CephLogin {
  /** Empty if the configuration has none. */
  readonly fsid: string;
  readonly monitors: readonly string[];
  readonly user: string;
  readonly secret: string;
  readonly files: readonly string[];
}

const PROXMOX = '/etc/pve/ceph.conf';
/** Proxmox, MicroCeph, and all others. */
const CONFIGURATIONS = [PROXMOX, '/var/snap/microceph/current/conf/ceph.conf', '/etc/ceph/ceph.conf'];
/** The user with fewer rights comes first. */
const USUAL_USERS = ['openebs', 'admin'];

type Sections = ReadonlyMap<string, ReadonlyMap<string, string>>;

/**
 * Reads the files that the options name, or else those in the usual locations.
 * @param root is put before the usual locations, by tests
 * @throws Failure
 */
export async function readCephFiles(options: CephFileOptions, root = ''): Promise<CephLogin> {
  const usual = CONFIGURATIONS.map((file) => root + file);
  const conf = options.conf ?? (await firstOf(usual, 'ceph.conf', '--ceph-conf'));
  const sections = parse(await read(conf, '--ceph-conf'));
  const wanted = options.user?.replace(/^client\./, '');
  const locations = keyringsFor(conf, sections, wanted === undefined ? USUAL_USERS : [wanted]);
  const keyring = options.keyring ?? (await firstOf(locations, 'keyring', '--keyring'));
  const keys = parse(await read(keyring, '--keyring'));
  const fsid = settingOf(sections, 'fsid')?.toLowerCase() ?? '';
  return {
    fsid,
    monitors: monitorsIn(conf, sections),
    ...keyIn(keyring, keys, wanted),
    files: [conf, keyring],
  };
}

function keyringsFor(conf: string, sections: Sections, users: readonly string[]): string[] {
  const directory = path.dirname(conf);
  const ofUser = (user: string) => {
    const named = sections.get(`client.${user}`)?.get('keyring') ?? settingOf(sections, 'keyring');
    const expand = (file: string) =>
      file.replaceAll('$cluster', 'ceph').replaceAll('$name', `client.${user}`);
    const name = `ceph.client.${user}.keyring`;
    return [
      ...(named?.split(/[,;]\s*/).map(expand) ?? []),
      path.join(directory, name),
      ...(conf.endsWith(PROXMOX) ? [path.join(directory, 'priv', name)] : []),
    ];
  };
  return [...new Set([...users.flatMap(ofUser), path.join(directory, 'ceph.keyring')])];
}

async function firstOf(files: readonly string[], what: string, option: string): Promise<string> {
  for (const file of files) {
    // A file that this user may not read is reported as such later.
    const isMissing = (reason: unknown) => ['ENOENT', 'ENOTDIR'].includes(codeOf(reason));
    if (!(await access(file).then(() => false, isMissing))) return file;
  }
  throw new Failure(
    exitCodes.usage,
    `this host has no ${what} of Ceph in ${plain(files.join(', '))}: copy it from a host of Ceph, and name it with ${option}`,
  );
}

function codeOf(reason: unknown): string {
  return (reason as NodeJS.ErrnoException).code ?? 'error';
}

function read(file: string, option: string): Promise<string> {
  return readFile(file, 'utf8').catch((reason: unknown) => {
    const code = codeOf(reason);
    const remedy = code === 'EACCES' ? 'run this command as root' : 'give the path of a file';
    throw new Failure(exitCodes.usage, `cannot read the file of ${option} (${code}): ${remedy}`);
  });
}

/** Both files have this form. Ceph takes `mon host`, `mon-host` and `mon_host` for the same name. */
function parse(text: string): Sections {
  let current = new Map<string, string>();
  const sections = new Map([['global', current]]);
  for (const line of text.replaceAll(/\\\r?\n/g, ' ').split('\n')) {
    const [, heading] = /^\s*\[([^\]]+)\]/.exec(line) ?? [];
    const [, name, quoted, bare = ''] = /^\s*(\w[\w -]*)=\s*(?:"([^"]*)"|([^#;]*))/.exec(line) ?? [];
    if (heading !== undefined) {
      current = sections.get(heading.trim()) ?? new Map<string, string>();
      sections.set(heading.trim(), current);
    } else if (name !== undefined) {
      current.set(name.trim().replaceAll(/[ -]+/g, '_'), (quoted ?? bare).trim());
    }
  }
  return sections;
}

function settingOf(sections: Sections, name: string): string | undefined {
  return sections.get('client')?.get(name) ?? sections.get('global')?.get(name);
}

function monitorsIn(file: string, sections: Sections): string[] {
  const ofSections = [...sections]
    .filter(([name]) => name.startsWith('mon.'))
    .flatMap(([, settings]) => settings.get('mon_addr') ?? settings.get('public_addr') ?? []);
  const list = settingOf(sections, 'mon_host') ?? ofSections.join(' ');
  // Commas inside of brackets separate the addresses of one monitor.
  const monitors = list.match(/\[v[12]:(?:\[[^\]]*\]|[^\]])*\]|[^\s,;]+/g) ?? [];
  if (monitors.length > 0) return monitors.map((one) => one.replaceAll(/\s/g, ''));
  throw new Failure(
    exitCodes.usage,
    `${plain(file)} names no monitor (mon_host): on a host of Ceph, "ceph config generate-minimal-conf" prints a file that does`,
  );
}

function keyIn(
  file: string,
  sections: Sections,
  wanted: string | undefined,
): Pick<CephLogin, 'secret' | 'user'> {
  const keys = [...sections].flatMap(([name, settings]) => {
    const secret = settings.get('key');
    return name.startsWith('client.') && secret !== undefined
      ? [{ user: name.slice('client.'.length), secret }]
      : [];
  });
  const [only, second] = wanted === undefined ? keys : keys.filter(({ user }) => user === wanted);
  if (only && !second) return only;
  const text =
    keys.length === 0
      ? 'is no keyring of a client: "ceph auth get client.NAME" prints one'
      : `has keys for ${keys.map(({ user }) => user).join(', ')}: choose one with --user`;
  throw new Failure(exitCodes.usage, plain(`${file} ${text}`));
}
