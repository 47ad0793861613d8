// The checks that a node makes of its machine. They start programs there, so only the button requests them.
import { useState } from 'preact/hooks';
import { Hint } from '../actions/hint';
import { body, named, problemOf, slowApi } from '../api/client';
import type { Schemas } from '../api/types';
import type { Reading } from '../live/resource';
import { Card, Check } from '../parts/layout';
import { Command, ProblemNote, Sentence } from '../parts/text';
import { dayAndClock } from '../text/format';

/** A pool that hangs delays the response of its node for a minute. */
const ANSWER_LIMIT_MS = 75_000;
/** The results that are findings, the most severe first. */
const FINDINGS = [['failed', 'bad'], ['warning', 'warn'], ['note', 'dim']] as const;

function Results({ checks }: { checks: Schemas['CheckView'][] }) {
  const passed = checks.filter((it) => it.result === 'ok').map((it) => it.topic);
  // `Sentence` capitalises its first word, which must not be part of a command.
  return (
    <ul class="checks">
      {FINDINGS.flatMap(([result, tone]) => checks.filter((it) => it.result === result).map((it) => (
        <Check key={it.message} tone={tone} title={<Sentence text={`\`${it.topic}\`: ${it.message}`} />}>
          {it.hint && <Hint text={`Remedy: ${it.hint}`} />}
        </Check>
      )))}
      {passed.length > 0 && <Check tone="ok" title={`Passed: ${passed.join(', ')}`} />}
    </ul>
  );
}

export function ChecksCard({ name }: { name: string }) {
  const [{ data, problem, isBusy }, setState] = useState<Reading<Schemas['NodeChecks']> & { isBusy?: true }>({});
  const run = () => {
    setState({ isBusy: true });
    body(slowApi.GET('/v1/nodes/{name}/checks', { ...named(name), signal: AbortSignal.timeout(ANSWER_LIMIT_MS) }))
      .then((data) => setState({ data }), (error: unknown) => setState({ problem: problemOf(error) }));
  };
  // The button stays enabled without a leader and for an offline node, which may still answer.
  const button = <button type="button" class="btn small" disabled={isBusy} onClick={run}>Run checks</button>;
  return (
    <Card title="Checks" aside={<>{data && <span>{dayAndClock(data.time)}</span>}{button}</>}>
      <div aria-live="polite">
        {isBusy && <ul class="checks"><Check tone="plan" title="Waiting for the node…" /></ul>}
        {data && <Results checks={data.checks} />}
      </div>
      {problem && <ProblemNote problem={problem} />}
      <p class="remark">
        The command checks all nodes, and also their firewalls and clock differences. <Command text="scrapctl doctor" />
      </p>
    </Card>
  );
}
