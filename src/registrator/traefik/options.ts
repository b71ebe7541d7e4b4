/**
 * The options that labels may set, with their types. Traefik refuses a whole file for one unknown name or
 * wrong type.
 *
 * Source: the reference of Traefik 3.7 for its Docker provider, and the types of each release from 2.11.0 to
 * 3.7.9. The tests compare this table with real versions of Traefik.
 */
import type { Version } from './versions.js';

/** The options of one object, by name. */
export type Fields = Readonly<Record<string, OptionType>>;

/** The type of an option, and the releases of Traefik that know it. */
export type OptionType = {
  /**
   * The first release of Traefik that knows the option. It is last in the list, after the patch releases of
   * older lines that also know it.
   */
  readonly since?: readonly Version[];
  /**
   * True if requests are as safe without the option. Then it is left out where it is unclear whether Traefik
   * knows it.
   */
  readonly isDispensable?: boolean;
  /** The first version in which this group is a switch. */
  readonly switchSince?: Version;
} & (
  | {
      /**
       * `texts`: separated by commas. `ignored`: only files may set it, so Traefik ignores the label. `any`:
       * a plugin's options. `poolSize`: a small integer, because Traefik crashes with a negative or huge one.
       */
      readonly kind: 'text' | 'texts' | 'boolean' | 'integer' | 'poolSize' | 'duration' | 'ignored' | 'any';
    }
  /** A `switch` is a group that `true` turns on without any of its options. */
  | { readonly kind: 'group' | 'switch'; readonly fields: Fields }
  /** The user chooses the names in a `map`. A `list` has `[0]`, `[1]` and so on. */
  | { readonly kind: 'map' | 'list'; readonly of: OptionType }
);

const [text, texts, boolean, integer, duration, ignored] = [
  { kind: 'text' },
  { kind: 'texts' },
  { kind: 'boolean' },
  { kind: 'integer' },
  { kind: 'duration' },
  { kind: 'ignored' },
] as const;
const group = (fields: Fields): OptionType => ({ kind: 'group', fields });
const onOff = (fields: Fields): OptionType => ({ kind: 'switch', fields });
const mapOf = (of: OptionType): OptionType => ({ kind: 'map', of });

/** Several options of one type. */
const all = (type: OptionType, names: string): Fields =>
  Object.fromEntries(names.split(' ').map((name) => [name, type]));
const since = (releases: string, fields: Fields): Fields =>
  Object.fromEntries(
    Object.entries(fields).map(([name, type]) => [name, { ...type, since: releases.split(' ') }]),
  );
const dispensable = (type: OptionType): OptionType => ({ ...type, isDispensable: true });

const domain = group({ main: text, sans: texts });
const routerTls = { options: text, certResolver: text, domains: { kind: 'list', of: domain } } as const;
const router = {
  entryPoints: texts,
  middlewares: texts,
  service: text,
  rule: text,
  priority: integer,
  ...since('3.0', { ruleSyntax: text }),
};

const httpRouter = group({
  ...router,
  tls: onOff(routerTls),
  ...since('3.3', {
    observability: group({
      ...all(boolean, 'accessLogs metrics tracing'),
      ...since('3.5', { traceVerbosity: text }),
    }),
  }),
  ...all(ignored, 'parentRefs defaultRule'),
});

const cookie = onOff({
  name: text,
  secure: boolean,
  httpOnly: boolean,
  sameSite: text,
  ...since('3.0', { maxAge: integer }),
  ...since('3.3', { path: text }),
  ...since('3.4', { domain: text }),
});

