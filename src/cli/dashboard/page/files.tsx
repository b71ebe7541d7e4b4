/** Browses the files of a backup, and downloads one. */
import type { VNode } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { size } from '../../output/table.js';
import type { FileList, Query } from '../messages.js';
import { download, pathOf, usePolled } from './client.js';
import { Dialog, DialogButton } from './dialogs.js';
import { Few, Problem } from './parts.js';

/** A backup never changes. */
const REREAD_MS = 3_600_000;
const MOST_FILES = 200;

export function FilesButton({ query }: { query: Query }): VNode {
  return <DialogButton label="Browse files" show={() => <FilesDialog query={query} />} />;
}

interface Download {
  /** The path of the file that is on its way. */
  readonly loading?: string;
  readonly failure?: string;
}

function FilesDialog({ query }: { query: Query }): VNode {
  /** The directories that the user has entered. */
  const [trail, setTrail] = useState<readonly string[]>([]);
  const [{ failure, loading }, setDownload] = useState<Download>({});
  const path = trail.at(-1);
  const goTo = (next: readonly string[]) => {
    setTrail(next);
    setDownload({ ...(loading !== undefined && { loading }) });
  };
  const save = (file: string) => {
    if (loading !== undefined) return;
    setDownload({ loading: file });
    download(pathOf('backup-file', { ...query, path: file }), nameOf(file)).then(
      () => {
        setDownload({});
      },
      (reason: unknown) => {
        setDownload({ failure: (reason as Error).message });
      },
    );
  };
  const enter = (directory: string) => {
    goTo([...trail, directory]);
  };
  const goUp = () => {
    goTo(trail.slice(0, -1));
  };
  return (
    <Dialog
      title={path ?? 'Files of the backup'}
      isWide
      outcome={
        loading === undefined ? (
          <Problem text={failure} />
        ) : (
          <p class="muted">Downloading {nameOf(loading)}…</p>
        )
      }
      buttons={
        <button type="button" disabled={path === undefined} onClick={goUp}>
          Up
        </button>
      }
    >
      <Directory key={path} query={query} path={path} onEnter={enter} onSave={save} />
    </Dialog>
  );
}

interface DirectoryProps {
  readonly query: Query;
  readonly path: string | undefined;
  readonly onEnter: (path: string) => void;
  readonly onSave: (path: string) => void;
}

function Directory({ onEnter, onSave, path, query }: DirectoryProps): VNode {
  const listing = pathOf('backup-files', path === undefined ? query : { ...query, path });
  const { error, value: entries } = usePolled<FileList>(listing, REREAD_MS);
  const [search, setSearch] = useState('');
  const frame = useRef<HTMLDivElement>(null);
  // The button that had the focus is gone. The search would open the keyboard of a phone.
  useLayoutEffect(() => frame.current?.focus(), []);
  const shownName = (own: string) => (path === undefined ? own : nameOf(own));
  const rows = (entries ?? [])
    .filter((entry) => shownName(entry.path).toLowerCase().includes(search.toLowerCase()))
    .map(({ path: own, sizeBytes, type }) => (
      <p key={own}>
        <button
          type="button"
          class="link"
          disabled={!['dir', 'file'].includes(type)}
          onClick={() => {
            (type === 'dir' ? onEnter : onSave)(own);
          }}
        >
          {shownName(own)}
          {type === 'dir' && '/'}
        </button>
        {type !== 'dir' && <span class="muted">{type === 'file' ? size(sizeBytes) : type}</span>}
      </p>
    ));
  const onInput = ({ currentTarget }: { currentTarget: HTMLInputElement }) => {
    setSearch(currentTarget.value);
  };
  const label = 'Search this directory';
  return (
    <div class="files" ref={frame} tabIndex={-1} autofocus>
      <input type="search" aria-label={label} placeholder={label} value={search} onInput={onInput} />
      <Problem text={error} />
      {!entries && error === undefined && <p class="muted">Reading the backup…</p>}
      {entries && rows.length === 0 && (
        <p class="muted">{search === '' ? 'It is empty.' : 'No name matches.'}</p>
      )}
      <Few items={rows} most={MOST_FILES} />
    </div>
  );
}

function nameOf(path: string): string {
  return path.slice(path.lastIndexOf('/') + 1);
}
