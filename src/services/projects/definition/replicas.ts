/**
 * Remembers the replicas that a service has just lost. Each takes its own time to stop, so a capture in the
 * middle of a `down` looks like one after a user has scaled the service down. Only what follows tells the two
 * apart.
 */
import { inDependencyOrder, type SavedContainer } from '../../../docker/saved-container.js';
import type { Definition } from '../model/definition.js';
import { settledContainers } from '../updates/former-containers.js';
import { UPDATE_MS } from '../updates/rule.js';

interface Removal {
  readonly container: SavedContainer;
  /** In ms since 1970. */
  readonly atMs: number;
}

export class RemovedReplicas {
  /** By project. */
  readonly #removals = new Map<string, readonly Removal[]>();

  /** Call it when one definition has replaced another. */
  note(former: Definition, next: Definition): void {
    const recent = this.#recent(next.project);
    const known = [...former.containers, ...recent.map(({ container }) => container)];
    const staying = settledContainers(next);
    const isKnown = ({ id }: SavedContainer) => known.some((one) => one.id === id);
    const isReplaced = ({ name }: SavedContainer) => staying.some((one) => one.name === name);
    // A new container shows that Compose has decided about the number of replicas.
    const isUndecided = (container: SavedContainer) => {
      const siblings = staying.filter(({ service }) => service === container.service);
      return siblings.length > 0 && siblings.every(isKnown) && !isReplaced(container);
    };
    const fresh = settledContainers(former).map((container) => ({ container, atMs: Date.now() }));
    const removals = [...recent, ...fresh].filter(({ container }) => isUndecided(container));
    if (removals.length > 0) this.#removals.set(next.project, removals);
    else this.#removals.delete(next.project);
  }

  /**
   * Returns the stored definition with the replicas that were not scaled away: their service has lost its
   * other containers too, or gets a new one with their name.
   */
  addTo(stored: Definition, present: readonly SavedContainer[]): Definition {
    const returning = this.#recent(stored.project)
      .map(({ container }) => container)
      .filter(
        ({ name, service }) =>
          present.some((one) => one.name === name) || !present.some((one) => one.service === service),
      );
    if (returning.length === 0) return stored;
    return { ...stored, containers: inDependencyOrder([...stored.containers, ...returning]) };
  }

  #recent(project: string): Removal[] {
    return (this.#removals.get(project) ?? []).filter(({ atMs }) => Date.now() - atMs < UPDATE_MS);
  }
}
