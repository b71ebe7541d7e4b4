/**
 * Impersonates a stopped iSCSI target on the same port, with a different method for each connection. It
 * prints `login` for each login request, `redirected` if an initiator follows a redirect to another port, and
 * `command` if an initiator accepts this program as its target. Node runs this file directly: node
 * false-target.ts PORT USER
 */
import { createServer, type Socket } from 'node:net';

const [port = '', user = ''] = process.argv.slice(2);
const HEADER_BYTES = 48;
const LOGIN_REQUEST = 0x03;
const TRANSIT = 0x80;

/** Stages of a login: 0 security, 1 operational parameters, 3 full feature phase. */
interface Answer {
  readonly stage: number;
  /** The stage to change to. Missing: the current stage continues. */
  readonly next?: number;
  readonly text?: string;
  readonly status?: number;
  /** The answer belongs to no request that was sent. */
  readonly isForeign?: boolean;
}

const end: Answer = { stage: 1, next: 3 };
const challenge = `CHAP_A=5\0CHAP_I=1\0CHAP_C=0x${'1'.repeat(32)}`;
/**
 * The methods of impersonation. Each lists the answers to the first login request, to the second, and so on.
 */
const methods: readonly (readonly (readonly Answer[])[])[] = [
  // Claims that no password is needed.
  [[{ stage: 0, next: 1, text: 'AuthMethod=None' }], [end]],
  // Skips the security stage.
  [[end]],
  // Sends a proof of its identity before the initiator has sent a challenge.
  [[{ stage: 0, next: 1, text: `CHAP_N=t-${user}\0CHAP_R=0x${'0'.repeat(32)}` }], [end]],
  // Ends the security stage in an answer that libiscsi ignores.
  [
    [{ stage: 0, text: 'AuthMethod=CHAP' }],
    [{ stage: 0, text: challenge }],
    [{ stage: 0, next: 1, isForeign: true }, end],
  ],
  // Sends an additional answer before the next request.
  [[{ stage: 0, text: 'AuthMethod=CHAP' }], [{ stage: 0, text: challenge }], [{ stage: 0 }, end]],
  // Redirects the initiator to another port.
  [[{ stage: 0, status: 0x0101, text: `TargetAddress=127.0.0.1:${String(Number(port) + 1)}` }]],
];

function encode(request: Buffer, { stage, next, text = '', status = 0, isForeign = false }: Answer): Buffer {
  const data = Buffer.from(text === '' ? '' : `${text}\0`);
  const answer = Buffer.alloc(HEADER_BYTES + Math.ceil(data.length / 4) * 4);
  answer[0] = 0x23;
  answer[1] = next === undefined ? stage << 2 : TRANSIT | (stage << 2) | next;
  answer.writeUIntBE(data.length, 5, 3);
  request.copy(answer, 8, 8, 14);
  answer.writeUInt16BE(1, 14);
  request.copy(answer, 16, 16, 20);
  if (isForeign) answer[16]! ^= 0xff;
  const command = request.readUInt32BE(24);
  answer.writeUInt32BE(command, 28);
  answer.writeUInt32BE((command + 64) >>> 0, 32);
  answer.writeUInt16BE(status, 36);
  data.copy(answer, HEADER_BYTES);
  return answer;
}

let connections = 0;

function serve(socket: Socket): void {
  const answers = methods[connections++ % methods.length]!;
  let received = Buffer.alloc(0);
  let logins = 0;
  socket.on('error', () => undefined);
  socket.on('data', (bytes: Buffer) => {
    received = Buffer.concat([received, bytes]);
    while (received.length >= HEADER_BYTES) {
      const length = HEADER_BYTES + Math.ceil(received.readUIntBE(5, 3) / 4) * 4;
      if (received.length < length) return;
      const request = received.subarray(0, length);
      received = received.subarray(length);
      const isLogin = (request[0]! & 0x3f) === LOGIN_REQUEST;
      console.log(isLogin ? 'login' : 'command');
      if (isLogin)
        socket.write(Buffer.concat((answers[logins++] ?? [end]).map((answer) => encode(request, answer))));
    }
  });
}

createServer(serve).listen(Number(port), '127.0.0.1', () => {
  console.log('listens');
});
createServer((socket) => {
  console.log('redirected');
  serve(socket);
}).listen(Number(port) + 1, '127.0.0.1');
