// The findings of the cluster, each with the buttons that help.
import { BackUp } from '../actions/data';
import { FailOver, Restart } from '../actions/grain';
import { Arm } from '../actions/node';
import { may } from '../api/roles';
import type { Cluster, Finding, Grain, Stored } from '../api/types';
import { volumes } from '../live/lists';
import { useResource } from '../live/resource';
import { ActionButton } from '../parts/dialog';
import { Icon, Mark, SEVERITY_TONES } from '../parts/icon';
import { Card } from '../parts/layout';
import { Command, Sentence } from '../parts/text';
import { ago, count } from '../text/format';

const LISTED_REASONS = 4;

interface FindingProps {
  finding: Finding;
  all: Grain[];
}

function subjectsOf({ subjects }: Finding, kind: string): string[] {
  return subjects.filter((it) => it.startsWith(`${kind}/`)).map((it) => it.slice(kind.length + 1));
}

/** Returns the text and the path of the screen that explains a finding. */
function linkOf(finding: Finding, all: Grain[]): [string, string] | undefined {
  const [grains, [node]] = [subjectsOf(finding, 'grains'), subjectsOf(finding, 'nodes')];
  const { code } = finding;
  if (/^(backup|target|restore-test)/.test(code) && may('readBackups')) return ['Show backups', 'backups'];
  if (/^(operation|migration|restore-running)/.test(code) && may('readEvents')) {
    return ['Show operations', 'activity/operations'];
  }
  if (/^(notifier|no-ping)/.test(code) && may('readNotifiers')) return ['Show notifiers', 'settings/notifications'];
  if (code === 'grain-unhealthy' && grains[0] && may('readLogs')) return ['Show log', `grains/${grains[0]}/logs`];
  const proxy = code.startsWith('certificate') && may('readLogs') && all.find((it) => it.spec.proxy);
  if (proxy) return ['Show log of the proxy', `grains/${proxy.metadata.name}/logs`];
  if (node && !code.startsWith('grain')) return [`Show ${node}`, `nodes/${node}`];
  if (grains[0]) return [`Show ${grains[0]}`, `grains/${grains[0]}`];
  return code === 'quorum-at-risk' || code.startsWith('too-few') ? ['Show nodes', 'nodes'] : undefined;
}

function Remedy({ finding, all }: FindingProps) {
  const names = subjectsOf(finding, 'grains');
  const stored: Stored[] = [...all, ...(useResource(volumes).data ?? [])];
  const only = names.length === 1 ? stored.find((it) => it.metadata.name === names[0]) : undefined;
  const name = only?.metadata.name;
  switch (finding.code) {
    case 'restore-test-failed':
      return <ActionButton needs="backUp" kind="main" dialog={<BackUp grain={name} test />}>Test again…</ActionButton>;
    case 'backups-failing': case 'backups-overdue': case 'backup-incomplete':
      return <ActionButton needs="backUp" kind="main" dialog={<BackUp grain={name} />}>Back up…</ActionButton>;
    case 'grain-unhealthy':
      return name && <ActionButton needs="restart" kind="main" dialog={<Restart name={name} />}>Restart…</ActionButton>;
    case 'disarmed':
      return (
        <ActionButton needs="arm" kind="main" dialog={<Arm node={subjectsOf(finding, 'nodes')[0]} />}>
          Enable…
        </ActionButton>
      );
    default:
      return only?.status.state === 'lost' && (
        <ActionButton needs="failOver" kind="main" dialog={<FailOver grain={only} />}>Fail over…</ActionButton>
      );
  }
}

function Reason({ finding, all }: FindingProps) {
  const { severity, message, hint, since } = finding;
  const tone = SEVERITY_TONES[severity];
  const link = linkOf(finding, all);
  const command = hint && /^scrapctl( [\w@./:=-]+)+$/.test(hint) ? hint : undefined;
  return (
    <li class={`note ${tone}`}>
      {severity === 'info' ? <Icon name="info" tone="dim" /> : <Mark tone={tone} label={severity} />}
      <div>
        <b><Sentence text={message} />{since && '.'}</b>{since && <span class="since"> Began {ago(since)}.</span>}
        {hint && !command && <p><Sentence text={hint} /></p>}
      </div>
      {command && <Command text={command} />}
      <span class="actions">
        {link && <a class="btn" href={`/ui/${link[1]}`}>{link[0]}</a>}<Remedy finding={finding} all={all} />
      </span>
    </li>
  );
}

function List({ findings, all }: { findings: Finding[]; all: Grain[] }) {
  const keyOf = (it: Finding, at: number) => `${it.code} ${it.subjects.join()} ${at}`;
  return <ul class="reasons">{findings.map((it, at) => <Reason key={keyOf(it, at)} finding={it} all={all} />)}</ul>;
}

export function Reasons({ view, all }: { view: Cluster; all: Grain[] }) {
  const reasons = view.findings?.filter((it) => it.severity !== 'info') ?? [];
  const rest = reasons.slice(LISTED_REASONS);
  if (reasons.length === 0) return null;
  return (
    <section aria-label="Problems">
      <List findings={reasons.slice(0, LISTED_REASONS)} all={all} />
      {rest.length > 0 && (
        <details><summary>{count(rest.length, 'more problem')}</summary><List findings={rest} all={all} /></details>
      )}
    </section>
  );
}

export function Notices({ view, all }: { view: Cluster; all: Grain[] }) {
  const notices = view.findings?.filter((it) => it.severity === 'info') ?? [];
  return notices.length > 0 ? <Card title="Notes"><List findings={notices} all={all} /></Card> : null;
}
