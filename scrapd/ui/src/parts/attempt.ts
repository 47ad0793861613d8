// The state of a button that acts without a dialog.
import { useSignal } from '@preact/signals';
import { problemOf, type ShownProblem } from '../api/client';

export function useAttempt() {
  const [isBusy, problem] = [useSignal(false), useSignal<ShownProblem>()];
  const clear = () => (problem.value = undefined);
  /** Keeps the previous problem until `work` has ended, and returns the new one. */
  const run = async (work: Promise<unknown>) => {
    isBusy.value = true;
    problem.value = await work.then(() => undefined, problemOf);
    isBusy.value = false;
    return problem.value;
  };
  const start = (work: Promise<unknown>) => {
    clear();
    void run(work);
  };
  return { start, run, clear, isBusy: isBusy.value, problem: problem.value };
}
