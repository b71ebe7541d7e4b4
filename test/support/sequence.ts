import { test } from 'vitest';

type Work = () => Promise<void>;

/**
 * Returns a `test` for tests that build on each other, because their state takes too long to make twice. A
 * test that is selected alone first does the work of the earlier ones in its sequence.
 */
export function createSequence(): (title: string, work: Work) => void {
  const notBegun: Work[] = [];
  return (title, work) => {
    notBegun.push(work);
    test(title, async () => {
      while (notBegun.includes(work)) await notBegun.shift()!();
    });
  };
}
