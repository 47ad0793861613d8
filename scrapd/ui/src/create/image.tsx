// The form for an application from one image.
import { useSignal } from '@preact/signals';
import type { Report } from '../actions/action';
import { architecturesOf, pinImages } from '../actions/images';
import { newSecretName, putSecret } from '../api/client';
import type { GrainManifest, Labels, Schemas } from '../api/types';
import { nodes } from '../live/lists';
import { useResource } from '../live/resource';
import { openDialog } from '../parts/dialog';
import { NameField, onSubmit, TextField } from '../parts/fields';
import { Loaded } from '../parts/layout';
import { Sentence } from '../parts/text';
import { linesIn, option, pairsIn, scrapctl } from '../text/command';
import { HostFields, hostOf } from './host';
import { LaunchDialog } from './launch';
import { launchOptions, manifestWith, SettingsFields, useNetwork, useSettings } from './settings';

const PORT = '[0-9]{1,5}(:[0-9]{1,5})?(/(tcp|udp))?';
/** The type of the API has only the number 0 for an automatic CPU, but requests can have the word. */
const AUTO = { cpu: 'auto' as unknown as number, memory: 'auto', disk: 'auto' };
const NO_RUNTIME = 'no node can run images. Set `runtime = "lxc"` under `[host]` on a Linux node, and install crun.';

function portOf(text: string): Schemas['PublishedPort'] {
  const [numbers = '', protocol] = text.split('/');
  const [port, target = port] = numbers.split(':');
  return { port: Number(port), target: Number(target), protocol: protocol === 'udp' ? 'udp' : 'tcp' };
}

function volumeOf(path: string): Schemas['ServiceMount'] {
  return { kind: 'volume', source: path.replace(/^\/+|\/+$/g, ''), target: path.replace(/\/+$/, '') };
}

/** Pulls the images of a manifest. The variables go into a secret, because viewers can read manifests. */
async function completed(manifest: GrainManifest, variables: Labels, report: Report) {
  if (!manifest.spec.app) return manifest;
  const app = await pinImages(manifest.spec.app, report);
  if (Object.keys(variables).length > 0) {
    app.secret = newSecretName(manifest.metadata.name);
    await putSecret(app.secret, JSON.stringify({ variables }));
  }
  return { ...manifest, spec: { ...manifest.spec, app } };
}

function Form() {
  const settings = useSettings();
  const [image, portText, volumeText] = [useSignal(''), useSignal(''), useSignal('')];
  const network = useNetwork(settings);
  const published = portText.value.split(' ').filter(Boolean);
  const ports = published.map(portOf);
  const tcpPorts = ports.filter((it) => it.protocol === 'tcp').map((it) => it.port);

  const review = () => {
    const name = settings.name.value;
    const [volumes, variables] = [linesIn(volumeText.value), pairsIn(settings.env.value)];
    const host = hostOf(settings, network, tcpPorts);
    // Only the proxy reaches a port that has nothing but a name.
    const named = host.rules.filter((it) => !tcpPorts.includes(it.port)).map((it) => portOf(`${it.port}`));
    const env = Object.fromEntries(Object.keys(variables).map((key) => [key, `\${${key}}`]));
    const service = { image: image.value.trim(), env, ports: [...ports, ...named], mounts: volumes.map(volumeOf) };
    const manifest = manifestWith(settings, {
      app: { services: { [name]: service } },
      network: network ? { name: network } : undefined,
      ingress: network ? [...ports.map(({ port, protocol }) => ({ port, protocol })), ...host.rules] : undefined,
      resources: AUTO,
    });
    const options = [
      option('--network', network), published.map((it) => ['--publish', it]), volumes.map((it) => ['--volume', it]),
      host.options,
    ];
    const command = scrapctl('launch', '--image', image.value.trim(), name, launchOptions(settings), options);
    const notes = network ? [] : ['the cluster has no network, so only `scrapctl forward` reaches the application'];
    openDialog(
      <LaunchDialog {...{ manifest, command, notes }} prepare={(report) => completed(manifest, variables, report)} />,
    );
  };

  return (
    <form class="card form" onSubmit={onSubmit(review)}>
      <div class="fields">
        <div class="row">
          <NameField value={settings.name} />
          <TextField label="Image" value={image} required help="Such as nginx:stable" />
        </div>
        <div class="row">
          <TextField label="Ports" value={portText} pattern={`${PORT}( +${PORT})* *`}
            help="Such as 80, or 80:8080 53/udp" />
          <TextField label="Volumes" value={volumeText} rows={1}
            help="One path in each line, besides those of the image" />
        </div>
        {network && <HostFields settings={settings} ports={tcpPorts} />}
        <SettingsFields settings={settings} isContainer isAuto />
      </div>
      <footer><button class="btn main">Review…</button></footer>
    </form>
  );
}

export function ImageForm() {
  return (
    <Loaded from={useResource(nodes)}>
      {(all) => (architecturesOf(all).length > 0
        ? <Form />
        : <p class="card empty"><Sentence text={NO_RUNTIME} /></p>)}
    </Loaded>
  );
}
