/**
 * Says whether Traefik 3.7 accepts a JSON document as a `.yml` file of its file provider. Written without the
 * policy's code, and compared with the real program. It is stricter than Traefik: it also refuses what labels
 * must not set, every Go template, shapes that Traefik silently drops, and raw characters that YAML reads as
 * line breaks.
 */

export interface Field {
  /** `map`: any names, each an `item`. `list`: objects, each an `item`. `texts`: a list of texts. */
  readonly kind:
    'text' | 'boolean' | 'integer' | 'duration' | 'texts' | 'anything' | 'object' | 'map' | 'list';
  /** The first version of Traefik 3 that knows the name. */
  readonly since: string;
  /** The object may be empty, or `true`. */
  readonly isSwitch: boolean;
  /** By name in lower case. */
  readonly fields: ReadonlyMap<string, Field>;
  readonly item?: Field;
}

const strategy = 'depth:i excludedips[] ipv6subnet:i@3.2';
const criterion = `sourcecriterion{ipstrategy{${strategy}} requestheadername requesthost:b}`;
const auth = 'users[] usersfile realm removeheader:b headerfield';
const clientTls = 'ca cert key insecureskipverify:b';
const issuer = 'country:b province:b locality:b organization:b commonname:b serialnumber:b domaincomponent:b';
const router = 'entrypoints[] middlewares[] service rule rulesyntax priority:i';
const routerTls = 'options certresolver domains[N]{main sans[]}';

/**
 * `[]` texts, `[N]` objects, `:b` boolean, `:i` integer, `:d` duration, `:a` anything, `?` switch, `*` any
 * name, `@` since.
 */
const notation = `
http{
  routers{*{${router} tls?{${routerTls}} observability@3.3{accesslogs:b metrics:b tracing:b traceverbosity@3.5}}}
  services{*{middlewares[]@3.7 loadbalancer{
    servers[N]{url weight:i preservepath:b@3.4} strategy@3.4 passhostheader:b serverstransport responseforwarding{flushinterval:d}
    sticky?{cookie?{name secure:b httponly:b samesite maxage:i path@3.3 domain@3.4}}
    healthcheck{scheme mode path method status:i port:i interval:d unhealthyinterval:d@3.5 timeout:d hostname followredirects:b
      headers{*}}
    passivehealthcheck@3.6{failurewindow:d maxfailedattempts:i}}}}
  middlewares{*{
    addprefix{prefix} stripprefix{prefixes[] forceslash:b} stripprefixregex{regex[]} replacepath{path}
    replacepathregex{regex replacement} chain{middlewares[]} redirectregex{regex replacement permanent:b}
    redirectscheme{scheme port permanent:b} contenttype?{autodetect:b} grpcweb{alloworigins[]}
    ipallowlist{sourcerange[] rejectstatuscode:i ipstrategy?{${strategy}}} ipwhitelist{sourcerange[] ipstrategy?{${strategy}}}
    basicauth{${auth}} digestauth{${auth}}
    forwardauth{address tls{${clientTls} caoptional:b} trustforwardheader:b authresponseheaders[] authresponseheadersregex
      authrequestheaders[] addauthcookiestoresponse[] headerfield@3.2 forwardbody:b@3.3 maxbodysize:i@3.3
      preservelocationheader:b@3.3 preserverequestmethod:b@3.4 maxresponsebodysize:i@3.6.9 authsigninurl@3.7}
    ratelimit{average:i period:d burst:i ${criterion} redis@3.4{endpoints[] username password db:i poolsize:i minidleconns:i
      maxactiveconns:i readtimeout:d writetimeout:d dialtimeout:d tls{${clientTls}}}}
    inflightreq{amount:i ${criterion}}
    buffering{maxrequestbodybytes:i memrequestbodybytes:i maxresponsebodybytes:i memresponsebodybytes:i retryexpression}
    circuitbreaker{expression checkperiod:d fallbackduration:d recoveryduration:d responsecode:i}
    compress?{excludedcontenttypes[] includedcontenttypes[] minresponsebodybytes:i encodings[]@3.2 defaultencoding@3.0.2}
    errors{status[] service query statusrewrites@3.4{*:i} errorrequestheaders[]@3.6.15}
    retry{attempts:i initialinterval:d timeout:d@3.7 maxrequestbodybytes:i@3.7 status[]@3.7 disableretryonnetworkerror:b@3.7
      retrynonidempotentmethod:b@3.7}
    encodedcharacters@3.7{allowencodedslash:b allowencodedbackslash:b allowencodednullcharacter:b allowencodedsemicolon:b
      allowencodedpercent:b allowencodedquestionmark:b allowencodedhash:b}
    passtlsclientcert{pem:b info{notafter:b notbefore:b sans:b serialnumber:b subject{${issuer} organizationalunit:b}
      issuer{${issuer}}}}
    headers{customrequestheaders{*} customresponseheaders{*} sslproxyheaders{*} allowedhosts[] hostsproxyheaders[]
      accesscontrolallowcredentials:b accesscontrolallowheaders[] accesscontrolallowmethods[] accesscontrolalloworiginlist[]
      accesscontrolalloworiginlistregex[] accesscontrolexposeheaders[] accesscontrolmaxage:i addvaryheader:b stsseconds:i
      stsincludesubdomains:b stspreload:b forcestsheader:b framedeny:b customframeoptionsvalue contenttypenosniff:b
      browserxssfilter:b custombrowserxssvalue contentsecuritypolicy contentsecuritypolicyreportonly@3.1 publickey referrerpolicy
      permissionspolicy featurepolicy isdevelopment:b sslredirect:b ssltemporaryredirect:b sslhost sslforcehost:b}
    plugin{*:a}}}}
tcp{
  routers{*{${router} tls?{passthrough:b ${routerTls}}}}
  services{*{loadbalancer{servers[N]{address tls:b} serverstransport terminationdelay:i proxyprotocol?{version:i}
    healthcheck?@3.6{port:i send expect interval:d unhealthyinterval:d timeout:d}}}}
  middlewares{*{inflightconn{amount:i} ipallowlist{sourcerange[]} ipwhitelist{sourcerange[]}}}}
udp{routers{*{entrypoints[] service}} services{*{loadbalancer{servers[N]{address}}}}}
tls{stores{default{defaultgeneratedcert{resolver domain{main sans[]}}}}}`;

