// Shows what the API forecasts for the loss of a node or a zone. It says "would", and never looks like an outage.
import { useEffect, useRef } from 'preact/hooks';
import { useLocation } from 'preact-iso';
import { withQuery } from '../api/client';
import type { Failure, Grain, GrainForecast } from '../api/types';
import { Segments } from '../parts/fields';
import { Icon, Mark, State } from '../parts/icon';
import { Table } from '../parts/table';
import { Command, Name, Sentence } from '../parts/text';
import { scrapctl } from '../text/command';
import { count, spanAtMost } from '../text/format';
import { backIn, failureId, failureTone, OUTCOMES, stuckIn, worstOf } from './failures';
import { NodeMap } from './map';

const [LISTED_REASONS, NAMED_GRAINS] = [3, 4];

function verdict(failure: Failure): string {
  const [total, stuck] = [failure.grains.length, stuckIn(failure).length];
  const without = `Without ${failureId(failure)},`;
  if (total === 0) return `${without} no grain would be interrupted.`;
  if (stuck === 0) {
    return `${without} ${count(total, 'grain')} would return on ${total > 1 ? 'other nodes' : 'another node'}.`;
  }
  if (stuck === total) return `${without} ${count(total, 'grain')} would not return automatically.`;
  return `${without} ${total - stuck} of ${total} interrupted grains would return.`;
}

/** Returns each reason and note once, with the grains to which it applies. Reasons come first. */
function remarksOf({ grains }: Failure): string[] {
  const names = new Map<string, string[]>();
  const add = (text: string, name: string) => names.set(text, [...(names.get(text) ?? []), name]);
  grains.forEach(({ name, reason }) => reason && add(reason, name));
  grains.forEach(({ name, notes }) => notes?.forEach((it) => add(it, name)));
  return [
    ...names,
  ].map(([text, all]) => `${all.length > NAMED_GRAINS ? count(all.length, 'grain') : all.join(', ')}: ${text}`);
}

function Verdict({ failure }: { failure: Failure }) {
  const remarks = remarksOf(failure);
  return (
    <div class="verdict">
      <Mark tone={failureTone(failure)} />
      <div>
        <b role="status">{verdict(failure)}</b>
        <p>
          {failure.keepsQuorum ? 'A majority of the voters would remain.' : 'No majority of the voters would remain.'}
        </p>
        {remarks.slice(0, LISTED_REASONS).map((text) => <p key={text}><Sentence text={text} /></p>)}
        {remarks.length > LISTED_REASONS && (
          <p>The command shows {count(remarks.length - LISTED_REASONS, 'more remark')}.</p>
        )}
      </div>
      <span>
        <Command text={scrapctl('forecast', failure.zone ? ['--zone', failure.zone] : ['--node', failure.nodes[0]])} />
      </span>
    </div>
  );
}

function Destination({ it }: { it: GrainForecast }) {
  if (!it.start) return <State tone="warn">{OUTCOMES[it.outcome]}</State>;
  return <><span class="dim wide">{it.node} <Icon name="to" /> </span><span class="plan">{it.start.node}</span></>;
}

export function Forecast({ failures, all }: { failures: Failure[]; all: Grain[] }) {
  const { query, route } = useLocation();
  const section = useRef<HTMLElement>(null);
  useEffect(() => {
    // A link to the forecast scrolls to it, after the frame has scrolled to the top.
    if ('fail' in query) requestAnimationFrame(() => section.current?.scrollIntoView({ block: 'nearest' }));
  }, [query.fail]);
  const failure = failures.find((it) => failureId(it) === query.fail) ?? worstOf(failures);
  if (!failure) return null;
  const ordered = failures.toSorted(
    (a, b) => Number(!!a.zone) - Number(!!b.zone) || failureId(a).localeCompare(failureId(b)),
  );
  const choice = (it: Failure) => (
    <>
      <Mark tone={failureTone(it)} label={failureTone(it) === 'ok' ? 'Covered:' : 'At risk:'} />
      <bdi>{failureId(it)}</bdi>
    </>
  );
  return (
    <section ref={section} class="card">
      <header>
        <h2>What if this fails now?</h2>
        <Segments label="Node or zone" value={failureId(failure)}
          choices={ordered.map((it) => [failureId(it), choice(it)])}
          onChange={(fail) => route(withQuery('/ui/', { fail }), true)} />
        <div class="aside wide">Dashed lines are a forecast</div>
      </header>
      <div class="what">
        <Verdict failure={failure} />
        <NodeMap failure={failure} all={all} />
        <Table rows={[...stuckIn(failure), ...failure.grains.filter((it) => it.outcome === 'starts')]}
          id={(it) => it.name} pageRows={8} empty="No grain would move." columns={[
            { head: 'Grain', cell: (it) => <Name kind="grains" name={it.name} /> },
            { head: 'Would go to', class: 'text', cell: (it) => <Destination it={it} /> },
            { head: 'Loss up to', class: 'num', cell: (it) => (it.start ? spanAtMost(it.start.lossMs) : '–') },
            { head: 'Back in', class: 'num', cell: (it) => (it.start ? backIn(it.start) : '–') },
          ]} />
      </div>
    </section>
  );
}