const httpService = group({
  loadBalancer: group({
    server: group({
      ...all(text, 'url scheme port'),
      ...since('3.0', { weight: integer }),
      ...since('3.4', { preservePath: boolean }),
    }),
    passHostHeader: boolean,
    serversTransport: text,
    responseForwarding: group({ flushInterval: duration }),
    sticky: onOff({ cookie }),
    healthCheck: group({
      ...all(text, 'scheme path method hostname'),
      port: integer,
      interval: duration,
      timeout: duration,
      followRedirects: boolean,
      headers: mapOf(text),
      ...since('3.0', { mode: text, status: integer }),
      ...since('3.5', { unhealthyInterval: duration }),
    }),
    ...since('3.4', { strategy: text }),
    ...since('3.6', { passiveHealthCheck: group({ failureWindow: duration, maxFailedAttempts: integer }) }),
  }),
  ...since('3.7', { middlewares: texts }),
  ...all(ignored, 'weighted mirroring failover highestRandomWeight'),
});

const ipStrategy = { depth: integer, excludedIPs: texts, ...since('3.2', { ipv6Subnet: integer }) };
const allowList = { sourceRange: texts, ipStrategy: onOff(ipStrategy) };
const sourceCriterion = group({
  ipStrategy: group(ipStrategy),
  requestHeaderName: text,
  requestHost: boolean,
});
const clientTls = { ...all(text, 'ca cert key'), insecureSkipVerify: boolean };
const passwords = group({ users: texts, removeHeader: boolean, ...all(text, 'usersFile realm headerField') });
const certificateName = all(
  boolean,
  'country province locality organization commonName serialNumber domainComponent',
);

const forwardAuth = group({
  ...all(text, 'address authResponseHeadersRegex'),
  ...all(texts, 'authResponseHeaders authRequestHeaders'),
  tls: group({ ...clientTls, caOptional: boolean }),
  trustForwardHeader: boolean,
  ...since('3.0', { addAuthCookiesToResponse: texts }),
  ...since('3.2', { headerField: text }),
  ...since('3.3', { forwardBody: boolean, maxBodySize: integer, preserveLocationHeader: boolean }),
  ...since('3.4', { preserveRequestMethod: boolean }),
  ...since('2.11.38 3.6.9', { maxResponseBodySize: dispensable(integer) }),
  ...since('3.7', { authSigninURL: text }),
});

const redis = group({
  endpoints: texts,
  username: text,
  password: text,
  tls: group(clientTls),
  db: integer,
  ...all({ kind: 'poolSize' }, 'poolSize minIdleConns maxActiveConns'),
  ...all(duration, 'readTimeout writeTimeout dialTimeout'),
});

const headers = group({
  ...all(mapOf(text), 'customRequestHeaders customResponseHeaders sslProxyHeaders'),
  ...all(texts, 'allowedHosts hostsProxyHeaders accessControlAllowHeaders accessControlAllowMethods'),
  ...all(texts, 'accessControlAllowOriginList accessControlAllowOriginListRegex accessControlExposeHeaders'),
  ...all(integer, 'accessControlMaxAge stsSeconds'),
  ...all(boolean, 'accessControlAllowCredentials addVaryHeader stsIncludeSubdomains stsPreload'),
  ...all(boolean, 'forceSTSHeader frameDeny contentTypeNosniff browserXssFilter isDevelopment'),
  ...all(boolean, 'sslRedirect sslTemporaryRedirect sslForceHost'),
  ...all(text, 'customFrameOptionsValue customBrowserXSSValue contentSecurityPolicy publicKey'),
  ...all(text, 'referrerPolicy permissionsPolicy featurePolicy sslHost'),
  ...since('3.1', { contentSecurityPolicyReportOnly: text }),
});

const encoded = 'Slash BackSlash NullCharacter Semicolon Percent QuestionMark Hash';

