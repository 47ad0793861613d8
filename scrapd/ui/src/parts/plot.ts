// Draws one series without axes. This module is loaded on demand.
import uPlot from 'uplot';
import 'uplot/dist/uPlot.min.css';
import { colour } from '../shell/theme';

/** Draws into `box` until `stop` is aborted. `onPoint` gets the position of the value below the pointer. */
export function plot(
  box: HTMLElement, values: (number | null)[], top: number, onPoint: (at: number | null) => void, stop: AbortSignal,
): void {
  const sizeOfBox = () => ({ width: box.clientWidth, height: box.clientHeight });
  // A value between two gaps has no line.
  const lonely = values.flatMap(
    (it, at) => (it !== null && values[at - 1] == null && values[at + 1] == null ? [at] : []),
  );
  const points = { show: false, filter: lonely, size: 4, fill: colour('--ok') };
  const options: uPlot.Options = {
    ...sizeOfBox(),
    padding: [2, 2, 1, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false } },
    axes: [{ show: false }, { show: false }],
    scales: { x: { time: false }, y: { range: [0, top] } },
    series: [{}, { stroke: colour('--ok'), fill: colour('--ok-bg'), width: 1.25, points }],
    hooks: { setCursor: [({ cursor }) => onPoint(cursor.idx ?? null)] },
  };
  const chart = new uPlot(options, [values.map((_, at) => at), values], box);
  const observer = new ResizeObserver(() => chart.setSize(sizeOfBox()));
  observer.observe(box);
  stop.addEventListener('abort', () => {
    observer.disconnect();
    chart.destroy();
  });
}
