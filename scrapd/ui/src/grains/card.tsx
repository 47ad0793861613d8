// An application at a glance: its link, whether it works, whether its data is safe, and its updates.
import { Start } from '../actions/grain';
import { Update } from '../actions/update';
import { updateState } from '../actions/update-check';
import type { Grain } from '../api/types';
import { BackupSummary } from '../backups/status';
import { isLive } from '../live/connection';
import { grains } from '../live/lists';
import { ActionButton } from '../parts/dialog';
import { Badge, State } from '../parts/icon';
import { Name, Sentence } from '../parts/text';
import { NameButton } from '../proxy/name-form';
import { ago, count, span } from '../text/format';
import { Addresses, OpenButton } from './links';
import { shownState } from './status';

/** Returns why a grain does not work, and what happens next. */
export function troubleOf({ status: { outlook, waiting, conditions } }: Grain): string | undefined {
  if (!isLive.value) return undefined;
  return outlook ?? waiting?.reason ?? conditions.find((it) => it.severity === 'critical')?.message;
}

function Copies({ grain: { status: { copies, lagMs, conditions } } }: { grain: Grain }) {
  const usable = copies.filter((it) => it.reachable && it.lagMs != null).length;
  const lack = conditions.find((it) => it.type === 'Replicated' && it.severity === 'warning')?.reason;
  if (usable === 0) return <State tone={lack ? 'warn' : 'dim'}>No copy on another machine</State>;
  const detail = lack === 'TooFewCopies' ? 'fewer than planned' : lack ? 'not up to date' : `${span(lagMs ?? 0)} old`;
  const text = count(usable, 'copy on another machine', 'copies on other machines');
  return <State tone={lack ? 'warn' : 'ok'}>{text}, {detail}</State>;
}

function Updates({ grain }: { grain: Grain }) {
  const { onTrial, undone } = grain.status.updates ?? {};
  if (onTrial) return <State tone="plan">An update is being tested</State>;
  switch (updateState(grain)) {
    case 'available': return <State tone="plan">An update is available</State>;
    case 'failed': return <State tone="warn">The check for updates has failed</State>;
    case 'current': return <State tone="ok">Up to date</State>;
    case undefined: return undone && <State tone="warn">An update was undone {ago(undone.at)}</State>;
  }
}

export function Safety({ grain }: { grain: Grain }) {
  return (
    <div class="safety">
      <Copies grain={grain} /><BackupSummary statuses={grain.status.backups} /><Updates grain={grain} />
    </div>
  );
}

export function ApplicationCard({ grain }: { grain: Grain }) {
  const [{ name }, [tone, word], trouble] = [grain.metadata, shownState(grain), troubleOf(grain)];
  const badLink = word === 'running' && grain.status.routes?.find((it) => it.problem);
  return (
    <li class="card app">
      <div><h3><Name kind="grains" name={name} /></h3><Badge tone={tone}>{word}</Badge></div>
      <p><Addresses grain={grain} limit={1} /></p>
      {trouble && word !== 'running' && <p class="trouble"><Sentence text={trouble} /></p>}
      {badLink && <State tone="warn"><bdi>{badLink.host}</bdi> may not work</State>}
      <Safety grain={grain} />
      <div class="actions">
        <OpenButton grain={grain} />
        {grain.spec.running === false && (
          <ActionButton needs="start" about={name} dialog={<Start name={name} />}>Start…</ActionButton>
        )}
        {updateState(grain) === 'available' && (
          <ActionButton needs="pull" about={name} dialog={<Update name={name} />}>Update…</ActionButton>
        )}
        {grains.reading.value.data?.some((it) => it.spec.proxy) && <NameButton grain={grain} />}
        <a class="btn" href={`/ui/grains/${name}`}>Details<span class="sr"> of {name}</span></a>
      </div>
    </li>
  );
}
