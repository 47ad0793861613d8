// Follows an operation until it ends.
import { useEffect, useState } from 'preact/hooks';
import { api, body, isTemporary, problemOf, type ShownProblem } from '../api/client';
import { may } from '../api/roles';
import { pause, repeat } from '../api/streams';
import type { Operation, Schemas } from '../api/types';
import { LatestOutput } from '../grains/log';
import { refreshAll } from '../live/resource';
import { closeDialog, DialogTitle } from '../parts/dialog';
import type { Tone } from '../parts/icon';
import { Check } from '../parts/layout';
import { Command, ProblemNote, Sentence } from '../parts/text';
import { scrapctl } from '../text/command';
import { bytesOf, capital, span, spanAtMost } from '../text/format';
import { DialogHint } from './hint';

const POLL_MS = 500;
/** The kinds of operations whose failure the grain's log can explain. */
const STARTING = ['create', 'start', 'restart', 'update'];

export const OPERATION_TONES: Record<Operation['state'], Tone> = {
  running: 'plan', succeeded: 'ok', failed: 'bad', cancelled: 'dim',
};

const PHASES: Record<Schemas['Phase'], string> = {
  prepare: 'Prepare', warm: 'Copy while it runs', stop: 'Stop', final: 'Copy the last writes', start: 'Start',
  move: 'Move', data: 'Change the data', undo: 'Undo',
};

function Result({ operation: { state, summary } }: { operation: Operation }) {
  const { message, downtimeMs, loss, hint } = summary;
  return (
    <Check tone={OPERATION_TONES[state]} title={<>{capital(state)}{message && <>. <Sentence text={message} /></>}</>}>
      {downtimeMs != null && `Down for ${span(downtimeMs)}. `}
      {loss && !loss.keepsAcknowledged && `Up to ${spanAtMost(loss.windowMs)} of writes are lost. `}
      {hint && <DialogHint text={hint} />}
    </Check>
  );
}

function Running({ operation: { progress, waiting, needs } }: { operation: Operation }) {
  const obstacle = needs?.what ?? waiting?.reason;
  return (
    <>
      {progress && (
        <Check tone="plan" title={<Sentence text={progress.text} />}>
          {progress.totalBytes && (
            <progress aria-label="Transferred" value={bytesOf(progress.bytes)} max={bytesOf(progress.totalBytes)} />
          )}
        </Check>
      )}
      {obstacle && (
        <Check tone="warn" title={<Sentence text={obstacle} />}>
          {waiting?.hint && <DialogHint text={waiting.hint} />}
        </Check>
      )}
    </>
  );
}

export function Progress({ id }: { id: string }) {
  const [operation, setOperation] = useState<Operation>();
  const [problem, setProblem] = useState<ShownProblem>();
  const [cancelProblem, setCancelProblem] = useState<ShownProblem>();
  const params = { path: { id } };
  const hasEnded = operation !== undefined && operation.state !== 'running';

  useEffect(() => {
    if (hasEnded) {
      refreshAll();
      return;
    }
    return repeat(async () => {
      if (document.hidden) return;
      try {
        setOperation(await body(api.GET('/v1/operations/{id}', { params })));
        setProblem(undefined);
      } catch (error) {
        setProblem(problemOf(error));
      }
    }, POLL_MS);
  }, [id, hasEnded]);

  const cancel = () =>
    void api.DELETE('/v1/operations/{id}', { params }).catch((error: unknown) => setCancelProblem(problemOf(error)));
  const phaseTone = (isLast: boolean) => (isLast && operation ? OPERATION_TONES[operation.state] : 'ok');
  const shownProblem = cancelProblem ?? problem;
  const hasFailedToStart = operation?.state === 'failed' && STARTING.includes(operation.kind);
  const failedGrain = hasFailedToStart && /^grains\/(.+)/.exec(operation.target)?.[1];
  return (
    <>
      <ul class="checks">
        {operation?.phases.map(({ phase, began, tookMs }, at, all) => (
          <Check key={began + phase} tone={phaseTone(at === all.length - 1)}
            title={<>{PHASES[phase]} {tookMs != null && <span class="dim">{span(tookMs)}</span>}</>} />
        ))}
        {!hasEnded && !operation?.phases.length && <Check tone="plan" title="Accepted" />}
        {operation && (hasEnded ? <Result operation={operation} /> : <Running operation={operation} />)}
      </ul>
      {shownProblem && <ProblemNote problem={shownProblem} />}
      {failedGrain && may('readLogs') && <LatestOutput name={failedGrain} />}
      {!hasEnded && (
        <p class="remark">
          The operation continues if you close this dialog.
          {operation?.cancellable && may('cancel') && (
            <button type="button" class="btn small" onClick={cancel}>Cancel the operation</button>
          )}
        </p>
      )}
    </>
  );
}

/** Waits until the operations of applied manifests have ended, and returns whether all of them have succeeded. */
export async function hasSucceeded({ items }: Schemas['ApplyView']): Promise<boolean> {
  for (const id of items.flatMap((it) => it.operation ?? [])) {
    const read = () => body(api.GET('/v1/operations/{id}', { params: { path: { id } } }))
      .then((it) => it.state, (error: unknown) => (isTemporary(problemOf(error)) ? 'running' : 'failed'));
    let state = await read();
    while (state === 'running') {
      await pause(4 * POLL_MS);
      if (!document.hidden) state = await read();
    }
    if (state !== 'succeeded') return false;
  }
  return true;
}

export function OperationDialog({ id, title }: { id: string; title: string }) {
  return (
    <>
      <DialogTitle>{title}</DialogTitle>
      <div aria-live="polite"><Progress id={id} /></div>
      <footer>
        <button type="button" class="btn" onClick={closeDialog}>Close</button>
        <Command text={scrapctl('op', 'attach', id)} />
      </footer>
    </>
  );
}
