/** Plots the reads and writes of a volume, from the moment at which its view was opened. */
import type { VNode } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import uPlot from 'uplot';
import type { AnswerOf } from '../../../admin/contract.js';
import { size } from '../../output/table.js';
import { pathOf, usePolled } from './client.js';
import { Problem } from './parts.js';

type Sample = NonNullable<AnswerOf<'GET', '/v1/io'>['sample']>;
type Counter = 'reads' | 'writes' | 'readBytes' | 'writtenBytes';

/** The growth of each counter in a second. */
interface Rate extends Record<Counter, number> {
  readonly atSeconds: number;
}

const EVERY_MS = 1000;
const SHOWN_SECONDS = 60;
const HEIGHT = 180;
/** These colours fit both the light and the dark page. */
const [READ, WRITE, TEXT, GRID] = ['#3b82f6', '#d97706', '#7d8796', '#8882'];

/** Shows the current rates and their plot. */
export function LiveIo({ volume }: { volume: string }): VNode {
  const { value, error } = usePolled<AnswerOf<'GET', '/v1/io'>>(pathOf('io', { volume }), EVERY_MS);
  const rates = useRates(value?.sample ?? null);
  const now = rates.at(-1);
  if (error !== undefined) return <Problem text={error} />;
  if (value?.sample === null) return <p class="card muted">No container uses this volume now.</p>;
  const describe = (bytes: Counter, requests: Counter) =>
    now ? `${size(now[bytes])}/s, ${String(now[requests])} IOPS` : '…';
  return (
    <div class="card">
      <p class="legend">
        <span style={{ '--tone': READ }}>Read {describe('readBytes', 'reads')}</span>
        <span style={{ '--tone': WRITE }}>Write {describe('writtenBytes', 'writes')}</span>
      </p>
      <Plot rates={rates} />
    </div>
  );
}

function useRates(sample: Sample | null): readonly Rate[] {
  const [rates, setRates] = useState<readonly Rate[]>([]);
  const last = useRef<Sample | null>(null);
  useEffect(() => {
    const rate = last.current && sample && rateBetween(last.current, sample);
    last.current = sample;
    setRates((before) => (rate ? [...before.slice(-SHOWN_SECONDS), rate] : []));
  }, [sample]);
  return rates;
}

/** Null if the volume has changed its host or device, or if that plugin has restarted. */
function rateBetween(before: Sample, now: Sample): Rate | null {
  const seconds = (now.atMs - before.atMs) / 1000;
  if (now.source !== before.source || seconds <= 0) return null;
  const rateOf = (counter: Counter) => Math.max(0, Math.round((now[counter] - before[counter]) / seconds));
  return {
    atSeconds: now.atMs / 1000,
    reads: rateOf('reads'),
    writes: rateOf('writes'),
    readBytes: rateOf('readBytes'),
    writtenBytes: rateOf('writtenBytes'),
  };
}

function Plot({ rates }: { rates: readonly Rate[] }): VNode {
  const frame = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(null);
  useEffect(() => {
    const element = frame.current;
    if (!element) return undefined;
    const created = new uPlot(optionsFor(element.clientWidth), [[], [], []], element);
    plot.current = created;
    const resizing = new ResizeObserver(() => {
      created.setSize({ width: element.clientWidth, height: HEIGHT });
    });
    resizing.observe(element);
    return () => {
      resizing.disconnect();
      created.destroy();
    };
  }, []);
  useEffect(() => {
    const nowSeconds = rates.at(-1)?.atSeconds ?? 0;
    plot.current?.setData([
      rates.map((rate) => rate.atSeconds - nowSeconds),
      rates.map((rate) => rate.readBytes),
      rates.map((rate) => rate.writtenBytes),
    ]);
  }, [rates]);
  return <div ref={frame} class="plot" role="img" aria-label="Bytes per second in the last minute" />;
}

function optionsFor(width: number): uPlot.Options {
  const axis = { stroke: TEXT, grid: { stroke: GRID, width: 1 }, ticks: { show: false } };
  const line = (stroke: string) => ({ stroke, fill: `${stroke}22`, width: 2, points: { show: false } });
  const powersOfTwo = Array.from({ length: 40 }, (_, exponent) => 2 ** exponent);
  return {
    width,
    height: HEIGHT,
    legend: { show: false },
    cursor: { show: false },
    scales: {
      x: { time: false, range: [-SHOWN_SECONDS, 0] },
      y: { range: (_plot, _min, max) => [0, Math.max(2 ** 16, 1.1 * max)] },
    },
    axes: [
      {
        ...axis,
        size: 28,
        incrs: [10, 20, 30],
        values: (_plot, all) => all.map((at) => (at === 0 ? 'now' : `${String(at)} s`)),
      },
      {
        ...axis,
        size: 76,
        incrs: powersOfTwo,
        values: (_plot, all) => all.map((bytes) => (bytes === 0 ? '0' : `${size(bytes)}/s`)),
      },
    ],
    series: [{}, line(READ), line(WRITE)],
  };
}
