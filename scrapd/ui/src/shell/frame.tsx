// The frame around every screen: navigation, the state of the connection, and the dialog.
import type { ComponentChildren } from 'preact';
import { useEffect, useRef } from 'preact/hooks';
import { isMember } from '../api/roles';
import type { Node } from '../api/types';
import { needsAttention } from '../backups/status';
import { connection, info, isLive, watchCluster } from '../live/connection';
import { cluster, grains, nodes, volumes } from '../live/lists';
import { useResource } from '../live/resource';
import { closeDialog, DialogHost, openDialog } from '../parts/dialog';
import { Icon, Logo } from '../parts/icon';
import { Note } from '../parts/layout';
import { Sentence } from '../parts/text';
import { age, dayAndClock } from '../text/format';
import { Jump } from './jump';
import { allowedSections } from './sections';
import { switchTheme } from './theme';

/** The screens below Grains that have a path of their own. */
const BELOW_GRAINS: Partial<Record<string, string>> = { new: 'New grain', files: 'Files', orphans: 'Orphan' };

function Navigation({ current }: { current: string }) {
  const allGrains = useResource(grains).data;
  const counts: Record<string, number | undefined> = {
    grains: allGrains?.length, nodes: useResource(nodes).data?.length,
  };
  const stored = [...(allGrains ?? []), ...(useResource(volumes).data ?? [])];
  const troubled = stored.filter((it) => it.status.backups?.some(needsAttention)).length;
  return (
    <nav aria-label="Main">
      {allowedSections().map(({ id, title, icon }) => (
        <a key={id} href={`/ui/${id}`} aria-current={id === current ? 'page' : undefined}>
          <Icon name={icon} />{title}
          {counts[id] !== undefined && <small aria-hidden="true">{counts[id]}</small>}
          {id === 'backups' && troubled > 0 && (
            <small class="warn">{troubled}<span class="sr"> with problems</span></small>
          )}
        </a>
      ))}
    </nav>
  );
}

const WITHOUT_MAJORITY = ' Without a majority of the voters, nothing can be changed, and grains with automatic failover'
  + ' stop. They start again when enough nodes are back.';

/** Links to the dashboards of the other nodes. `scrapctl ui`, which serves plain HTTP, has tried them already. */
function OtherNodes() {
  const others = nodes.reading.value.data?.filter((it) => it.metadata.name !== info.value?.node) ?? [];
  if (location.protocol !== 'https:' || others.length === 0) return null;
  const link = ({ metadata: { name }, status }: Node) => (
    <a key={name} class="btn small" href={`https://${status.addresses.api}/ui/`}>Open it on {name}</a>
  );
  return <p class="chips">{others.map(link)}</p>;
}

/** Lists the nodes that the majority lacks. */
function MissingNodes() {
  const missing = useResource(cluster).data?.findings?.filter((it) => /^node-(unreachable|locked)$/.test(it.code));
  return (
    <>
      {missing?.map(({ message, hint }) => (
        <p key={message}><b><Sentence text={message} />.</b> {hint && <><Sentence text={hint} />.</>}</p>
      ))}
      <p><Sentence text="If they are gone for good, follow docs/reference/the-majority-is-gone.md." /></p>
    </>
  );
}

function Outdated() {
  const { kind, stateAt } = connection.value;
  const node = info.value ? `Node ${info.value.node}` : 'The node';
  const fault = kind === 'no-leader' ? 'has no contact with a leader' : 'does not respond';
  return (
    <Note tone="bad">
      <b role="alert">
        {isMember() ? 'Some of the machines that run your applications cannot be reached.' : `${node} ${fault}.`}
      </b>
      <p>
        This is the last known state
        {stateAt === undefined
          ? '. Its age is unknown'
          : ` of ${dayAndClock(stateAt)}, which is ${age(stateAt)} old`}.
        {kind === 'no-leader' && !isMember() ? WITHOUT_MAJORITY : ' The page keeps trying.'}
      </p>
      {kind === 'unreachable' ? <OtherNodes /> : !isMember() && <MissingNodes />}
    </Note>
  );
}

function Pulse() {
  const node = info.value?.node;
  const text = { live: `Live, from ${node ?? ''}`, 'no-leader': 'Outdated', unreachable: 'No connection' };
  const { kind, stateAt } = connection.value;
  if (kind === 'live' && stateAt === undefined) return <span class="live waiting">Connecting</span>;
  return <span class={`live ${kind === 'live' ? '' : 'lost'}`}>{text[kind]}</span>;
}

function watchKeys(): () => void {
  const onKey = (event: KeyboardEvent) => {
    if (event.key !== 'k' || !(event.ctrlKey || event.metaKey) || document.querySelector('dialog[open]')) return;
    event.preventDefault();
    openDialog(<Jump />);
  };
  addEventListener('keydown', onKey);
  addEventListener('popstate', closeDialog);
  return () => {
    removeEventListener('keydown', onKey);
    removeEventListener('popstate', closeDialog);
  };
}

export function Frame({ section, name, children }: { section: string; name?: string; children: ComponentChildren }) {
  useEffect(watchCluster, []);
  useEffect(watchKeys, []);
  const isBelowGrains = section === 'grains' || section in BELOW_GRAINS;
  const current = !isBelowGrains ? section : isMember() ? '' : 'grains';
  const title = allowedSections().find((it) => it.id === current)?.title ?? 'Not found';
  const detail = BELOW_GRAINS[section] ?? (['grains', 'nodes'].includes(section) ? name : undefined);
  const clusterName = info.value?.cluster;
  useEffect(() => {
    document.title = [detail ?? title, clusterName, 'SCRAP'].filter(Boolean).join(' · ');
  }, [title, detail, clusterName]);

  const main = useRef<HTMLElement>(null);
  const isFirstScreen = useRef(true);
  useEffect(() => {
    if (!isFirstScreen.current) main.current?.focus({ preventScroll: true });
    isFirstScreen.current = false;
    scrollTo(0, 0);
  }, [section, detail]);

  return (
    <div class="frame">
      <aside class="side">
        <a class="skip btn" href="#main">Skip to the content</a>
        <div class="brand"><Logo /><div><span class="label">Scrap</span><b>{clusterName}</b></div></div>
        <Navigation current={current} />
      </aside>
      <div>
        <header class="top">
          <span class="wide trail">
            {detail ? <><a class="dim" href={`/ui/${current}`}>{title}</a> / <b>{detail}</b></> : <b>{title}</b>}
          </span>
          <Pulse />
          <button type="button" class="btn quiet wide" onClick={() => openDialog(<Jump />)}>
            <Icon name="find" />Jump to <kbd>Ctrl K</kbd>
          </button>
          {!isMember() && (
            <a class="btn quiet square" href="/ui/docs/README.md" target="_blank" aria-label="Manual" title="Manual">
              <Icon name="info" />
            </a>
          )}
          <button type="button" class="btn quiet square" aria-label="Switch between light and dark"
            onClick={switchTheme}>
            <Icon name="theme" />
          </button>
        </header>
        <main id="main" ref={main} tabIndex={-1} class={isLive.value ? 'stack' : 'stack outdated'}>
          {!isLive.value && <Outdated />}
          {children}
        </main>
      </div>
      <DialogHost />
    </div>
  );
}
