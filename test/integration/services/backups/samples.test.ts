/** Today's code lists the backups that each released format has made (test/formats/README.md). */
import { expect, it } from 'vitest';
import { resticHostOf, tagsOf } from '../../../../src/services/backups/format.js';
import { SnapshotList } from '../../../../src/services/backups/restic/snapshot-list.js';
import { filesOf } from '../../../formats/samples.js';

it.each(['87e67408', '6464414f'])(
  'the backups of commit %s are complete, and keep all their tags',
  (commit) => {
    const types = Array.from(filesOf(commit, 'backups/*/snapshot.json').values(), (content) => {
      const { hostname, tags } = JSON.parse(String(content)) as { hostname: string; tags: string[] };
      const list = new SnapshotList();
      list.add(content);
      const backup = list.backups()[0]!;
      expect(backup.incomplete).toBeUndefined();
      expect(resticHostOf(backup)).toBe(hostname);
      expect(tagsOf(backup).toSorted()).toEqual(
        tags.filter((tag) => !/^(files=|(no-)?sparse-list$)/.test(tag)).toSorted(),
      );
      return backup.type;
    });
    expect(new Set(types)).toEqual(new Set(['volume', 'project', 'directory']));
  },
);
