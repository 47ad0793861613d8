// The applications on the overview. Those that need attention come first.
import { useSignal } from '@preact/signals';
import { useEffect } from 'preact/hooks';
import { checkIfDue, checkNow, versionOf } from '../actions/update-check';
import type { ShownProblem } from '../api/client';
import { isMember, may } from '../api/roles';
import type { Grain } from '../api/types';
import { ApplicationCard } from '../grains/card';
import { urgency } from '../grains/status';
import { isLive, isVisible } from '../live/connection';
import { ProblemNote } from '../parts/text';
import { count } from '../text/format';

const LISTED = 24;
/** The reads of the first screen come before the checks for updates. */
const CHECK_DELAY_MS = 2000;

function useDailyCheck(applications: Grain[]): void {
  const running = applications.filter((it) => it.status.state === 'running');
  const isWanted = may('pull') && isLive.value && isVisible.value;
  useEffect(() => {
    if (!isWanted) return;
    const stop = new AbortController();
    setTimeout(() => void checkIfDue(running, stop.signal), CHECK_DELAY_MS);
    return () => stop.abort();
  }, [isWanted, running.map(versionOf).sort().join()]);
}

export function Applications({ all }: { all: Grain[] }) {
  const [isChecking, problem] = [useSignal(false), useSignal<ShownProblem>()];
  const ranked = all.map((grain) => ({ grain, rank: urgency(grain) })).sort((a, b) => b.rank - a.rank);
  const shown = ranked.slice(0, isMember() ? undefined : LISTED).map((it) => it.grain);
  const updatable = shown.filter((it) => it.spec.app);
  useDailyCheck(updatable);
  const check = async () => {
    isChecking.value = true;
    problem.value = await checkNow(updatable);
    isChecking.value = false;
  };
  return (
    <section class="applications">
      <header>
        <h2>Applications</h2>
        <div class="aside">
          {all.length > shown.length && <a href="/ui/grains">All {count(all.length, 'application')}</a>}
          {may('pull') && updatable.length > 0 && (
            <button type="button" class="btn" disabled={isChecking.value || !isLive.value} onClick={() => void check()}>
              {isChecking.value ? 'Checking…' : 'Check for updates'}
            </button>
          )}
          {may('create') && <a class="btn" href={may('apply') ? '/ui/new/compose' : '/ui/new'}>New application</a>}
        </div>
      </header>
      {problem.value && <ProblemNote problem={problem.value} />}
      <ul>{shown.map((it) => <ApplicationCard key={it.metadata.name} grain={it} />)}</ul>
    </section>
  );
}
