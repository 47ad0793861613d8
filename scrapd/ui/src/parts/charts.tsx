// The usage of a grain or a node over time.
import { useEffect, useRef, useState } from 'preact/hooks';
import { api, body } from '../api/client';
import type { Schemas } from '../api/types';
import { useRead } from '../live/resource';
import { isDark } from '../shell/theme';
import { bytesOf, dayAndClock, size } from '../text/format';
import { Segments } from './fields';
import { Card, Loaded } from './layout';

const RANGES = { '2h': '2 h', '2d': '2 d', '90d': '90 d' };
type Range = keyof typeof RANGES;

interface Amounts {
  cpu?: number | null;
  memory?: string | null;
  disk?: string | null;
}

interface ChartProps {
  title: string;
  usage: Schemas['UsageView'];
  values: (number | null)[];
  range: Range;
  now?: number;
  limit?: number;
  reserved?: number;
  format: (value: number) => string;
}

function Chart({ title, usage, values, range, now, limit, reserved, format }: ChartProps) {
  const box = useRef<HTMLDivElement>(null);
  const [pointed, setPointed] = useState<number | null>(null);
  const timeAt = (at: number) => Date.parse(usage.start) + at * usage.stepMs;
  const known = values.filter((it) => it !== null);
  const peak = Math.max(0, ...known);
  useEffect(() => {
    const stop = new AbortController();
    void import('./plot').then(({ plot }) => {
      if (box.current && !stop.signal.aborted) plot(box.current, values, peak * 1.15 || 1, setPointed, stop.signal);
    });
    return () => stop.abort();
  }, [usage, isDark.value]);
  const shown = pointed === null ? now : values[pointed];
  const summary = known.length > 0 ? `Peak ${format(peak)}` : 'No measurements yet';
  return (
    <figure>
      <figcaption>
        <span class="label">{title}</span>
        <span>
          <b>{shown == null ? '–' : format(shown)}</b>{!!limit && <span class="dim"> of {format(limit)}</span>}
          {!!reserved && reserved !== limit && <span class="dim">, {format(reserved)} reserved</span>}
        </span>
      </figcaption>
      <div class="axis">{pointed === null ? summary : dayAndClock(timeAt(pointed))}</div>
      <div class="plot" ref={box} role="img" aria-label={`${title} in the last ${RANGES[range]}. ${summary}`} />
      <div class="axis"><span>{values.length > 0 && dayAndClock(timeAt(0)).slice(0, -3)}</span><span>now</span></div>
    </figure>
  );
}

interface UsageProps {
  kind: 'grains' | 'nodes';
  name: string;
  now?: Amounts | null;
  limits: Amounts;
  reserved?: Amounts;
}

export function UsageCharts({ kind, name, now, limits, reserved }: UsageProps) {
  const [range, setRange] = useState<Range>('2h');
  const read = () => body(api.GET(`/v1/${kind}/{name}/usage`, { params: { path: { name }, query: { range } } }));
  const reading = useRead(read, [kind, name, range], { everyMs: 30_000 });
  const millis = (cores?: number | null) => (cores == null ? undefined : cores * 1000);
  const bytes = (amount?: string | null) => (amount ? bytesOf(amount) : undefined);
  const cores = (value: number) => `${Number((value / 1000).toFixed(value < 100 ? 3 : 2))}`;
  const ranges = (
    <Segments label="Period" value={range} onChange={setRange} choices={Object.entries(RANGES) as [Range, string][]} />
  );
  return (
    <Card title="Usage" aside={ranges}>
      <Loaded from={reading}>
        {(usage) => (
          <div class="charts">
            <Chart title="CPU cores" {...{ usage, range }} values={usage.cpuMillis} format={cores}
              now={millis(now?.cpu)} limit={millis(limits.cpu)} reserved={millis(reserved?.cpu)} />
            <Chart title="Memory" {...{ usage, range }} values={usage.memoryBytes} format={size}
              now={bytes(now?.memory)} limit={bytes(limits.memory)} reserved={bytes(reserved?.memory)} />
            <Chart title="Storage" {...{ usage, range }} values={usage.storageBytes} format={size}
              now={bytes(now?.disk)} limit={bytes(limits.disk)} reserved={bytes(reserved?.disk)} />
          </div>
        )}
      </Loaded>
    </Card>
  );
}