const kinds: Record<string, Field['kind']> = {
  ':b': 'boolean',
  ':i': 'integer',
  ':d': 'duration',
  ':a': 'anything',
  '[]': 'texts',
};

/** Takes words from the front, up to the brace that closes this object. */
function readObject(words: string[], since: string, isSwitch = false): Field {
  const fields = new Map<string, Field>();
  for (let word = words.shift(); word && word !== '}'; word = words.shift()) {
    const [, name, mark, version] = /^([\w*]+)([^@]*)@?(.*)$/.exec(word)!;
    fields.set(name!, readField(words, mark!, version === '' ? since : version!));
  }
  const item = fields.get('*');
  return item
    ? { kind: 'map', since, isSwitch, fields: new Map(), item }
    : { kind: 'object', since, isSwitch, fields };
}

function readField(words: string[], mark: string, since: string): Field {
  const plain = { since, isSwitch: false, fields: new Map<string, Field>() };
  if (words[0] !== '{') return { ...plain, kind: kinds[mark] ?? 'text' };
  words.shift();
  const object = readObject(words, since, mark === '?');
  return mark === '[N]' ? { ...plain, kind: 'list', item: object } : object;
}

/**
 * Everything that labels may set, as the file names it: `servers` is a list, and labels have `server`
 * instead.
 */
export const traefikTable: Field = readObject(notation.match(/[{}]|[^\s{}]+/g)!, '3.0');

/** The reasons why Traefik would refuse a file with this text. Empty if it accepts the file. */
export function refusalsOf(text: string): string[] {
  let document: unknown;
  try {
    document = JSON.parse(text);
  } catch (error) {
    return [`not JSON: ${String(error)}`];
  }
  if (!isObject(document)) return ['the document is not an object'];
  return [...checkSource(text), ...checkMembers(traefikTable, document, '')];
}

