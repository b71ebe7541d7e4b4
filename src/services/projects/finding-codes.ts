import type { CodeList } from '../../lib/finding-codes.js';

declare module '../../lib/finding-codes.js' {
  interface CodeLists {
    readonly projects: typeof codes;
  }
}

export const codes = {
  'project-down': {
    means: 'a protected project does not work',
    command: 'snapshot rollback -p PROJECT --at NAME',
    onlyIf: 'an update has caused it',
  },
  'project-paths-changed': {
    means: 'a path leads to another place now',
    command: 'project accept PROJECT',
    onlyIf: 'you have changed it',
  },
  'container-missing': { means: 'a protected project has lost a container', command: 'docker compose up -d' },
  'container-restarting': {
    means: 'an unprotected application keeps restarting',
    command: 'docker stop NAME',
  },
  'volume-replaced': {
    means: 'an empty volume has replaced one in the trash',
    command: 'volume restore ID --replace',
  },
  'volume-gone': {
    means: 'an empty volume has replaced one that is gone',
    command: 'project accept PROJECT',
    onlyIf: 'you need no backup of it',
  },
  'volume-unused': {
    means: 'a new place has replaced protected data',
    command: 'snapshot rollback -p PROJECT --keep-data',
    onlyIf: 'the last update has caused it',
  },
  'file-deleted': {
    means: 'a file of a protected project is gone',
    command: 'project repair PROJECT',
  },
  'database-replaced': {
    means: 'a database in a new place has replaced protected data',
    command: 'snapshot rollback -p PROJECT --keep-data',
    onlyIf: 'the last update has caused it',
  },
  'project-renamed': {
    means: 'the former name of a project is still protected',
    command: 'project unprotect PROJECT',
  },
  'project-stray-copy': {
    means: 'a second host has containers of a project',
    command: 'docker compose -p PROJECT down',
  },
  'project-protection-lost': {
    means: 'a project is not protected on its new host',
    command: 'project protect PROJECT',
  },
  'update-without-snapshot': {
    means: 'an update has no snapshot of its data',
    command: 'snapshot create -p PROJECT',
    onlyIf: 'the project works',
  },
  'snapshot-unusable': {
    means: 'a rollback could not use a snapshot',
    command: 'snapshot rm -p PROJECT NAME',
    onlyIf: 'you do not need it',
  },
  'gap-replaced-volume': {
    means: 'data is no longer in an openebs volume',
    command: 'project protect PROJECT',
  },
  'gap-new-database': { means: 'a database in a new place has no undo', command: 'project protect PROJECT' },
  'gap-running-database': { means: 'backups read a running database', command: 'project protect PROJECT' },
  'gap-borrowed-volume': {
    means: "a project writes to another one's volume",
    command: 'volume update NAME -o backup=daily:7',
  },
  'gap-untrusted-path': {
    means: 'root has not accepted a path',
    command: 'project protect PROJECT --keep PATH',
    onlyIf: 'you have named the path',
  },
  'gap-not-backed-up': {
    means: 'no backup has a volume, file or variable',
    command: 'project protect PROJECT --exclude NAME',
    onlyIf: 'you can do without it',
  },
  'gap-unparsed-file': { means: 'a Compose file cannot be parsed', noCommand: 'correct or delete the file' },
  'retirement-unfinished': { means: 'a host has not finished leaving', command: 'cluster leave' },
  'project-operation': { informs: 'an operation of a project runs, or has failed' },
} as const satisfies CodeList;
