import { describe, expect, it } from 'vitest';
import {
  joinConditions,
  matchesGlob,
  parsePlacement,
  parsePlacementDefaults,
} from '../../../src/lib/placement.js';

describe('the placement of a volume', () => {
  it('is null if neither options nor defaults request one', () => {
    expect(parsePlacement({ size: '1G' }, [])).toBeNull();
    expect(parsePlacement({ strategy: 'local', constraint: ' ' }, [{}])).toBeNull();
  });

  it('comes from the volume, then from the host, then from the cluster', () => {
    const defaults = [
      parsePlacementDefaults('strategy=binpack'),
      parsePlacementDefaults('strategy=spread constraint=disk==ssd'),
    ];
    expect(parsePlacement({}, defaults)).toMatchObject({
      strategy: 'binpack',
      constraints: [{ key: 'disk' }],
    });
    expect(parsePlacement({ strategy: 'random', constraint: 'rack==1' }, defaults)).toMatchObject({
      strategy: 'random',
      constraints: [{ key: 'rack' }],
    });
    expect(parsePlacement({ node: 'web' }, defaults)).toMatchObject({
      node: 'web',
      strategy: 'local',
      constraints: [],
    });
  });

  it("accepts the syntax of Docker's classic Swarm", () => {
    // Docker splits an option at its first "=".
    const options = joinConditions({
      'constraint:disk': '=ssd',
      'constraint:rack!': '3',
      'affinity:volume': '=db',
      size: '1G',
    });
    expect(options).toEqual({ constraint: 'disk==ssd,rack!=3', affinity: 'volume==db', size: '1G' });
  });
});

it.each([
  [
    { strategy: 'spred' },
    'option strategy: "spred" is not allowed; allowed: local, spread, binpack, random; did you mean spread?',
  ],
  [{ affinity: 'volume!=x,'.repeat(33) }, 'option affinity: 33 conditions are too many; allowed: 32'],
  [{ constraint: 'disk' }, 'option constraint: "disk" is not allowed; allowed: KEY==VALUE or KEY!=VALUE'],
  [{ constraint: 'disk==/s.*/' }, 'option constraint: "disk==/s.*/" is not allowed'],
  [{ affinity: 'web' }, 'option affinity: "web" is not allowed'],
  [{ affinity: 'pod==web' }, 'option affinity: there is no kind "pod"; allowed: volume==NAME'],
])('%j is rejected, and the error lists what is allowed', (options, message) => {
  expect(() => parsePlacement(options, [])).toThrow(message);
});

it('defaults can have several conditions', () => {
  const defaults = parsePlacementDefaults('constraint=disk==ssd constraint=zone==a');
  expect(defaults).toEqual({ constraint: 'disk==ssd,zone==a' });
});

it.each(['spread', 'size=1G', 'strategy=', 'strategy=fast', 'strategy=spread strategy=local'])(
  'the default %s is rejected',
  (text) => {
    expect(() => parsePlacementDefaults(text)).toThrow('not allowed');
  },
);

it.each([
  ['web*', 'web-1', true],
  ['*b*1', 'web-1', true],
  ['w?b', 'WEB', true],
  ['w?b', 'wb', false],
  ['web', 'web-1', false],
  ['*a*b', 'xaxb', true],
  ['', '', true],
  ['*', '', true],
])('the pattern %j matches the text %j: %s', (pattern, text, expected) => {
  expect(matchesGlob(pattern, text)).toBe(expected);
});

it('a pattern with many stars takes no exponential time', () => {
  expect(matchesGlob('*a'.repeat(100) + 'b', 'a'.repeat(10_000))).toBe(false);
});
