/** Describes metrics that each scrape reads from existing statistics. */

/** The values of one part, for example of one pool. A metric without a value is absent, rather than zero. */
export type Values = Readonly<Record<string, number | boolean | undefined>>;

/** Metrics that have the same parts. */
export interface MetricGroup<Source> {
  /** Identifies the part in the samples. Missing: the group has only one part. */
  readonly label?: string;
  /**
   * Help by name. A name that ends in `_total` is a counter, any other a gauge. Counters start at 0 with each
   * process.
   */
  readonly metrics: Readonly<Record<string, string>>;
  /** Values by part. Their names are those of the metrics, without `prefix` and `_total`. */
  read(source: Source): Readonly<Record<string, Values | undefined>>;
  readonly prefix: string;
}

/** Returns a group that reads this source, whatever a scrape gives it. */
export function readingFrom<Source>(source: Source, group: MetricGroup<Source>): MetricGroup<unknown> {
  return { ...group, read: () => group.read(source) };
}

/** Converts the statistics of each part to its values. */
export function mapped<T>(
  given: Readonly<Record<string, T>> | undefined,
  convert: (value: T) => Values,
): Record<string, Values> {
  return Object.fromEntries(Object.entries(given ?? {}).map(([name, value]) => [name, convert(value)]));
}
