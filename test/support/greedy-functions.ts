/** Functions that behave like parsers of hostile files, for integration/isolated-module.test.ts. */

export function processId(_variant: string): number {
  return process.pid;
}

export function spin(): boolean {
  return /(a+)+$/.test(`${'a'.repeat(100)}!`);
}

export function fillMemory(): never {
  const kept: Buffer[] = [];
  for (;;) kept.push(Buffer.alloc(2 ** 20, 1));
}

export function repeat(count: number): string {
  return 'x'.repeat(count);
}

export function quoteSecret(): never {
  throw new Error('unexpected hunter2');
}

export function recurse(): number {
  return recurse() + 1;
}

export function exit(): never {
  process.exit(1);
}
