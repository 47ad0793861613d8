// The tab with a shell in a grain, or with its console.
import { useSignal } from '@preact/signals';
import { useEffect, useRef, useState } from 'preact/hooks';
import { problemOf, type ShownProblem } from '../api/client';
import type { Grain } from '../api/types';
import { SelectField } from '../parts/fields';
import { Card } from '../parts/layout';
import { Command, ProblemNote } from '../parts/text';
import { option, scrapctl } from '../text/command';
import type { SessionEnd, SessionTarget } from './terminal-session';

function Screen({ target }: { target: SessionTarget }) {
  const box = useRef<HTMLDivElement>(null);
  const [end, setEnd] = useState<SessionEnd>();
  const fail = (problem: ShownProblem) => setEnd({ problem });
  useEffect(() => {
    const stop = new AbortController();
    void import('./terminal-session')
      .then(({ attach }) => box.current && attach(box.current, target, stop.signal, setEnd))
      .catch((error: unknown) => fail(problemOf(error)));
    return () => stop.abort();
  }, []);
  return (
    <>
      <div class="terminal-box"><div ref={box} /></div>
      {end?.problem ? <ProblemNote problem={end.problem} /> : (
        <p class="remark" role="status">
          {end ? `The session has ended${end.status == null ? '' : ` with the status ${end.status}`}.`
            : 'Shift+Tab leaves the terminal. The session ends when you open another tab.'}
        </p>
      )}
    </>
  );
}

export function TerminalTab({ grain: { metadata: { name }, spec, status } }: { grain: Grain }) {
  const services = Object.keys(spec.app?.services ?? {});
  // A service without a port is often one that has ended.
  const service = useSignal(services.find((it) => spec.app?.services[it]?.ports?.length) ?? services[0] ?? '');
  const [opened, setOpened] = useState<{ key: number; target: SessionTarget }>();
  const open = (route: SessionTarget['route']) =>
    setOpened({ key: Date.now(), target: { grain: name, route, service: service.value || undefined } });
  const isRunning = ['running', 'unhealthy', 'starting'].includes(status.state);
  const command = opened?.target.route === 'console'
    ? scrapctl('console', name)
    : scrapctl('shell', name, option('--service', service.value));
  const aside = (
    <>
      <Command text={command} />
      {services.length > 1 && <SelectField label="Service" value={service} choices={services} />}
      {!spec.app && spec.template !== 'process' && (
        <button type="button" class="btn" disabled={!isRunning} onClick={() => open('console')}>
          Open the console
        </button>
      )}
      <button type="button" class="btn main" disabled={!isRunning} onClick={() => open('exec')}>Open a shell</button>
    </>
  );
  return (
    <Card title="Terminal" aside={aside}>
      {opened ? <Screen key={opened.key} target={opened.target} /> : (
        <p class="empty">{isRunning ? 'The audit log records that you open a session.' : `${name} does not run.`}</p>
      )}
    </Card>
  );
}
