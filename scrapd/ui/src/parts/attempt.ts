// The state of a button that acts without a dialog.
import { useSignal } from '@preact/signals';
import { problemOf, type ShownProblem } from '../api/client';

export function useAttempt() {
  const [isBusy, problem] = [useSignal(false), useSignal<ShownProblem>()];
  const start = (work: Promise<unknown>) => {
    [isBusy.value, problem.value] = [true, undefined];
    void work.catch((error: unknown) => (problem.value = problemOf(error))).finally(() => (isBusy.value = false));
  };
  return { start, isBusy: isBusy.value, problem: problem.value };
}