const httpMiddleware = group({
  addPrefix: group({ prefix: text }),
  stripPrefix: group({ prefixes: texts, forceSlash: boolean }),
  stripPrefixRegex: group({ regex: texts }),
  replacePath: group({ path: text }),
  replacePathRegex: group({ regex: text, replacement: text }),
  chain: group({ middlewares: texts }),
  redirectRegex: group({ regex: text, replacement: text, permanent: boolean }),
  redirectScheme: group({ scheme: text, port: text, permanent: boolean }),
  contentType: { ...onOff({ autoDetect: boolean }), switchSince: '3.0' },
  ipAllowList: group({ ...allowList, ...since('3.0', { rejectStatusCode: integer }) }),
  ipWhiteList: group(allowList),
  basicAuth: passwords,
  digestAuth: passwords,
  forwardAuth,
  headers,
  rateLimit: group({
    average: integer,
    period: duration,
    burst: integer,
    sourceCriterion,
    ...since('3.4', { redis }),
  }),
  inFlightReq: group({ amount: integer, sourceCriterion }),
  buffering: group({
    ...all(integer, 'maxRequestBodyBytes memRequestBodyBytes maxResponseBodyBytes memResponseBodyBytes'),
    retryExpression: text,
  }),
  circuitBreaker: group({
    expression: text,
    ...all(duration, 'checkPeriod fallbackDuration recoveryDuration'),
    ...since('3.0', { responseCode: integer }),
  }),
  compress: onOff({
    excludedContentTypes: texts,
    minResponseBodyBytes: integer,
    ...since('3.0', { includedContentTypes: texts }),
    ...since('3.0.2', { defaultEncoding: dispensable(text) }),
    ...since('3.2', { encodings: texts }),
  }),
  errors: group({
    status: texts,
    service: text,
    query: text,
    ...since('3.4', { statusRewrites: mapOf(integer) }),
    ...since('2.11.44 3.6.15', { errorRequestHeaders: texts }),
  }),
  retry: group({
    attempts: integer,
    initialInterval: duration,
    ...since('3.7', { timeout: duration, maxRequestBodyBytes: integer, status: texts }),
    ...since('3.7', all(boolean, 'disableRetryOnNetworkError retryNonIdempotentMethod')),
  }),
  passTLSClientCert: group({
    pem: boolean,
    info: group({
      ...all(boolean, 'notAfter notBefore sans serialNumber'),
      subject: group({ ...certificateName, organizationalUnit: boolean }),
      issuer: group(certificateName),
    }),
  }),
  plugin: mapOf({ kind: 'any' }),
  ...since('3.0', { grpcWeb: group({ allowOrigins: texts }) }),
  ...since('3.7', { encodedCharacters: group(all(boolean, encoded.replaceAll(/\w+/g, 'allowEncoded$&'))) }),
});

const tcpService = group({
  loadBalancer: group({
    server: group({ port: text, address: ignored, ...since('3.0', { tls: boolean }) }),
    terminationDelay: integer,
    proxyProtocol: onOff({ version: integer }),
    ...since('3.0', { serversTransport: text }),
    ...since('3.6', {
      healthCheck: onOff({
        port: integer,
        send: text,
        expect: text,
        ...all(duration, 'interval unhealthyInterval timeout'),
      }),
    }),
  }),
  weighted: ignored,
});

const tcpMiddleware = group({
  inFlightConn: group({ amount: integer }),
  ...all(group({ sourceRange: texts }), 'ipAllowList ipWhiteList'),
});

const udpService = group({
  loadBalancer: group({ server: group({ port: text, address: ignored }) }),
  weighted: ignored,
});

const defaultStore = group({
  defaultGeneratedCert: group({ resolver: text, domain }),
  defaultCertificate: ignored,
});

/** Everything after `traefik.` */
export const options: Fields = {
  enable: boolean,
  docker: group({ network: text, lbSwarm: boolean, allowNonRunning: boolean }),
  http: group({
    routers: mapOf(httpRouter),
    services: mapOf(httpService),
    middlewares: mapOf(httpMiddleware),
    serversTransports: ignored,
  }),
  tcp: group({
    routers: mapOf(group({ ...router, tls: onOff({ ...routerTls, passthrough: boolean }) })),
    services: mapOf(tcpService),
    middlewares: mapOf(tcpMiddleware),
    serversTransports: ignored,
  }),
  udp: group({ routers: mapOf(group({ entryPoints: texts, service: text })), services: mapOf(udpService) }),
  tls: group({ stores: group({ default: defaultStore }) }),
};
