/** One port of a container, as the policy `services` registers it. */
export interface RegisteredService {
  readonly id: string;
  readonly name: string;
  readonly address: string;
  /** The port at `address`. */
  readonly port: number;
  /** The port inside the container. */
  readonly exposedPort: number;
  readonly protocol: string;
  readonly tags: readonly string[];
  readonly attributes: Readonly<Record<string, string>>;
  /** What defines a check for Consul. No other backend gets it. */
  readonly checks: Readonly<Record<string, string>>;
}
