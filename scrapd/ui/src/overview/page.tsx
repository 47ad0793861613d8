// The overview: one sentence, the reasons, the host names, four answers, the forecast, and the lists in short.
import { EventFeed } from '../activity/events';
import { may } from '../api/roles';
import type { Cluster, Grain } from '../api/types';
import { Orphans } from '../grains/orphans';
import { Routes } from '../grains/routes';
import { urgency } from '../grains/status';
import { GrainTable } from '../grains/table';
import { VolumesCard } from '../grains/volumes';
import { isLive } from '../live/connection';
import { cluster, forecast, grains, routes, volumes } from '../live/lists';
import { useResource } from '../live/resource';
import { NodesCard } from '../nodes/list';
import { Badge } from '../parts/icon';
import { Answers, Card, Loaded } from '../parts/layout';
import { count } from '../text/format';
import { overviewAnswers } from './answers';
import { Forecast } from './forecast';
import { NextSteps } from './next-steps';
import { Notices, Reasons } from './reasons';

const LISTED_GRAINS = 12;
const HEALTH_TONES = { healthy: 'ok', degraded: 'warn', critical: 'bad' } as const;

function runningSentence(all: Grain[], view?: Cluster): string {
  const wanted = view?.grainsWanted ?? all.filter((it) => it.spec.running !== false).length;
  const running = view?.grainsRunning ?? all.filter((it) => it.status.state === 'running').length;
  if (all.length === 0) {
    return view ? `${count(view.nodesOnline ?? 0, 'node is', 'nodes are')} online.` : 'You have no grains.';
  }
  if (wanted === 0) {
    return all.length === 1 ? 'The only grain is stopped.' : `All ${count(all.length, 'grain')} are stopped.`;
  }
  if (running < wanted) return `${running} of ${count(wanted, 'grain')} ${running === 1 ? 'runs' : 'run'}.`;
  const used = new Set(all.filter((it) => it.spec.running !== false).map((it) => it.status.node)).size;
  const everyOne = wanted === all.length && wanted > 1 ? 'All ' : '';
  return `${everyOne}${count(wanted, 'grain runs', 'grains run')} on ${count(used, 'node')}.`;
}

function Hero({ all, view }: { all: Grain[]; view?: Cluster }) {
  if (!isLive.value || (view && !view.leader)) {
    return <div class="hero"><h1>The present state is unknown.</h1><Badge tone="bad">Outdated</Badge></div>;
  }
  const problems = view ? view.reasons.length : all.filter((it) => urgency(it) >= 2).length;
  const calm = all.length === 0 ? 'No grain exists yet.' : 'No problem is reported.';
  const needs = view
    ? count(problems, 'problem needs', 'problems need')
    : count(problems, 'grain needs', 'grains need');
  return (
    <div class="hero">
      <h1>{runningSentence(all, view)} <span>{problems > 0 ? `${needs} you.` : view && calm}</span></h1>
      {view && <Badge tone={HEALTH_TONES[view.health]}>{view.health}</Badge>}
    </div>
  );
}

function Grains({ all }: { all: Grain[] }) {
  const ranked = all.map((grain) => ({ grain, rank: urgency(grain) })).sort((a, b) => b.rank - a.rank);
  return (
    <Card title="Grains" aside="Those that need you come first">
      <GrainTable rows={ranked.slice(0, LISTED_GRAINS).map((it) => it.grain)} empty="There are no grains yet." />
      {all.length > LISTED_GRAINS && <a class="more" href="/ui/grains">All {count(all.length, 'grain')}</a>}
    </Card>
  );
}

function Content({ all, view }: { all: Grain[]; view?: Cluster }) {
  const [failures, names] = [useResource(forecast), useResource(routes)];
  const allVolumes = useResource(volumes).data ?? [];
  const hasNames = Boolean(names.data?.length);
  return (
    <>
      <Hero all={all} view={view} />
      {view && <Reasons view={view} all={all} />}
      {hasNames && <Routes from={names} />}
      {all.length === 0 ? view && <NextSteps view={view} /> : <Answers answers={overviewAnswers(all, failures)} />}
      {all.length > 0 && isLive.value && !failures.problem && failures.data && (
        <Forecast failures={failures.data.failures} all={all} />
      )}
      <div class="two narrow">{all.length > 0 && <Grains all={all} />}{may('readEvents') && <EventFeed />}</div>
      {!hasNames && all.length > 0 && <Routes from={names} />}
      <VolumesCard rows={allVolumes} />
      <Orphans rows={[...all, ...allVolumes].flatMap((it) => it.status.orphans ?? [])} />
      {may('readNodes') && <NodesCard />}
      {view && <Notices view={view} all={all} />}
    </>
  );
}

export function OverviewPage() {
  const [all, view] = [useResource(grains), useResource(cluster)];
  useResource(forecast);
  useResource(routes);
  const show = (list: Grain[]) =>
    may('readCluster')
      ? <Loaded from={view}>{(it) => <Content all={list} view={it} />}</Loaded>
      : <Content all={list} />;
  return <Loaded from={all}>{show}</Loaded>;
}
