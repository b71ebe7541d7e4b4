/** Reads small files of this host through a job, because the plugin does not see the directories of users. */
import path from 'node:path';
import type { Ctx } from '../../../context.js';
import { type Jobs, MissingSourceError } from '../../../dataplane/jobs/jobs.js';
import { AppError } from '../../../errors.js';
import type { SavedFile } from '../../projects/manifest.js';

/** Files with their content. */
export interface ReadFiles {
  readonly files: readonly SavedFile[];
  /** The paths of those that did not fit. */
  readonly tooLarge: readonly string[];
}

/**
 * Prints a line for each regular file: its number, then mode, owner and group of it and of its directory, and its bytes in hexadecimal
 * or `-`. An error begins with the number, too. The arguments are the limit for all bytes, and the number of files.
 */
const READER = `
my ($left, $count) = @ARGV;
for my $number (grep { -f "/host/file-$_" } 0 .. $count - 1) {
    open my $file, '<', "/host/file-$number" or die "$number: $!\\n";
    defined read $file, my $bytes, $left + 1 or die "$number: $!\\n";
    my $fits = length $bytes <= $left;
    $left -= length $bytes if $fits;
    my @rights = map { (stat "/host/$_-$number")[2, 4, 5] } qw(file directory);
    print join(' ', $number, @rights, $fits ? unpack('H*', $bytes) : '-'), "\\n";
}`;

/** Reads the regular files among these absolute paths, and skips all others. The engine follows symbolic links as the host would. */
export async function readHostFiles(
  ctx: Ctx,
  jobs: Jobs,
  paths: readonly string[],
  maxBytes: number,
): Promise<ReadFiles> {
  if (paths.length === 0) return { files: [], tooLarge: [] };
  const chunks: Buffer[] = [];
  const mounts = paths.flatMap((file, number) => [
    { source: file, target: `/host/file-${String(number)}`, isReadOnly: true },
    { source: path.dirname(file), target: `/host/directory-${String(number)}`, isReadOnly: true },
  ]);
  try {
    const { code, errors } = await jobs.run(ctx, {
      name: 'project-files',
      command: ['perl', '-e', READER, String(maxBytes), String(paths.length)],
      mounts,
      capabilities: ['DAC_READ_SEARCH'],
      onOutput: (chunk) => chunks.push(chunk),
    });
    if (code !== 0) throw unreadableError(errors.join(' '), paths);
  } catch (reason) {
    const missing = reason instanceof MissingSourceError ? reason.source : null;
    const others = paths.filter((file) => file !== missing && path.dirname(file) !== missing);
    if (others.length === paths.length) throw reason;
    return readHostFiles(ctx, jobs, others, maxBytes);
  }
  const lines = Buffer.concat(chunks).toString().split('\n').slice(0, -1);
  const found = lines.map((line) => parseLine(line, paths));
  return {
    files: found.filter(({ copy }) => copy !== null),
    tooLarge: found.filter(({ copy }) => copy === null).map((file) => file.path),
  };
}

function unreadableError(text: string, paths: readonly string[]): AppError {
  const [, number, cause = text] = /^(\d+): (.*)/.exec(text) ?? [];
  const file = paths[Number(number)] ?? 'a file';
  return new AppError('conflict', `cannot read ${file} (${cause}): let root on its host read it`);
}

function parseLine(line: string, paths: readonly string[]): SavedFile {
  const [number, ...words] = line.split(' ');
  const file = paths[Number(number)] ?? '';
  const rightsAt = (at: number) => ({
    mode: Number(words[at]) & 0o777,
    uid: Number(words[at + 1]),
    gid: Number(words[at + 2]),
  });
  const hex = words[6] ?? '';
  const base64 = Buffer.from(hex, 'hex').toString('base64');
  return {
    path: file,
    realPath: file,
    copy: hex === '-' ? null : { ...rightsAt(0), base64, directory: rightsAt(3) },
  };
}
