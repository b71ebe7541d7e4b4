/** Browses the files of a backup, and downloads one. */
import type { VNode } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { size } from '../../output/table.js';
import type { FileList, Query } from '../messages.js';
import { download, pathOf, usePolled } from './client.js';
import { Few, Problem } from './parts.js';

/** A backup never changes. */
const REREAD_MS = 3_600_000;
const MOST_FILES = 200;

export function FilesButton({ query }: { query: Query }): VNode {
  const [isOpen, setOpen] = useState(false);
  const toggle = () => {
    setOpen(!isOpen);
  };
  return (
    <>
      <button onClick={toggle}>Browse files</button>
      {isOpen && <FilesDialog query={query} onClose={toggle} />}
    </>
  );
}

function FilesDialog({ query, onClose }: { query: Query; onClose: () => void }): VNode {
  const dialog = useRef<HTMLDialogElement>(null);
  /** The directories that the user has entered. */
  const [trail, setTrail] = useState<readonly string[]>([]);
  useLayoutEffect(() => dialog.current?.showModal(), []);
  const path = trail.at(-1);
  return (
    <dialog ref={dialog} class="wide" aria-label="Files of the backup" onClose={onClose}>
      <h2>{path ?? 'Files of the backup'}</h2>
      <Directory
        key={path}
        query={query}
        path={path}
        onEnter={(next) => {
          setTrail([...trail, next]);
        }}
      />
      <div class="buttons">
        <button
          disabled={path === undefined}
          onClick={() => {
            setTrail(trail.slice(0, -1));
          }}
        >
          Up
        </button>
        <button onClick={() => dialog.current?.close()}>Close</button>
      </div>
    </dialog>
  );
}

interface DirectoryProps {
  readonly query: Query;
  readonly path: string | undefined;
  readonly onEnter: (path: string) => void;
}

function Directory({ onEnter, path, query }: DirectoryProps): VNode {
  const listing = pathOf('backup-files', path === undefined ? query : { ...query, path });
  const { error, value: entries } = usePolled<FileList>(listing, REREAD_MS);
  const [{ loading, failure }, setDownload] = useState({ loading: '', failure: '' });
  if (!entries)
    return error === undefined ? <p class="muted">Reading the backup…</p> : <Problem text={error} />;
  const save = (file: string) => {
    setDownload({ loading: file, failure: '' });
    download(pathOf('backup-file', { ...query, path: file }), nameOf(file)).then(
      () => {
        setDownload({ loading: '', failure: '' });
      },
      (reason: unknown) => {
        setDownload({ loading: '', failure: (reason as Error).message });
      },
    );
  };
  const rows = entries.map(({ path: own, sizeBytes, type }) => (
    <p key={own}>
      <button
        class="link"
        disabled={!['dir', 'file'].includes(type) || loading !== ''}
        onClick={() => {
          (type === 'dir' ? onEnter : save)(own);
        }}
      >
        {path === undefined ? own : nameOf(own)}
        {type === 'dir' && '/'}
      </button>
      {type !== 'dir' && (
        <span class="muted">
          {loading === own ? 'downloading…' : type === 'file' ? size(sizeBytes) : type}
        </span>
      )}
    </p>
  ));
  return (
    <div class="files">
      {rows.length === 0 ? <p class="muted">It is empty.</p> : <Few items={rows} most={MOST_FILES} />}
      <Problem text={failure} />
    </div>
  );
}

function nameOf(path: string): string {
  return path.slice(path.lastIndexOf('/') + 1);
}
