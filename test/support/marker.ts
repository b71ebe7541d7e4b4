/** Variables and labels whose values must stay on their host. No name says that its value is a secret. */

export const MARKER = 'm4rk3r7q';

export const MARKED_VARIABLES = {
  SERVICE_ROLE_KEY: MARKER,
  SERVICE_BASE64_APP: MARKER,
  SERVICE_80_KEY: MARKER,
  SERVICE_80_TCP_KEY: MARKER,
  SERVICE_CHECK_HTTP: `/health?key=${MARKER}`,
  SERVICE_CHECK_SCRIPT: `check -p${MARKER}`,
  SERVICE_DSN: `https://${MARKER}@errors.example/1`,
  KONTENA_LB_COOKIE: MARKER,
  DB: `postgres://shop:${MARKER}@db/shop`,
};

export const MARKED_LABELS = {
  DB_PASS: MARKER,
  SERVICE_OF_LABEL: MARKER,
  SERVICE_80_OF_LABEL: MARKER,
  signal: MARKER,
  'caddy.basicauth.bob': MARKER,
  'traefik.http.middlewares.auth.basicauth.users': `bob:${MARKER}`,
  'org.opencontainers.image.source': `https://${MARKER}@git.example/shop`,
  'openebs.note': MARKER,
  'docker-volume-backup.archive-pre': `true ${MARKER}`,
};
