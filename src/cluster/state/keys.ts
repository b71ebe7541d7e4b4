/** The keys of the core in shared state. Other files must take them from here. Each service has its own. */
const root = '/openebs';

export const keys = {
  root: `${root}/`,
  cluster: `${root}/cluster`,
  /** State backups omit the keys below this prefix, because restoring their old values would do harm. */
  transient: `${root}/transient/`,
  /** How many members the plugin's own etcd must have. */
  formation: `${root}/formation`,
  /** What each host reports about its member of etcd. */
  peer: (node: string) => `${root}/peers/${node}`,
  peers: `${root}/peers/`,
  /** Which member of etcd a host must run. */
  duty: (node: string) => `${root}/duties/${node}`,
  duties: `${root}/duties/`,
  /** Lock with a lease: only its holder may add, promote or remove members of etcd. */
  manager: `${root}/manager`,
  /** The teardown of the cluster. While this key exists, no volume is created or attached. */
  teardown: `${root}/teardown`,
  /** A host has finished its part of the teardown. */
  finishedTeardown: (node: string) => `${root}/finished-teardowns/${node}`,
  finishedTeardowns: `${root}/finished-teardowns/`,
  /**
   * Lock with a lease: a host needs it to restart a healthy etcd member for a new image, new settings or a
   * new CA.
   */
  memberRestart: `${root}/member-restart`,
  /** All keys about rotations of the certificate authority. */
  authority: `${root}/authority/`,
  /** The rotation that is in progress. */
  rotation: `${root}/authority/rotation`,
  /** The last rotation step that a host has completed. A host without this key is still joining. */
  rotationProgress: (node: string) => `${root}/authority/hosts/${node}`,
  allRotationProgress: `${root}/authority/hosts/`,
  /** A joining host has received the current authority, but has not written its `rotationProgress` yet. */
  pendingJoin: (node: string) => `${root}/authority/pending-joins/${node}`,
  pendingJoins: `${root}/authority/pending-joins/`,
  joinToken: (id: string) => `${root}/tokens/${id}`,
  joinTokens: `${root}/tokens/`,
  /**
   * Labels and drain state that users have set for a host. Users can change both while the host is
   * unavailable.
   */
  nodeSettings: (node: string) => `${root}/settings/${node}`,
  allNodeSettings: `${root}/settings/`,
  /** Default placement of volumes. */
  placement: `${root}/placement`,
  /**
   * Which containers a host has. Only the plugin writes here: `docker volume rm` relies on it. It belongs to
   * no lease, because a host that is switched off keeps its containers.
   */
  inventory: (node: string) => `${root}/inventory/${node}`,
  inventories: `${root}/inventory/`,
  /** Each write asks all hosts to report their containers again. */
  inventoryRequest: `${root}/inventory-request`,
  /** Lock with a lease: a host creates a container with this name through the Docker API of the cluster. */
  containerName: (name: string) => `${root}/container-names/${name}`,
  /**
   * The former hosts of containers that were removed through the Docker API of the cluster. Many names share
   * one key.
   */
  formerContainers: (number: number) => `${root}/former-containers/${String(number)}`,
  node: (node: string) => `${root}/nodes/${node}`,
  nodes: `${root}/nodes/`,
  /** The name of a host that was removed while records of volumes still refer to it. */
  formerNode: (node: string) => `${root}/former-nodes/${node}`,
  formerNodes: `${root}/former-nodes/`,
  alive: (node: string) => `${root}/alive/${node}`,
  allAlive: `${root}/alive/`,
  /** Exists while a second host with the same node ID runs, such as a clone. */
  duplicateNode: (node: string) => `${root}/duplicate-nodes/${node}`,
  duplicateNodes: `${root}/duplicate-nodes/`,
  /** The key contains the name, so the host that creates the key reserves the name. */
  volume: (name: string) => `${root}/volumes/${name}`,
  volumes: `${root}/volumes/`,
  /** The record of a deleted volume that can still be restored. Several can have had the same name. */
  deletedVolume: (volumeId: string) => `${root}/trash/${volumeId}`,
  trash: `${root}/trash/`,
  /** Says when and why a volume was purged from the trash before its time. */
  earlyDeletion: (volumeId: string) => `${root}/early-deletions/${volumeId}`,
  earlyDeletions: `${root}/early-deletions/`,
  /** A user has removed the volume while its data was out of reach. No host adopts that data by itself. */
  givenUpVolume: (volumeId: string) => `${root}/given-up-volumes/${volumeId}`,
  target: (volumeId: string) => `${root}/targets/${volumeId}`,
  targets: `${root}/targets/`,
  /** Marks the ID of a volume in a shared pool as in use, as the key of its target does for other volumes. */
  sharedVolume: (volumeId: string) => `${root}/shared-volumes/${volumeId}`,
  attachment: (volumeId: string) => `${root}/attachments/${volumeId}`,
  attachments: `${root}/attachments/`,
  /** An operation, until it has ended and cleaned up. */
  operation: (id: string) => `${root}/operations/unfinished/${id}`,
  unfinishedOperations: `${root}/operations/unfinished/`,
  /**
   * The record of an operation that has ended. It has its own prefix, so that listing the running operations
   * does not read all results.
   */
  operationResult: (id: string) => `${root}/operations/results/${id}`,
  operationResults: `${root}/operations/results/`,
  operations: `${root}/operations/`,
  /** A pool in a Ceph, with its key. */
  cephPool: (name: string) => `${root}/ceph-pools/${name}`,
  cephPools: `${root}/ceph-pools/`,
  /** The URLs that the plugin calls to report to its users. */
  notification: (kind: string) => `${root}/notifications/${kind}`,
  notifications: `${root}/notifications/`,
  eviction: (node: string, volumeId: string) => `${root}/evictions/${node}/${volumeId}`,
  evictions: `${root}/evictions/`,
  evictionsOf: (node: string) => `${root}/evictions/${node}/`,
  event: (node: string, time: string, sequence: string) => `${root}/events/${node}/${time}-${sequence}`,
  /** The value that one registrator (`owner`) wants for a key. That key can be anywhere in etcd. */
  proposal: (key: string, owner: string) => `${root}/registry/proposals/${encodeURIComponent(key)}/${owner}`,
  proposalsOf: (key: string) => `${root}/registry/proposals/${encodeURIComponent(key)}/`,
  proposals: `${root}/registry/proposals/`,
  /** Marks a key that more than one registrator has proposed. */
  sharedKey: (key: string) => `${root}/registry/shared/${encodeURIComponent(key)}`,
  sharedKeys: `${root}/registry/shared/`,
  registry: `${root}/registry/`,
  /**
   * Below `root`, the registrator's policies may write only to `objects` (what exists on each host),
   * `services`, `vsms` (the targets of volumes) and `routes` (for Traefik, by instance of the policy).
   */
  objects: `${root}/objects/`,
  services: `${root}/services/`,
  vsms: `${root}/vsms/`,
  routes: `${root}/traefik/`,
  routesOf: (instance: string) => `${root}/traefik/${instance}/`,
  /** Configurations of policies, by policy and instance. Users write them. */
  policies: `${root}/policies/`,
  events: `${root}/events/`,
  eventsOf: (node: string) => `${root}/events/${node}/`,
} as const;
