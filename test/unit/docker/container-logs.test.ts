import { PassThrough, Readable } from 'node:stream';
import { setImmediate } from 'node:timers/promises';
import { expect, it, onTestFinished, vi } from 'vitest';
import { followLogs, type LogQuery, readLogs } from '../../../src/docker/container-logs.js';
import { asText } from '../../../src/lib/json.js';

const frame = (stream: number, text: string) => {
  const header = Buffer.alloc(8);
  header[0] = stream;
  header.writeUInt32BE(Buffer.byteLength(text), 4);
  return Buffer.concat([header, Buffer.from(text)]);
};
const at = (second: number) => `2026-01-02T03:04:0${String(second)}.000000001Z`;
const query: LogQuery = {
  since: '',
  tail: '',
  follow: false,
  isWanted: () => true,
  nameOf: ({ Id }) => asText(Id),
};

/** Reads the logs of these containers, whose output arrives in these pieces. */
async function read(logs: Readonly<Record<string, readonly Buffer[]>>, more: Partial<LogQuery> = {}) {
  const ask = (path: string) => {
    if (path.startsWith('/containers/json'))
      return Promise.resolve(
        Readable.from([Buffer.from(JSON.stringify(Object.keys(logs).map((Id) => ({ Id }))))]),
      );
    const [, id = ''] = /^\/containers\/([^/]+)\/logs/.exec(path) ?? [];
    return Promise.resolve(Readable.from([...(logs[id] ?? [])], { objectMode: false }));
  };
  const lines = [];
  for await (const line of readLogs(ask, { ...query, ...more }, new AbortController().signal))
    lines.push(line);
  return lines.map(({ container, isError, text }) => `${container}${isError ? '!' : ''} ${text}`);
}

it('lines of several containers are in the order of time', async () => {
  const [one, two] = [
    Buffer.concat([frame(1, `${at(1)} a\n`), frame(2, `${at(3)} c\n`)]),
    frame(1, `${at(2)} b\n`),
  ];
  expect(await read({ one: [one], two: [two] })).toEqual(['one a', 'two b', 'one! c']);
});

it('a line that Docker has split is one line again, also if its frames are split', async () => {
  const all = Buffer.concat([frame(1, `${at(1)} begin `), frame(1, `${at(1)} end\n`)]);
  expect(await read({ one: [all.subarray(0, 11), all.subarray(11, 60), all.subarray(60)] })).toEqual([
    'one begin end',
  ]);
});

it('the output of a terminal has no frames, and can be split inside a character', async () => {
  const output = Buffer.from(`${at(1)} a\r\n${at(2)} é\r\n`);
  expect(await read({ one: [output.subarray(0, -3), output.subarray(-3)] })).toEqual(['one a', 'one é']);
});

it('the last line can lack its end', async () => {
  expect(await read({ one: [frame(1, `${at(1)} a\n${at(2)} b`)] })).toEqual(['one a', 'one b']);
});

it('the reason why a log breaks off is not a line of the container', async () => {
  expect(await read({ one: [frame(1, `${at(1)} a\n${at(2)} b`), frame(3, 'host two is lost\r\n')] })).toEqual(
    ['one a'],
  );
});

it('a log that breaks off is reported, unless its container has none', async () => {
  const onIncomplete = vi.fn();
  const logs = {
    one: [frame(3, 'host two is lost')],
    two: [frame(3, 'configured logging driver does not support reading')],
  };
  await read(logs, { onIncomplete });
  expect(onIncomplete.mock.calls).toEqual([
    ['one', expect.objectContaining({ message: 'host two is lost' })],
  ]);
});

const json = (value: unknown) => Promise.resolve(Readable.from([Buffer.from(JSON.stringify(value))]));

it('a reader that pauses for an hour gets all lines', async () => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  onTestFinished(() => void vi.useRealTimers());
  const log = new PassThrough();
  const ask = (path: string, signal: AbortSignal) => {
    if (path.startsWith('/containers/json')) return json([{ Id: 'one' }]);
    signal.addEventListener('abort', () => log.destroy());
    return Promise.resolve(log);
  };
  const lines = readLogs(ask, query, new AbortController().signal);
  log.write(frame(1, `${at(1)} a\n`));
  await lines.next();
  vi.advanceTimersByTime(3_600_000);
  log.end(frame(1, `${at(2)} b\n`));
  expect(await lines.next()).toMatchObject({ value: { text: 'b' } });
});

/** Follows a container that has ended until it says `last`. Each request for its log gets the next answer. */
async function follow(...answers: readonly Buffer[]) {
  const stopping = new AbortController();
  const [lists, logs] = [[[{ Id: 'one' }]], [...answers]];
  const ask = (path: string) => {
    if (path.includes('/logs')) return Promise.resolve(Readable.from(logs.splice(0, 1)));
    return json(path.startsWith('/containers/json') ? (lists.pop() ?? []) : { State: { Running: false } });
  };
  const texts = [];
  for await (const { text } of followLogs(ask, query, stopping.signal)) {
    texts.push(text);
    if (text === 'last') stopping.abort();
  }
  return texts;
}

it('the last lines of a container arrive if its log breaks off while it ends', async () => {
  expect(await follow(frame(3, 'host two is lost'), frame(1, `${at(1)} last\n`))).toEqual(['last']);
});

it('lines that the engine repeats are shown once, but no line is lost if the clock is set back', async () => {
  const twice = `${at(2)} a\n${at(3)} b\n`.repeat(2);
  expect(await follow(frame(1, `${twice}${at(1)} c\n${at(4)} last\n`))).toEqual(['c', 'a', 'b', 'last']);
});

it('an older line that has arrived meanwhile is shown first, although it has not waited as long', async () => {
  const clock = vi.spyOn(performance, 'now').mockReturnValue(0);
  const stopping = new AbortController();
  onTestFinished(() => {
    clock.mockRestore();
    stopping.abort();
  });
  async function* log() {
    yield frame(1, `${at(2)} newer\n`);
    await setImmediate();
    clock.mockReturnValue(400);
    yield frame(1, `${at(1)} older\n`);
    await setImmediate();
    clock.mockReturnValue(600);
  }
  const ask = (path: string) => {
    if (path.includes('/logs')) return Promise.resolve(Readable.from(log()));
    return json(path.startsWith('/containers/json') ? [{ Id: 'one' }] : { State: { Running: false } });
  };
  expect(await followLogs(ask, query, stopping.signal).next()).toMatchObject({ value: { text: 'older' } });
});
