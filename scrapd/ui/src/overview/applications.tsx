// The applications on the overview. Those that need attention come first.
import { useSignal } from '@preact/signals';
import { checkForUpdates } from '../actions/update';
import { problemOf, type ShownProblem } from '../api/client';
import { isMember, may } from '../api/roles';
import type { Grain } from '../api/types';
import { ApplicationCard } from '../grains/card';
import { urgency } from '../grains/status';
import { isLive } from '../live/connection';
import { ProblemNote } from '../parts/text';
import { count } from '../text/format';

const LISTED = 24;

export function Applications({ all }: { all: Grain[] }) {
  const [isChecking, problem] = [useSignal(false), useSignal<ShownProblem>()];
  const ranked = all.map((grain) => ({ grain, rank: urgency(grain) })).sort((a, b) => b.rank - a.rank);
  const shown = ranked.slice(0, isMember() ? undefined : LISTED).map((it) => it.grain);
  const check = async () => {
    isChecking.value = true;
    problem.value = await checkForUpdates(shown).then(() => undefined, problemOf);
    isChecking.value = false;
  };
  return (
    <section class="applications">
      <header>
        <h2>Applications</h2>
        <div class="aside">
          {all.length > shown.length && <a href="/ui/grains">All {count(all.length, 'application')}</a>}
          {may('pull') && shown.some((it) => it.spec.app) && (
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
