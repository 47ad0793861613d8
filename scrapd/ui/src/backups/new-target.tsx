// The form for a backup target. It creates the same objects as `scrapctl target create`.
import { useSignal } from '@preact/signals';
import { useMemo } from 'preact/hooks';
import { Action, type Outcome, type Report } from '../actions/action';
import { api, ApiError, body, named, newSecretName, problemOf, putSecret } from '../api/client';
import { pause } from '../api/streams';
import type { Schemas, Target } from '../api/types';
import { nodes } from '../live/lists';
import { useResource } from '../live/resource';
import { CheckField, NameField, Segments, SelectField, TextField } from '../parts/fields';
import { Check } from '../parts/layout';
import { Secret } from '../parts/text';
import { inSequence, option, scrapctl } from '../text/command';

const POLL_MS = 500;
export const KEEP_THE_KEY =
  'Keep the recovery key outside of the cluster. Without it, nothing can be restored after all nodes are lost.';

const KINDS = {
  disk: {
    label: 'Directory', prefix: '', pattern: '/.+', help: 'On the mounted disk, such as /mnt/backup/scrap',
  },
  sftp: {
    label: 'Location', prefix: 'sftp:', pattern: '\\S+@\\S+:.+',
    help: 'USER@HOST:/PATH, or //USER@HOST:PORT//PATH with another port',
  },
  s3: { label: 'Bucket', prefix: 's3:', pattern: 'https://\\S+/\\S+', help: 'https://HOST/BUCKET' },
};

/** Returns the policies that list their targets, each with these in addition. The others use new targets anyway. */
export async function policiesWith(targets: string[]) {
  const listing = (await body(api.GET('/v1/policies'))).filter((it) => it.spec.backup?.targets?.length);
  return listing.map(({ metadata: { name, labels, annotations }, spec }) => ({
    apiVersion: 'scrap/v1' as const,
    kind: 'Policy' as const,
    metadata: { name, labels, annotations },
    spec: { ...spec, backup: { ...spec.backup, targets: [...new Set([...spec.backup?.targets ?? [], ...targets])] } },
  }));
}

function targetManifest(name: string, spec: Schemas['TargetSpec']) {
  return { apiVersion: 'scrap/v1' as const, kind: 'BackupTarget' as const, metadata: { name }, spec };
}

async function untilIdle(name: string): Promise<Target['status']> {
  for (;;) {
    const target = await body(api.GET('/v1/targets/{name}', named(name))).catch((error: unknown) => {
      // A phone loses its requests when it is locked. The target exists by now, so the form could not be sent again.
      if (problemOf(error).status > 0) throw error;
    });
    if (target && !target.status.busy) return target.status;
    await pause(POLL_MS);
  }
}

class OwnDiskError extends ApiError {
  constructor(node: string) {
    super({
      status: 0,
      detail: `the directory is on node ${node}'s own disk, so the target is not saved`,
      hint: 'its backups would be lost with that disk. Mount the USB disk, and test again. '
        + 'The test has left a repository in the directory',
    });
  }
}

/** Creates a target and its repository. Removes the target again if this fails, so that the form can be corrected. */
async function createTested(name: string, spec: Schemas['TargetSpec'], allowsOwnDisk: boolean, report: Report) {
  if ((await body(api.GET('/v1/targets'))).some((it) => it.metadata.name === name)) {
    throw new ApiError({ status: 0, detail: `target ${name} exists already`, hint: 'choose another name' });
  }
  report('Testing the target');
  // No backup begins before the test has passed.
  await api.POST('/v1/apply', { body: [targetManifest(name, { ...spec, optIn: true })] });
  const { failure, notices = [] } = await untilIdle(name);
  if (!failure && (allowsOwnDisk || notices.every((it) => it.code !== 'target-on-own-disk'))) return;
  await api.DELETE('/v1/targets/{name}', { params: { path: { name }, query: { force: true } } });
  if (!failure) throw new OwnDiskError(spec.node ?? '');
  // The commands in the hint need the target.
  const hint = failure.error.hint?.split('. ').filter((it) => !it.includes('scrapctl')).join('. ');
  const errors = [{ pointer: '', detail: failure.error.what }];
  throw new ApiError({ status: 0, detail: 'the target does not work, so it is not saved', errors, hint });
}

