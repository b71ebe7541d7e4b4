const unitMs: Readonly<Record<string, number>> = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };

/**
 * Converts `500ms`, `25s`, `1.5h` or `7d` to milliseconds. Returns undefined for anything else, also for a
 * number without a unit.
 */
export function parseDuration(text: string): number | undefined {
  const match = /^(\d{1,9}(?:\.\d{1,3})?)(ms|s|m|h|d)$/.exec(text);
  const factor = unitMs[match?.[2] ?? ''];
  return factor === undefined ? undefined : Math.round(Number(match?.[1]) * factor);
}

/** The shortest form with one unit, e.g. `90s`, `7d`. */
export function formatDuration(ms: number): string {
  const fitting = Object.entries(unitMs).filter(([, factor]) => ms >= factor && ms % factor === 0);
  const [unit, factor] = fitting.at(-1) ?? ['ms', 1];
  return `${String(ms / factor)}${unit}`;
}

const spans: readonly (readonly [seconds: number, unit: string])[] = [
  [86_400, 'd'],
  [3600, 'h'],
  [60, 'min'],
];

/** Formats a duration, by default rounded down, in one unit: `45 s`, `12 min`, `3 h`, `2 d`. */
export function span(seconds: number, round = Math.floor): string {
  const [factor, unit] = spans.find(([least]) => seconds >= 2 * least) ?? [1, 's'];
  return `${String(round(seconds / factor))} ${unit}`;
}
