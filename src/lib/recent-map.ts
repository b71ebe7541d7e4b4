/** A map with a limited number of entries: it forgets those that were set the longest ago. */
export class RecentMap<K, V> extends Map<K, V> {
  readonly #limit: number;

  constructor(limit: number) {
    super();
    this.#limit = limit;
  }

  override set(key: K, value: V): this {
    this.delete(key);
    super.set(key, value);
    // Check the size first: finding the oldest entry is slow after many deletions.
    if (this.size <= this.#limit) return this;
    const [oldest] = this.keys() as Iterable<K>;
    this.delete(oldest as K);
    return this;
  }
}
