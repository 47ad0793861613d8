// Shows the output of a grain, or the log of the daemon on a node.
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { problemOf, send, type ShownProblem, withQuery } from '../api/client';
import { linesOf, repeat } from '../api/streams';
import { followsLog, isVisible } from '../live/connection';
import { useRead } from '../live/resource';
import { Search } from '../parts/fields';
import { Card, Empty, Loaded } from '../parts/layout';
import { Command, ProblemNote } from '../parts/text';
import { scrapctl } from '../text/command';
import { clock, dayAndClock } from '../text/format';

const [FIRST_LINES, KEPT_LINES, LATEST_LINES, LINE_LENGTH] = [500, 2000, 8, 4000];
const [RECONNECT_MS, READ_LIMIT_MS] = [3000, 20_000];
// eslint-disable-next-line no-control-regex -- these are the escape sequences of terminals
const ESCAPES = /\x1b\[[0-9;?]*[a-zA-Z]|\r$/g;

interface Line {
  id: number;
  time?: string;
  text: string;
}

let linesRead = 0;

function parse(raw: string): Line {
  const [start = '', time] = /^(?:(\d{4}-\d\d-\d\dT[\d:.]+Z)|-) /.exec(raw) ?? [];
  const text = raw.slice(start.length).replace(ESCAPES, '');
  return {
    id: linesRead++,
    time: time && !Number.isNaN(Date.parse(time)) ? time : undefined,
    text: text.length > LINE_LENGTH ? `${text.slice(0, LINE_LENGTH)}…` : text,
  };
}

function Lines({ lines }: { lines: Line[] }) {
  return lines.map(({ id, time, text }) => (
    <div key={id}><time title={time && dayAndClock(time)}>{time && clock(time)}</time><bdi>{text}</bdi></div>
  ));
}

export function LatestOutput({ name }: { name: string }) {
  const read = useRead(async () => {
    const url = withQuery(`/v1/grains/${name}/logs`, { tail: LATEST_LINES, timestamps: true });
    const text = await (await send(new Request(url), READ_LIMIT_MS)).text();
    return text.split('\n').filter(Boolean).map(parse);
  }, [name]);
  return (
    <Card title="Latest output" aside={<a href={`/ui/grains/${name}/logs`}>Open the log</a>}>
      <Loaded from={read}>
        {(lines) => (lines.length > 0 ? <div class="log"><Lines lines={lines} /></div> : <Empty>No output yet.</Empty>)}
      </Loaded>
    </Card>
  );
}

function useFollowed(url: string) {
  const [lines, setLines] = useState<Line[]>();
  const [problem, setProblem] = useState<ShownProblem>();
  const [missing, setMissing] = useState<string | null>(null);
  const isWanted = isVisible.value;
  useEffect(() => {
    if (!isWanted) return;
    followsLog.value = true;
    const stop = repeat(async (signal) => {
      try {
        const response = await send(new Request(url, { signal }));
        setProblem(undefined);
        setMissing(response.headers.get('x-scrap-missing'));
        setLines((before) => before ?? []);
        // Each response begins with the newest lines again.
        let all: Line[] = [];
        for await (const more of linesOf(response)) setLines((all = [...all, ...more.map(parse)].slice(-KEPT_LINES)));
      } catch (error) {
        if (!signal.aborted) setProblem(problemOf(error));
      }
    }, RECONNECT_MS);
    return () => {
      stop();
      followsLog.value = false;
    };
  }, [url, isWanted]);
  return { lines, problem, missing };
}

export function Log({ kind, name }: { kind: 'grains' | 'nodes'; name: string }) {
  const timestamps = kind === 'grains' || undefined;
  const { lines, problem, missing } = useFollowed(withQuery(`/v1/${kind}/${name}/logs`, {
    tail: FIRST_LINES, follow: true, timestamps,
  }));
  const [filter, setFilter] = useState('');
  const shown = lines?.filter((it) => it.text.toLowerCase().includes(filter.toLowerCase()));

  const box = useRef<HTMLDivElement>(null);
  const isAtEnd = useRef(true);
  useLayoutEffect(() => {
    if (isAtEnd.current) box.current?.scrollTo(0, box.current.scrollHeight);
  }, [lines, filter]);
  const onScroll = ({ currentTarget: it }: { currentTarget: HTMLElement }) =>
    (isAtEnd.current = it.scrollHeight - it.scrollTop - it.clientHeight < 30);

  return (
    <section class="card">
      <header>
        <Search label="Filter the lines" value={filter} onInput={setFilter} />
        <div class="aside"><Command text={scrapctl(kind === 'nodes' && 'node', 'logs', name, '--follow')} /></div>
      </header>
      {problem && <ProblemNote problem={problem} />}
      {missing && <p class="remark warn">The lines on {missing} are missing, because there is no response.</p>}
      <div class="log full" ref={box} onScroll={onScroll} tabIndex={0} role="region" aria-label="Log">
        {shown && <Lines lines={shown} />}
        {shown?.length === 0 && <p class="dim">{filter ? 'No line matches.' : 'No output yet.'}</p>}
      </div>
    </section>
  );
}