/** Traefik runs the text as a Go template and then parses it as YAML. */
function* checkSource(text: string): Generator<string> {
  if (text.includes('{{')) yield '{{ starts a Go template';
  const raw = /[\x7f-\x9f\u2028\u2029\ufffe\uffff\p{Surrogate}]/u.exec(text)?.[0];
  if (raw) yield `YAML refuses or changes U+${raw.charCodeAt(0).toString(16)} unless it is escaped`;
  const open: Set<string>[] = [];
  for (const [token, quoted, colon] of text.matchAll(/("[^"\\]*(?:\\.[^"\\]*)*")(\s*:)?|[{}]/g)) {
    if (token === '{') open.push(new Set());
    else if (token === '}') open.pop();
    else yield* checkQuoted(quoted!, colon, open.at(-1)!);
  }
}

function* checkQuoted(quoted: string, colon: string | undefined, siblings: Set<string>): Generator<string> {
  const shown = quoted.slice(0, 60);
  if (/\\(ud[89a-f]|\/)/i.test(quoted.replaceAll('\\\\', '')))
    yield `${shown}: YAML refuses escaped surrogates and slashes`;
  if (!colon) return;
  if (Array.from(quoted + colon).length > 1025 || /[\r\n]/.test(colon))
    yield `${shown}: YAML needs the colon on the same line, within 1024 characters`;
  const key = JSON.parse(quoted) as string;
  if (siblings.has(key)) yield `${shown}: duplicate key`;
  siblings.add(key);
}

const isObject = (value: unknown): value is Record<string, unknown> =>
  typeof value === 'object' && value !== null && !Array.isArray(value);

const isScalar = (value: unknown): value is string | number | boolean => typeof value !== 'object';

function* check(field: Field, value: unknown, path: string): Generator<string> {
  if (field.kind === 'anything') yield* checkPlugin(value, path);
  else if (field.kind === 'list') yield* checkList(field.item!, value, path);
  else if (field.kind === 'object' || field.kind === 'map') yield* checkObject(field, value, path);
  else if (!accepts[field.kind](value))
    yield `${path}: not valid as ${field.kind}: ${JSON.stringify(value).slice(0, 60)}`;
  else yield* checkPoolSize(value, path);
}

/**
 * Traefik allocates the pool at once. If that panics, it applies no file until it restarts. The upper limit
 * is ours.
 */
function* checkPoolSize(value: unknown, path: string): Generator<string> {
  if (/\/ratelimit\/redis\/poolsize$/i.test(path) && (Number(value) < 0 || Number(value) > 1e6))
    yield `${path}: a negative or huge size makes Traefik panic`;
}

function* checkObject(field: Field, value: unknown, path: string): Generator<string> {
  // Any text is valid at a switch: empty or `true` is on, the rest is off.
  if (field.isSwitch && isScalar(value)) return;
  if (!isObject(value)) yield `${path}: not an object`;
  else if (!field.isSwitch && Object.values(value).every((member) => member === null))
    yield `${path}: cannot be a standalone element`;
  else yield* checkMembers(field, value, path);
}

function* checkList(item: Field, value: unknown, path: string): Generator<string> {
  if (!Array.isArray(value)) yield `${path}: not a list`;
  else for (const [index, one] of value.entries()) yield* checkItem(item, one, `${path}[${String(index)}]`);
}

/** An item of a map or a list may be empty. Only the item is in error then, not the file. */
function* checkItem(item: Field, value: unknown, path: string): Generator<string> {
  yield* item.kind === 'object' && isObject(value)
    ? checkMembers(item, value, path)
    : check(item, value, path);
}

function* checkMembers(field: Field, object: Record<string, unknown>, parent: string): Generator<string> {
  for (const [name, value] of Object.entries(object)) {
    const path = `${parent}/${name.slice(0, 60)}`;
    const known = field.fields.get(name.toLowerCase());
    if (value === null) continue;
    if (field.item) yield* checkItem(field.item, value, path);
    else if (!known) yield `${path}: unknown, or labels must not set it`;
    // `default` is the name of a store: an item of a map in Traefik.
    else yield* name === 'default' ? checkItem(known, value, path) : check(known, value, path);
  }
}

/** Traefik joins lists with ║, and takes any text that begins with it for such a list. */
function* checkPlugin(value: unknown, path: string): Generator<string> {
  if (typeof value === 'string' && value.startsWith('║')) yield `${path}: a text must not begin with ║`;
  if (Array.isArray(value)) yield* checkPluginList(value, path);
  if (!isObject(value)) return;
  for (const [name, member] of Object.entries(value)) {
    if (name === '' || /^\[.*\]$/s.test(name))
      yield `${path}: the name "${name}" is empty or looks like an index`;
    yield* checkPlugin(member, `${path}/${name}`);
  }
}

function* checkPluginList(items: unknown[], path: string): Generator<string> {
  if (items.every(isObject)) for (const item of items) yield* checkPlugin(item, path);
  else if (!items.every(isScalar)) yield `${path}: a list must have only objects, or only plain values`;
  else if (!items.some((item) => typeof item === 'string') && new Set(items.map(goKindOf)).size > 1)
    yield `${path}: a list must not mix booleans, numbers and huge numbers`;
}

const goKindOf = (value: unknown) =>
  typeof value === 'number' && value >= 2 ** 63 ? 'unsigned' : typeof value;

const limit = 2n ** 63n;
const isInteger = (text: string) => /^[+-]?\d+$/.test(text) && BigInt(text) >= -limit && BigInt(text) < limit;

const nanoseconds: Record<string, number> = {
  ns: 1,
  us: 1e3,
  µs: 1e3,
  μs: 1e3,
  ms: 1e6,
  s: 1e9,
  m: 6e10,
  h: 36e11,
};

/** Seconds, or the form of Go's `time.ParseDuration`. Too many seconds overflow without an error. */
function isDuration(text: string): boolean {
  if (isInteger(text)) return true;
  if (!/^[+-]?((\d+(\.\d*)?|\.\d+)([nuµμm]?s|m|h))+$/.test(text)) return false;
  let total = 0n;
  for (const [, whole, fraction, unit] of text.matchAll(/(\d*)(\.\d*)?([nuµμm]?s|m|h)/g)) {
    const size = nanoseconds[unit!]!;
    total += BigInt(whole!) * BigInt(size) + BigInt(Math.floor(Number(`0${fraction ?? ''}`) * size));
  }
  return total < limit || (total === limit && text.startsWith('-'));
}

const asText = (test: (text: string) => boolean) => (value: unknown) =>
  isScalar(value) && test(String(value));

const accepts = {
  text: isScalar,
  boolean: asText((text) => /^([01tfTF]|true|True|TRUE|false|False|FALSE)$/.test(text)),
  integer: asText(isInteger),
  duration: asText(isDuration),
  texts: (value: unknown) => (Array.isArray(value) ? value.every(isScalar) : isScalar(value)),
};
