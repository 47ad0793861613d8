// The findings of the cluster, each with the buttons that help.
import { BackUp } from '../actions/data';
import { Restart } from '../actions/grain';
import { buttonFor, Hint } from '../actions/hint';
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
import { partsOf, type Problem, subjectsOf } from './problems';

const [LISTED_REASONS, LISTED_GRAINS] = [4, 5];

interface FindingProps {
  finding: Finding;
  all: Grain[];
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
      return undefined;
  }
}

/** States for each grain on a dead node what happens next. */
function Outlooks({ finding, all }: FindingProps) {
  const names = subjectsOf(finding, 'grains');
  const down = all.filter((it) => names.includes(it.metadata.name));
  const hint = down.find((it) => it.status.waiting?.hint)?.status.waiting?.hint;
  return (
    <>
      {down.slice(0, LISTED_GRAINS).map(({ metadata: { name }, status }) => (
        <p key={name} class="outlook"><Sentence text={status.outlook ?? `${name} is down.`} /></p>
      ))}
      {down.length > LISTED_GRAINS && <p>{count(down.length - LISTED_GRAINS, 'more is', 'more are')} down.</p>}
      {hint && <p><Hint text={hint} /></p>}
    </>
  );
}

function Reason({ problem: { cause: finding, consequences }, all }: { problem: Problem; all: Grain[] }) {
  const { severity, code, hint, since } = finding;
  const [tone, link, { title, advice, output }] = [SEVERITY_TONES[severity], linkOf(finding, all), partsOf(finding)];
  const command = hint && /^scrapctl( [\w@./:=-]+)+$/.test(hint) ? hint : undefined;
  const button = command && buttonFor(command);
  return (
    <li class={`note ${tone}`}>
      {severity === 'info' ? <Icon name="info" tone="dim" /> : <Mark tone={tone} label={severity} />}
      <div>
        <b><Hint text={title} />{since && '.'}</b>{since && <span class="since"> Began {ago(since)}.</span>}
        {code === 'owner-down' && <Outlooks finding={finding} all={all} />}
        {[advice, !command && hint].map((it) => it && <p key={it}><Hint text={it} /></p>)}
        {output && <p><code><bdi>{output}</bdi></code></p>}
        {consequences.length > 0 && (
          <details>
            <summary>{count(consequences.length, 'consequence')}</summary>
            {consequences.map((it) => <p key={it.message}><Hint text={it.message} /></p>)}
          </details>
        )}
      </div>
      {command && !button && <Command text={command} />}
      <span class="actions">
        {button || (link && <a class="btn" href={`/ui/${link[1]}`}>{link[0]}</a>)}<Remedy finding={finding} all={all} />
      </span>
    </li>
  );
}

function List({ problems, all }: { problems: Problem[]; all: Grain[] }) {
  const keyOf = ({ cause }: Problem, at: number) => `${cause.code} ${cause.subjects.join()} ${at}`;
  return <ul class="reasons">{problems.map((it, at) => <Reason key={keyOf(it, at)} problem={it} all={all} />)}</ul>;
}

export function Reasons({ problems, all }: { problems: Problem[]; all: Grain[] }) {
  const rest = problems.slice(LISTED_REASONS);
  if (problems.length === 0) return null;
  return (
    <section aria-label="Problems">
      <List problems={problems.slice(0, LISTED_REASONS)} all={all} />
      {rest.length > 0 && (
        <details><summary>{count(rest.length, 'more problem')}</summary><List problems={rest} all={all} /></details>
      )}
    </section>
  );
}

export function Notices({ view: { findings = [] }, all }: { view: Cluster; all: Grain[] }) {
  const notices = findings.filter((it) => it.severity === 'info').map((cause) => ({ cause, consequences: [] }));
  return notices.length > 0 ? <Card title="Notes"><List problems={notices} all={all} /></Card> : null;
}
