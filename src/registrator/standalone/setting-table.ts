/**
 * The settings of the stand-alone registrator by name, each with its default and description. `npm run docs`
 * writes them to the table in docs/settings.md.
 */
export const settings = {
  LOG_LEVEL: ['info', 'Log level: debug, info, warn, error, fatal or silent'],
  NODE_ID: ['', 'Name of this host in the registry; empty: the ID of its Docker engine'],
  HOST_NAME: [
    '',
    "First part of the IDs of services; empty: the host's name as reported by the Docker engine",
  ],
  INSTANCE: [
    'registrator',
    'Name of this registrator, to distinguish it from others on the same host and from the registrator in the plugin',
  ],
  DOCKER_SOCKET: [
    '/var/run/docker.sock',
    "Docker's socket; mount its directory, so that the registrator survives a restart of Docker",
  ],
  ADDRESS: [
    '',
    "Address that is registered for published ports; empty: the host's first address that is not loopback",
  ],
  ETCD_ENDPOINTS: [
    '',
    'URLs of etcd, separated by commas; none: do not use etcd; empty: http://127.0.0.1:2379, but no etcd if CONSUL_ADDRESS is set',
  ],
  ETCD_CA_FILE: ['', 'CA certificate of etcd'],
  ETCD_CERT_FILE: ['', 'Client certificate for etcd'],
  ETCD_KEY_FILE: ['', 'Key of the client certificate'],
  ETCD_USER: ['', 'User name for etcd'],
  ETCD_PASSWORD_FILE: ['', 'File with the password of ETCD_USER'],
  CONSUL_ADDRESS: ['', 'Consul agent, for example http://127.0.0.1:8500 or unix:///path; empty: none'],
  CONSUL_TAKE_OVER: [
    'no',
    'yes: update or remove the services that gliderlabs/registrator has registered at Consul for this host',
  ],
  CONSUL_TOKEN_FILE: ['', 'File with the token for Consul'],
  CONSUL_HTTP_TOKEN: [
    '',
    'Token for Consul; anybody with access to Docker can read it, so prefer CONSUL_TOKEN_FILE',
  ],
  CONSUL_CA_FILE: ['', 'CA certificate of Consul'],
  CONSUL_CERT_FILE: ['', 'Client certificate for Consul'],
  CONSUL_KEY_FILE: ['', 'Key of the client certificate for Consul'],
  POLICIES: [
    '',
    'Built-in policies that run with their defaults, separated by commas; own: only your policies; none: no policies; empty: objects and services, or only services if etcd is not used',
  ],
  SERVICES: [
    '',
    'Options of the policy services, for example {"tags":"prod"}; a file services.json overrides them',
  ],
  POLICY_DIR: ['/etc/openebs/policies', 'Directory of your policies and their configuration'],
  RUN_DIR: [
    '',
    'Directory for the files for Traefik, and for notes that survive a restart; empty: openebs beside DOCKER_SOCKET; none: write no files',
  ],
  AT_STOP: [
    'hand-over',
    'What happens to the registrations at SIGTERM: hand-over (keys in etcd stay for the duration of LEASE, services at Consul until the registrator starts again) or withdraw (the registrator removes all)',
  ],
  LEASE: ['30s', 'How long registrations survive a killed registrator, 5s to 1h'],
  RESYNC: ['5m', 'How often the registrator checks all objects, even without events, 10s to 1d'],
  LISTEN: [
    '127.0.0.1:9464',
    'Address that serves /metrics, /healthz, /readyz and /v1/registry; none: do not serve them',
  ],
} as const satisfies Record<string, readonly [fallback: string, description: string]>;

/** The name of a setting, as an environment variable. */
export type SettingName = keyof typeof settings;
