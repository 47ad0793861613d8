// The outages of a grain in the present month.
import { api, body } from '../api/client';
import type { Grain, Schemas } from '../api/types';
import { useRead } from '../live/resource';
import { Card, Empty, Loaded } from '../parts/layout';
import { budgetMonth, capital, count, DAY_MS, shortTime, span, spanAtMost } from '../text/format';

const LISTED_OUTAGES = 4;

function Month({ view: { month, outages, total } }: { view: Schemas['AvailabilityView'] }) {
  const first = new Date(`${month}-01T00:00:00Z`);
  const length = new Date(Date.UTC(first.getUTCFullYear(), first.getUTCMonth() + 1, 0)).getUTCDate();
  // Old outages may be only in the total. Then the days before the first listed one are unknown.
  const isComplete = outages.length >= (total?.outages ?? 0);
  const knownSince = Date.parse((isComplete ? total?.since : outages[0]?.begin) ?? '');
  const days = Array.from({ length }, (_, at) => {
    const begin = first.getTime() + at * DAY_MS;
    const end = begin + DAY_MS;
    const wasDown = outages.some(
      (it) => Date.parse(it.begin) < end && (it.end ? Date.parse(it.end) : Date.now()) >= begin,
    );
    if (wasDown) return 'down';
    return knownSince < end && begin <= Date.now() ? '' : 'none';
  });
  return (
    <div class="month">
      <span class="days" role="img"
        aria-label={`Outages on ${count(days.filter((it) => it === 'down').length, 'day')}`}>
        {days.map((kind, at) => <i key={at} class={kind} />)}
      </span>
      <div class="axis"><span>1</span><span>{length}</span></div>
    </div>
  );
}

export function Downtime({ grain: { metadata: { name }, status: { downtime } } }: { grain: Grain }) {
  const read = useRead(
    (query) => body(api.GET('/v1/grains/{name}/availability', { params: { path: { name }, query } })),
    [name], { everyMs: 15_000 },
  );
  return (
    <Card title={`Downtime in ${budgetMonth()}`} aside={downtime && span(downtime.usedMs)}>
      <Loaded from={read}>
        {(view) => (
          <>
            <Month view={view} />
            {view.outages.length === 0 ? <Empty>No outage is listed.</Empty> : (
              <ol class="feed">
                {view.outages.slice(-LISTED_OUTAGES).reverse().map((it) => (
                  <li key={it.begin}>
                    <time dateTime={it.begin}>{shortTime(it.begin)}</time>
                    <span>
                      {capital(it.cause.replaceAll('-', ' '))}{!it.end && ', continuing'}
                      {it.dataLossMs > 0 && `, lost up to ${spanAtMost(it.dataLossMs)}`}
                    </span>
                    <b>{span(it.durationMs)}</b>
                  </li>
                ))}
              </ol>
            )}
          </>
        )}
      </Loaded>
    </Card>
  );
}
