/**
 * First in, first out. `shift` of an array with 100,000 entries takes a millisecond, because it moves all of
 * them.
 */
export class Queue<T> {
  #entries: T[] = [];
  #first = 0;

  get size(): number {
    return this.#entries.length - this.#first;
  }

  /** The oldest entry. */
  get first(): T | undefined {
    return this.#entries[this.#first];
  }

  push(entry: T): void {
    this.#entries.push(entry);
  }

  removeFirst(): void {
    if (this.size === 0) return;
    this.#first += 1;
    if (this.#first * 2 < this.#entries.length) return;
    this.#entries = this.#entries.slice(this.#first);
    this.#first = 0;
  }
}