/** Does not wait for the first backups: they can take hours, and are useless without the recovery key. */
async function startBackups(name: string, spec: Schemas['TargetSpec']): Promise<Outcome> {
  await api.POST('/v1/apply', { body: [targetManifest(name, spec), ...await policiesWith([name])] });
  const { key } = await body(api.GET('/v1/recovery-key'));
  const content = (
    <div class="fields">
      <ul class="checks">
        <Check tone="ok" title={`Target ${name} is saved`}>
          The first backups run in the background. Backups → Targets shows their progress.
        </Check>
      </ul>
      <p><b>{KEEP_THE_KEY}</b> Also keep the location of the target, and its login.</p>
      <Secret label="recovery key" text={key} />
    </div>
  );
  return { content };
}

export function NewTarget() {
  const [kind, name, place] = [useSignal<keyof typeof KINDS>('disk'), useSignal(''), useSignal('')];
  const [chosenNode, user, key, hostKey] = [useSignal(''), useSignal(''), useSignal(''), useSignal('')];
  const nodeNames = (useResource(nodes).data ?? [])
    .filter(({ status }) => status.role !== 'witness' && status.state === 'online').map((it) => it.metadata.name);
  const secret = useMemo(() => newSecretName('target'), []);
  const { prefix, ...placeField } = KINDS[kind.value];
  const [isDisk, isSftp, isS3] = [kind.value === 'disk', kind.value === 'sftp', kind.value === 's3'];

  const repository = prefix + place.value.trim().replace(/^(sftp|s3):/, '');
  const node = isDisk ? chosenNode.value : undefined;
  const ssh = isSftp ? { key: secret, hostKey: hostKey.value.trim() } : undefined;
  const credentials = isS3 ? { user: user.value.trim(), secret } : undefined;
  const command = inSequence(
    !isDisk && scrapctl('secret', 'set', secret, isSftp && '--whole'),
    scrapctl(
      'target', 'create', name.value, repository, option('--node', node),
      ssh && ['--ssh-key', secret, option('--host-key', ssh.hostKey)],
      credentials && [option('--user', credentials.user), '--secret', secret],
    ),
  );
  // The consent applies only to the directory about which the form has warned.
  const [warned, keepsOwnDisk, location] = [useSignal(''), useSignal(false), `${node ?? ''}:${repository}`];
  const isOnOwnDisk = warned.value === location;
  const saved = useSignal('');
  const run = async (report: Report) => {
    const spec = { restic: { repository, credentials }, node, ssh };
    if (saved.value === name.value + location) return startBackups(name.value, spec);
    const allowsOwnDisk = isOnOwnDisk && keepsOwnDisk.value;
    // ssh rejects a key without its final newline.
    if (!isDisk) await putSecret(secret, key.value.trim() + (isSftp ? '\n' : ''));
    await createTested(name.value, spec, allowsOwnDisk, report)
      .catch(async (error: unknown) => {
        if (error instanceof OwnDiskError) [warned.value, keepsOwnDisk.value] = [location, false];
        if (!isDisk) await api.DELETE('/v1/secrets/{name}', named(secret)).catch(() => undefined);
        throw error;
      });
    saved.value = name.value + location;
    return startBackups(name.value, spec);
  };
  const choose = (it: keyof typeof KINDS) => ([kind.value, place.value, key.value] = [it, '', '']);
  return (
    <Action title="New backup target" button="Test and back up" command={command} run={run} isReady={node !== ''}>
      <Segments label="Kind" value={kind.value} onChange={choose}
        choices={[['disk', 'USB disk'], ['sftp', 'sftp server'], ['s3', 'S3']]} />
      <NameField value={name} />
      {isDisk && (
        <SelectField label="Node" value={chosenNode} choices={[['', 'Choose one'], ...nodeNames]}
          help="The machine on which the disk is mounted" />
      )}
      <TextField {...placeField} value={place} required />
      {isOnOwnDisk && <CheckField label="Keep the backups on the node's own disk" value={keepsOwnDisk} />}
      {isSftp && (
        <>
          <TextField label="Private key" value={key} rows={3} required
            help="Without a passphrase. Its public key must be in authorized_keys on the server" />
          <TextField label="Host key" value={hostKey} rows={2} required
            help="The line in /etc/ssh/ssh_host_ed25519_key.pub on the server" />
        </>
      )}
      {isS3 && (
        <div class="row">
          <TextField label="Access key ID" value={user} required />
          <TextField label="Secret access key" value={key} type="password" required />
        </div>
      )}
      <p>Grains and volumes get a backup now, and then on their policy's schedule, by default nightly.</p>
    </Action>
  );
}
