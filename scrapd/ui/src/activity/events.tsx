// The events of the cluster or of a grain.
import { useSignal } from '@preact/signals';
import { Hint } from '../actions/hint';
import { api, body } from '../api/client';
import type { ClusterEvent } from '../api/types';
import { useRead } from '../live/resource';
import { CheckField, Search } from '../parts/fields';
import { SEVERITY_TONES, State } from '../parts/icon';
import { Card, Empty, Loaded } from '../parts/layout';
import { Table } from '../parts/table';
import { Sentence } from '../parts/text';
import { dayAndClock, shortTime } from '../text/format';

const [READ_EVENTS, FEED_READ_EVENTS, FEED_EVENTS] = [500, 80, 6];

function useEvents(limit: number, grain?: string) {
  return useRead(async (query) => {
    const list = await body(api.GET('/v1/events', { params: { query: { ...query, limit, grain } } }));
    // Only a stream is text.
    return typeof list === 'string' ? [] : list.events.reverse();
  }, [grain], { everyMs: 30_000 });
}

function idOf(event: ClusterEvent): string {
  return `${event.index}.${event.place}`;
}

function Message({ event: { severity, message } }: { event: ClusterEvent }) {
  const text = <Sentence text={message} />;
  return severity === 'info'
    ? text
    : <State tone={SEVERITY_TONES[severity]}><span class="sr">{severity}: </span>{text}</State>;
}

export function EventFeed() {
  // Other events state the result of an operation, and of a restore test with its temporary grain.
  const isDetail = (it: ClusterEvent) =>
    it.topic === 'operation' || /^grains\/restore-test-\d+$/.test(it.subject ?? '');
  const isNews = (it: ClusterEvent) => it.severity !== 'info' || !isDetail(it);
  return (
    <Card title="Activity" aside={<a href="/ui/activity">Show all</a>}>
      <Loaded from={useEvents(FEED_READ_EVENTS)}>
        {(events) => (events.length === 0 ? <Empty>Nothing has happened yet.</Empty> : (
          <ol class="feed">
            {events.filter(isNews).slice(0, FEED_EVENTS).map((it) => (
              <li key={idOf(it)}>
                <time dateTime={it.at}>{shortTime(it.at)}</time><div class="clamp"><Message event={it} /></div>
              </li>
            ))}
          </ol>
        ))}
      </Loaded>
    </Card>
  );
}

export function Events({ grain }: { grain?: string }) {
  const [search, onlyProblems] = [useSignal(''), useSignal(false)];
  const matches = (it: ClusterEvent) =>
    (!onlyProblems.value || it.severity !== 'info')
      && `${it.topic} ${it.message}`.toLowerCase().includes(search.value.toLowerCase());
  const message = (it: ClusterEvent) => (
    <><Message event={it} />{it.hint && <p class="dim"><Hint text={it.hint} /></p>}</>
  );
  return (
    <section class="card">
      <header>
        <Search label={`Search the last ${READ_EVENTS} events`} value={search.value}
          onInput={(text) => (search.value = text)} />
        <div class="aside"><CheckField label="Only problems" value={onlyProblems} /></div>
      </header>
      <Loaded from={useEvents(READ_EVENTS, grain)}>
        {(events) => (
          <Table rows={events.filter(matches)} id={idOf} empty="No event matches." columns={[
            { head: 'Time', class: 'time', cell: (it) => dayAndClock(it.at) },
            { head: 'Topic', class: 'wide dim', cell: (it) => it.topic },
            { head: 'Event', class: 'text main', cell: message },
          ]} />
        )}
      </Loaded>
    </section>
  );
}
