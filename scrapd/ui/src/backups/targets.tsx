// The backup targets.
import { Action } from '../actions/action';
import { VerifyTarget } from '../actions/data';
import { Hint } from '../actions/hint';
import { api, body } from '../api/client';
import type { Target } from '../api/types';
import { nodes, targets } from '../live/lists';
import { useResource } from '../live/resource';
import { nodeState } from '../nodes/list';
import { ActionButton } from '../parts/dialog';
import { State } from '../parts/icon';
import { Secret, Sentence } from '../parts/text';
import { Objects } from '../settings/objects';
import { scrapctl } from '../text/command';
import { ago, count } from '../text/format';
import { manifestOf } from '../text/manifest';
import { KEEP_THE_KEY, NewTarget, policiesWith } from './new-target';

function placeOf({ spec: { restic, zfs, removable } }: Target): string {
  if (restic) return `restic: ${restic.repository}`;
  if (zfs) return `ZFS: ${zfs.host}, ${zfs.dataset}`;
  return `Removable disks: ${removable?.disks.map((it) => it.name).join(', ') ?? ''}`;
}

/** Adds new targets to policies, as `scrapctl target create` does. A text with a policy stays as it is. */
async function withPolicies(text: string): Promise<string> {
  const manifests = (await body(api.POST('/v1/apply/prepare', { body: { text } }))).manifests as Target[];
  const names = manifests.filter((it) => it.kind === 'BackupTarget' && !it.spec.readOnly && !it.spec.optIn)
    .map((it) => it.metadata.name);
  if (names.length === 0 || manifests.some((it) => it.kind === 'Policy')) return text;
  return [`${text.trimEnd()}\n`, ...(await policiesWith(names)).map(manifestOf)].join('---\n');
}

function TargetState({ target: { spec, status } }: { target: Target }) {
  const node = useResource(nodes).data?.find((it) => it.metadata.name === spec.node);
  if (node && node.status.state !== 'online') {
    return <State tone="warn">No backups: its node {spec.node} is {nodeState(node)[1]}</State>;
  }
  const { verifications = [], failure, failing, busy, job, disk, lastBackup, notices = [] } = status;
  const damage = verifications.find((it) => it.damage)?.damage;
  const error = damage ?? failure?.error ?? verifications.find((it) => it.failure)?.failure?.error;
  const hint = error?.hint && <>. <Hint text={error.hint} /></>;
  if (error) return <State tone={damage ? 'bad' : 'warn'}><Sentence text={error.what} />{hint}</State>;
  if (failing.length > 0) return <State tone="warn">The backups of {count(failing.length, 'grain')} fail</State>;
  if (busy) return <State tone="plan"><Sentence text={job ?? 'busy'} />{disk && `. Do not unplug ${disk}`}</State>;
  if (notices.length > 0) {
    return notices.map((it) => (
      <p key={it.code}><State tone="warn"><Sentence text={it.message} />. <Hint text={it.hint ?? ''} /></State></p>
    ));
  }
  return lastBackup ? <State tone="ok">Last backup {ago(lastBackup)}</State> : <State tone="dim">No backup yet</State>;
}

function RecoveryKey() {
  const run = async () => {
    const { key } = await body(api.GET('/v1/recovery-key'));
    return { content: <div class="fields"><Secret label="recovery key" text={key} /></div> };
  };
  return (
    <Action title="Recovery key" button="Show the key" command={scrapctl('backup', 'key')} run={run}>
      <p>{KEEP_THE_KEY}</p>
    </Action>
  );
}

export function Targets() {
  const all = useResource(targets);
  const node = useResource(nodes).data?.[0]?.metadata.name;
  const verified = ({ status }: Target) => {
    const last = status.verifications?.flatMap((it) => it.at ?? []).sort().at(-1);
    return last ? ago(last) : 'never';
  };
  const verify = ({ metadata: { name } }: Target) => (
    <ActionButton needs="verifyTarget" kind="small" about={name} dialog={<VerifyTarget name={name} />}>
      Verify…
    </ActionButton>
  );
  return (
    <Objects kind="target" from={all} buttons={verify} complete={withPolicies} form={<NewTarget />}
      example={{ restic: { repository: '/mnt/backup/scrap' }, node }}
      aside={<ActionButton needs="readRecoveryKey" dialog={<RecoveryKey />}>Recovery key…</ActionButton>}
      remark={KEEP_THE_KEY}
      columns={[
        { head: 'Place', class: 'wide text', cell: (it) => <bdi>{placeOf(it)}</bdi> },
        { head: 'Backups', class: 'wide num', cell: (it) => it.status.backups },
        { head: 'Verified', class: 'wide', cell: verified },
        { head: 'State', class: 'text', cell: (it) => <TargetState target={it} /> },
      ]} />
  );
}
