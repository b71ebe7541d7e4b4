/** Reads a page as a person does. */
import type { Locator } from 'playwright-core';
import { expect } from 'vitest';

export const WAIT_MS = 90_000;

/** Waits for a text without a reload, so the page must update by itself. */
export async function shows(part: Locator, wanted: RegExp | string): Promise<void> {
  const read = async () => (await part.allInnerTexts()).join(' ').replaceAll(/\s+/g, ' ');
  await expect.poll(read, { timeout: WAIT_MS, interval: 300 }).toMatch(wanted);
}
