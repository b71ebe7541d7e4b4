/** Messages about what runs on the hosts. */
import type { ListedInventory } from '../../cluster/inventory/inventory.js';
import type { IoSample } from '../../volumes/space/io-query.js';

/** GET /v1/inventory has the containers and local volumes of each host. */
export interface InventoryMessage {
  readonly hosts: readonly ListedInventory[];
}

/** GET /v1/services */
export interface ServicesMessage {
  readonly services: readonly ServiceMessage[];
  readonly routes: readonly RouteMessage[];
}

/** A port that the registrator has registered. */
export interface ServiceMessage {
  readonly name: string;
  readonly id: string;
  /** `address:port`; empty if a policy of the user has written another format. */
  readonly endpoint: string;
  readonly tags: readonly string[];
}

/** A router for Traefik. */
export interface RouteMessage {
  readonly name: string;
  /** Empty for UDP. */
  readonly rule: string;
  readonly container: string;
  /** Name of the container's host. */
  readonly host: string;
  /** False while the container is paused, unhealthy or stopping, and if it has not published the port. */
  readonly isServing: boolean;
}

/** GET /v1/io?volume=NAME */
export interface IoMessage {
  /** Null if no host has the volume mounted. */
  readonly sample: IoSample | null;
}
