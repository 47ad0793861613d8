// The overview: one sentence, the problems and the applications. The forecast and the cluster follow below.
import { EventFeed } from '../activity/events';
import { isMember, may } from '../api/roles';
import type { Cluster, Grain } from '../api/types';
import { Orphans } from '../grains/orphans';
import { Routes } from '../grains/routes';
import { VolumesCard } from '../grains/volumes';
import { isLive } from '../live/connection';
import { cluster, forecast, grains, routes, volumes } from '../live/lists';
import { useResource } from '../live/resource';
import { NodesCard } from '../nodes/list';
import { Badge } from '../parts/icon';
import { Answers, Loaded } from '../parts/layout';
import { count } from '../text/format';
import { overviewAnswers } from './answers';
import { Applications } from './applications';
import { Forecast } from './forecast';
import { NextSteps } from './next-steps';
import { problemsOf } from './problems';
import { Notices, Reasons } from './reasons';

const HEALTH_TONES = { healthy: 'ok', degraded: 'warn', critical: 'bad' } as const;

function runningSentence(all: Grain[], view?: Cluster): string {
  const wanted = view?.grainsWanted ?? all.filter((it) => it.spec.running !== false).length;
  const running = view?.grainsRunning ?? all.filter((it) => it.status.state === 'running').length;
  if (all.length === 0) {
    return view ? `${count(view.nodesOnline ?? 0, 'node is', 'nodes are')} online.` : 'You have no applications.';
  }
  if (wanted === 0) {
    return all.length === 1 ? 'Your application is stopped.' : `All ${count(all.length, 'application')} are stopped.`;
  }
  const verb = running === 1 || wanted === 1 ? 'is running' : 'are running';
  if (running < wanted) return `${running} of ${count(wanted, 'application')} ${verb}.`;
  return `${wanted === all.length && wanted > 1 ? 'All ' : ''}${count(wanted, 'application')} ${verb}.`;
}

function isKnown(view?: Cluster): boolean {
  return isLive.value && (!view || Boolean(view.leader));
}

function calmSentence(all: Grain[], { orphans }: Cluster): string {
  if (orphans > 0) return `${count(orphans, 'orphan needs', 'orphans need')} your decision.`;
  return all.length === 0 ? 'No application exists yet.' : 'No problem is reported.';
}

function Hero({ all, view, problems = 0 }: { all: Grain[]; view?: Cluster; problems?: number }) {
  if (!isKnown(view)) {
    return <div class="hero"><h1>The current state is unknown.</h1><Badge tone="bad">Outdated</Badge></div>;
  }
  const calm = view && calmSentence(all, view);
  const needs = count(problems, 'problem needs', 'problems need');
  return (
    <div class="hero">
      <h1>{runningSentence(all, view)} <span>{problems > 0 ? `${needs} you.` : calm}</span></h1>
      {view && <Badge tone={HEALTH_TONES[view.health]}>{view.health}</Badge>}
    </div>
  );
}

function Content({ all, view }: { all: Grain[]; view?: Cluster }) {
  const [failures, names] = [useResource(forecast), useResource(routes)];
  const allVolumes = useResource(volumes).data ?? [];
  // Without a leader, the frame shows the one problem that causes all others.
  const problems = view && isKnown(view) ? problemsOf(view, all) : [];
  return (
    <>
      <Hero all={all} view={view} problems={problems.length} />
      <Reasons problems={problems} all={all} />
      {all.length > 0 ? <Applications all={all} /> : view && <NextSteps view={view} />}
      <Orphans rows={[...all, ...allVolumes].flatMap((it) => it.status.orphans ?? [])} />
      {all.length > 0 && <Answers answers={overviewAnswers(all, failures)} />}
      {all.length > 0 && isLive.value && !failures.problem && failures.data && (
        <Forecast failures={failures.data.failures} all={all} />
      )}
      <div class="two"><Routes from={names} />{may('readEvents') && <EventFeed />}</div>
      <VolumesCard rows={allVolumes} />
      {may('readNodes') && <NodesCard />}
      {view && isKnown(view) && <Notices view={view} all={all} />}
    </>
  );
}

function MemberContent({ all }: { all: Grain[] }) {
  return (
    <>
      <Hero all={all} />
      {all.length > 0 && <Applications all={all} />}
      <VolumesCard rows={useResource(volumes).data ?? []} />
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
      : isMember() ? <MemberContent all={list} /> : <Content all={list} />;
  return <Loaded from={all}>{show}</Loaded>;
}
