// The dialog of every action: its form, its plan with downtime and loss, the command for `scrapctl`, and its progress.
import type { ComponentChildren } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import { useLocation } from 'preact-iso';
import { problemOf, type ShownProblem } from '../api/client';
import type { DryRun, Operation, Schemas } from '../api/types';
import { type Reading, refreshAll, useRead } from '../live/resource';
import { closeDialog, DialogTitle } from '../parts/dialog';
import { onSubmit } from '../parts/fields';
import { type Answer, Answers, Check } from '../parts/layout';
import { Command, ProblemNote, Sentence } from '../parts/text';
import { dayAndClock, span, spanAtMost } from '../text/format';
import { DialogHint } from './hint';
import { Progress } from './progress';

/** What the dialog shows after the request. Without an outcome, it closes. */
export interface Outcome {
  operations?: string[];
  content?: ComponentChildren;
}

/** Shows the progress of a request in its dialog. */
export type Report = (progress: string) => void;

/** A short answer and its explanation. */
type Effect = [string, string];

interface ActionProps {
  title: string;
  button: string;
  command: string;
  isDangerous?: boolean;
  /** Whether the form is complete. Until then, no plan is requested. */
  isReady?: boolean;
  /** Requests a dry run. It is repeated when the command changes, and every few seconds. */
  plan?: () => Promise<DryRun | Operation | undefined>;
  /** Whether the dry run reads many files, so that it is repeated only for another command. */
  isPlanCostly?: boolean;
  /** The downtime and the loss, unless the plan states them. */
  effects?: { downtime: Effect; loss: Effect };
  run: (report: Report) => Promise<Outcome | undefined>;
  /** The path that the page opens behind the dialog when `run` has succeeded. */
  leadsTo?: string;
  children?: ComponentChildren;
}

/** Returns the outcome of a request that starts an operation. */
export async function started(call: Promise<{ data?: Operation | DryRun }>): Promise<Outcome> {
  const { data } = await call;
  return { operations: data && 'id' in data ? [data.id] : [] };
}

/** Closes the dialog after a request. */
export async function finished(call: Promise<unknown>): Promise<undefined> {
  await call;
}

export function done(text: ComponentChildren): Outcome {
  return { content: <ul class="checks"><Check tone="ok" title={text} /></ul> };
}

/** Returns the outcome of applied manifests. Without operations, it shows `text`. */
export function outcomeOf({ items }: Schemas['ApplyView'], text = 'Applied'): Outcome {
  const operations = items.flatMap((it) => it.operation ?? []);
  return operations.length > 0 ? { operations } : done(text);
}

function effectAnswers({ downtime, loss }: NonNullable<ActionProps['effects']>, plan?: DryRun): Answer[] {
  if (plan?.expectedDowntimeMs != null) downtime = [`About ${span(plan.expectedDowntimeMs)}`, 'As the cluster expects'];
  if (plan?.loss?.keepsAcknowledged) loss = ['None acknowledged', 'Every acknowledged write is on the copy'];
  else if (plan?.loss) {
    loss = [`Up to ${spanAtMost(plan.loss.windowMs)}`, `Writes before ${dayAndClock(plan.loss.from)} are kept`];
  }
  return [
    { label: 'Downtime', title: downtime[0], detail: downtime[1] },
    { label: 'Data lost', title: loss[0], detail: loss[1] },
  ];
}

function Plan({ plan, command }: { plan: DryRun; command: string }) {
  return (
    <>
      {plan.refused && (
        <ul class="checks">
          <Check tone={plan.waits ? 'warn' : 'bad'} title={<Sentence text={plan.refused} />}>
            {plan.waits && 'The operation would wait until this is solved. '}
            {plan.hint && <DialogHint text={plan.hint} command={command} />}
          </Check>
        </ul>
      )}
      {plan.steps.length > 0 && (
        <ol class="steps">{plan.steps.map((it) => <li key={it}><Sentence text={it} /></li>)}</ol>
      )}
    </>
  );
}

function usePlan(props: ActionProps, isWanted: boolean): Reading<DryRun | undefined> {
  const { plan, command, isReady = true, isPlanCostly } = props;
  const read = async () => {
    const result = isWanted && isReady ? await plan?.() : undefined;
    return result && 'steps' in result ? result : undefined;
  };
  return useRead(read, [command, isReady, isWanted], { once: isPlanCostly });
}

export function Action(props: ActionProps) {
  const { title, button, command, isDangerous, isReady = true, effects, run, leadsTo, children } = props;
  const { route } = useLocation();
  const [progress, setProgress] = useState<string>();
  const [outcome, setOutcome] = useState<Outcome>();
  const [problem, setProblem] = useState<ShownProblem>();
  const isBusy = progress !== undefined;
  const { data: plan, problem: planProblem } = usePlan(props, !isBusy && !outcome);
  const isAllowed = isReady && (!props.plan || (plan && !planProblem && (!plan.refused || plan.waits)));

  const closeButton = useRef<HTMLButtonElement>(null);
  useEffect(() => {
    if (isBusy || outcome) closeButton.current?.focus();
  }, [isBusy, outcome]);

  const submit = async () => {
    setProblem(undefined);
    setProgress('Sending the request…');
    try {
      const result = await run(setProgress);
      if (leadsTo) route(leadsTo);
      if (result) setOutcome(result);
      // The user may have opened another dialog meanwhile.
      else if (closeButton.current?.isConnected) closeDialog();
    } catch (error) {
      setProblem(problemOf(error));
    }
    setProgress(undefined);
    refreshAll();
  };

  const shownProblem = problem ?? planProblem;
  const showHint = (text: string) => <DialogHint text={text} command={command} />;
  const isPlanning = props.plan && isReady && !plan && !planProblem && !isBusy;
  return (
    <form onSubmit={onSubmit(() => isAllowed && !isBusy && !outcome && submit())}>
      <DialogTitle><bdi>{title}</bdi></DialogTitle>
      {!outcome && (
        <>
          {children && <fieldset class="fields" disabled={isBusy}>{children}</fieldset>}
          {effects && !isBusy && (plan || !props.plan) && <Answers answers={effectAnswers(effects, plan)} />}
          {plan && <Plan plan={plan} command={command} />}
          {isPlanning && <p class="empty loading">Asking the cluster for the plan…</p>}
          {shownProblem && <ProblemNote problem={shownProblem} showHint={showHint} />}
        </>
      )}
      <div aria-live="polite">
        {isBusy && <ul class="checks"><Check tone="plan" title={progress} /></ul>}
        {outcome?.content}
        {outcome?.operations?.map((id) => <Progress key={id} id={id} />)}
      </div>
      <footer>
        <button ref={closeButton} type="button" class="btn" onClick={closeDialog}>
          {outcome || isBusy ? 'Close' : 'Cancel'}
        </button>
        {!outcome && (
          <button class={`btn ${isDangerous ? 'danger' : 'main'}`} disabled={!isAllowed || isBusy}>{button}</button>
        )}
        {command && <Command text={command} />}
      </footer>
    </form>
  );
}
