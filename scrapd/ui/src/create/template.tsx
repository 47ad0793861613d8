// The form for a grain from a template.
import { useSignal } from '@preact/signals';
import { templates } from '../live/lists';
import { useResource } from '../live/resource';
import { openDialog } from '../parts/dialog';
import { NameField, onSubmit, SelectField, TextField } from '../parts/fields';
import { option, pairsIn, scrapctl } from '../text/command';
import { HostFields, hostOf } from './host';
import { LaunchDialog } from './launch';
import { CONTAINER_RESOURCES, launchOptions, manifestWith, SettingsFields, useNetwork, useSettings } from './settings';

export function TemplateForm() {
  const settings = useSettings();
  const [chosen, script, port] = [useSignal(''), useSignal(''), useSignal('')];
  const imported = useResource(templates).data?.map((it) => it.metadata.name);
  const template = chosen.value || (imported?.[0] ?? 'process');
  const isContainer = template !== 'process';
  const chosenNetwork = useNetwork(settings);
  const network = isContainer ? chosenNetwork : undefined;

  const review = () => {
    const command = script.value.trim() ? ['sh', '-c', script.value.trim()] : undefined;
    const exposed = network && port.value;
    const host = hostOf(settings, network);
    const rules = [...(exposed ? [{ port: Number(exposed), protocol: 'tcp' as const }] : []), ...host.rules];
    const manifest = manifestWith(settings, {
      template,
      command,
      env: settings.env.value.trim() ? pairsIn(settings.env.value) : undefined,
      health: port.value ? { tcp: { port: Number(port.value) } } : undefined,
      network: network ? { name: network } : undefined,
      ingress: rules.length > 0 ? rules : undefined,
      resources: isContainer ? CONTAINER_RESOURCES : undefined,
    });
    const options = [
      option('--network', network),
      option('--expose', exposed && `${exposed}/tcp`),
      host.options,
      option('--health-port', port.value),
      command && ['--', command],
    ];
    const line = scrapctl('launch', template, settings.name.value, launchOptions(settings), options);
    openDialog(<LaunchDialog manifest={manifest} command={line} />);
  };

  const choices = [...(imported ?? []), 'process'].map((it, at): [string, string] =>
    [at === 0 ? '' : it, it === 'process' ? 'process: a program of the node, without isolation' : it]);
  return (
    <form class="card form" onSubmit={onSubmit(review)}>
      <div class="fields">
        <div class="row">
          <NameField value={settings.name} />
          {imported
            ? <SelectField label="Template" value={chosen} choices={choices} />
            : <TextField label="Template" value={chosen} placeholder="process" />}
        </div>
        <div class="row">
          <TextField label="Command" value={script} required={!isContainer}
            help={isContainer
              ? 'Runs in sh. By default, the init system starts'
              : 'Runs in sh, in its data directory'} />
          <TextField label="Port" value={port} pattern="[0-9]{1,5}"
            help={network ? 'It is opened, and the health check connects to it' : 'The health check connects to it'} />
        </div>
        {network && <HostFields settings={settings} />}
        <SettingsFields settings={settings} isContainer={isContainer} />
      </div>
      <footer><button class="btn main">Review…</button></footer>
    </form>
  );
}
