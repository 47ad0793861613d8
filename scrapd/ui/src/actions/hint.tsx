// Shows advice of the API. If the page can do what a command in it does, it shows a button instead of the command.
import type { ComponentChildren } from 'preact';
import { isMember, may, type Permission } from '../api/roles';
import { NewTarget } from '../backups/new-target';
import { VpsFile } from '../grains/tunnel';
import { grains, volumes } from '../live/lists';
import { ActionButton } from '../parts/dialog';
import { Sentence } from '../parts/text';
import { ProxyForm } from '../proxy/form';
import { InitTarget, VerifyTarget } from './data';
import { FailOver, Move, Start, Stop } from './grain';
import { AddNode, Arm, ConfirmOff, Drain, RemoveNode } from './node';

/** The permission and the text of a button, and its dialog or the path of its screen. */
type Remedy = [Permission, string, ComponentChildren];

function parse(command: string) {
  const [, verb, name = ''] = /^scrapctl ((?:(?:node|target|backup|op|edit|notify|cluster|proxy|network) )?\S+) ?(\S*)/
    .exec(command) ?? [];
  return { verb, name };
}

function remedyFor(command: string): Remedy | undefined {
  const { verb, name } = parse(command);
  const grain = grains.reading.value.data?.find((it) => it.metadata.name === name);
  const stored = grain ?? volumes.reading.value.data?.find((it) => it.metadata.name === name);
  const node = /--node ([a-z0-9-]+)/.exec(command)?.[1];
  switch (verb) {
    case 'status': return ['readCluster', 'Show problems', ''];
    case 'forecast': return ['readForecast', 'Show the forecast', node ? `?fail=${node}` : '?fail'];
    case 'info': case 'availability': return stored && ['readEvents', `Show ${name}`, `grains/${name}`];
    case 'logs': return grain && ['readLogs', 'Show log', `grains/${name}/logs`];
    case 'edit grain': case 'edit volume': return stored && ['apply', `Edit ${name}`, `grains/${name}/manifest`];
    case 'edit policy': return ['managePolicies', 'Edit the policy', `settings/policies?name=${name}`];
    case 'start': return grain && ['start', `Start ${name}…`, <Start name={name} />];
    case 'stop': return grain && ['stop', `Stop ${name}…`, <Stop name={name} />];
    case 'migrate': return grain && ['move', `Move ${name}…`, <Move grain={grain} />];
    case 'failover': return stored && ['failOver', `Fail over ${name}…`, <FailOver grain={stored} />];
    case 'op ls': case 'op attach': return ['readEvents', 'Show operations', 'activity/operations'];
    case 'node ls': return ['readNodes', 'Show nodes', 'nodes'];
    case 'node info': return ['readNodes', `Show ${name}`, `nodes/${name}`];
    case 'node logs': return ['readNodeLogs', `Show log of ${name}`, `nodes/${name}/logs`];
    case 'node add': return ['manageNodes', 'Add a node…', <AddNode />];
    case 'node drain': return ['manageNodes', `Drain ${name}…`, <Drain name={name} />];
    case 'node rm': return ['manageNodes', `Remove ${name}…`, <RemoveNode name={name} />];
    case 'node confirm-off': return ['manageNodes', `Confirm that ${name} is off…`, <ConfirmOff name={name} />];
    case 'cluster arm': return ['arm', 'Enable…', <Arm node={node} />];
    case 'backup ls': return ['readBackups', 'Show backups', 'backups'];
    case 'target info': return ['readBackups', 'Show targets', 'backups/targets'];
    case 'target create': return ['manageTargets', 'New target…', <NewTarget />];
    case 'target init': return ['manageTargets', 'Create the repository…', <InitTarget name={name} />];
    case 'target verify': return ['verifyTarget', `Verify ${name}…`, <VerifyTarget name={name} />];
    case 'notify add': case 'notify test': return ['manageNotifiers', 'Show notifiers', 'settings/notifications'];
    case 'proxy create': return ['manageProxy', 'Set up the proxy…', <ProxyForm />];
    case 'network tunnel': return grain && ['manageProxy', 'File for the VPS…', <VpsFile grain={grain} />];
    default: return undefined;
  }
}

/** Returns the button for a command, if there is one and the user may use it. */
export function buttonFor(command: string, kind?: 'small') {
  const [needs, text, target] = remedyFor(command) ?? [];
  if (!needs || !may(needs)) return undefined;
  return typeof target === 'string'
    ? <a class={`btn ${kind ?? ''}`} href={`/ui/${target}`}>{text}</a>
    : <ActionButton needs={needs} kind={kind} dialog={target}>{text}</ActionButton>;
}

export function Hint({ text }: { text: string }) {
  // Family members cannot follow advice for operators.
  return !isMember() && <Sentence text={text} replace={(command) => buttonFor(command, 'small')} />;
}

/** Shows advice in the dialog of `command`. Other options of this command stay text, because no button has them. */
export function DialogHint({ text, command = '' }: { text: string; command?: string }) {
  const isOwn = (other: string) => parse(other).verb === parse(command).verb;
  return <Sentence text={text} replace={(it) => (isOwn(it) ? undefined : buttonFor(it, 'small'))} />;
}
