// The form for a compose file, with its `.env` and the other files that it reads.
import { signal } from '@preact/signals';
import { useLocation } from 'preact-iso';
import { isLive } from '../live/connection';
import { policies } from '../live/lists';
import { useResource } from '../live/resource';
import { useAttempt } from '../parts/attempt';
import { NameField, onSubmit, SelectField, TextField } from '../parts/fields';
import { Card } from '../parts/layout';
import { scrapctl } from '../text/command';
import { yaml } from '../text/manifest';
import { review } from './apply';
import { CatalogueSearch, ChosenEntry, type Project } from './catalogue';
import { FurtherFile, problemIn, SourceText } from './editor';
import { SIZE } from './settings';

const [MAIN, OVERRIDE] = ['compose.yaml', 'compose.override.yaml'];
const NO_FILES = new Map([[MAIN, ''], ['.env', '']]);

// The draft stays while the user visits other screens, for example to create a network.
const [name, policy, memory, disk, draft] = [signal(''), signal(''), signal(''), signal(''), signal(NO_FILES)];
/** The entry of the catalogue that has filled the draft. Its override file contains the name. */
const chosen = signal<Project>();

/** Fills the form with a project, or empties it. */
function fill(project?: Project): void {
  for (const it of [policy, memory, disk]) it.value = '';
  name.value = project?.name ?? '';
  draft.value = new Map([...NO_FILES, ...Object.entries(project?.files ?? {})]);
  chosen.value = project;
}

/** Returns the file with the settings of the form, as the command needs it. Without settings, there is none. */
function overrideFile(): Record<string, string> {
  const limits = { memory: memory.value || undefined, disk: disk.value || undefined };
  const settings = { policy: policy.value || undefined, resources: (limits.memory ?? limits.disk) && limits };
  const file = {
    // The name of the directory counts only for a project without a name.
    name: (/^name *:/m.test(draft.value.get(MAIN) ?? '') && name.value) || undefined,
    'x-scrap': (settings.policy ?? settings.resources) && settings,
  };
  return file.name ?? file['x-scrap'] ? { [OVERRIDE]: yaml(file) } : {};
}

function Settings() {
  const names = useResource(policies).data?.map((it) => it.metadata.name) ?? [];
  return (
    <div class="card fields">
      <div class="row">
        <NameField value={name} />
        <SelectField label="Policy" value={policy} help="Copies, failover and backups"
          choices={[['', 'The default'], ...names]} />
      </div>
      <div class="row">
        <TextField label="Memory" value={memory} pattern={SIZE} help="Automatic, or a limit such as 4GiB" />
        <TextField label="Disk" value={disk} pattern={SIZE} help="Automatic, or a limit such as 20GiB" />
      </div>
    </div>
  );
}

export function ComposeForm() {
  return (
    <div class="stack">
      {chosen.value
        ? <ChosenEntry project={chosen.value} files={draft.value} onDiscard={() => fill()} />
        : <CatalogueSearch name={name} hasDraft={Boolean(draft.value.get(MAIN))} onChosen={fill} />}
      <FilesForm />
    </div>
  );
}

function FilesForm() {
  const { route } = useLocation();
  const texts = draft.value;
  const { run, problem } = useAttempt();
  const setText = (path: string, text: string) => (draft.value = new Map(texts).set(path, text));
  const others = [...texts.keys()].filter((it) => it !== MAIN);
  const problemOfFile = (path: string) => problemIn(path === MAIN ? undefined : path, others, problem);
  const submit = () => {
    // An empty `.env` would clear the variables of an existing grain.
    const files = Object.fromEntries([...texts].filter(([path, text]) => path !== MAIN && (text || path !== '.env')));
    const source = { text: texts.get(MAIN) ?? '', name: name.value, files: { ...overrideFile(), ...files } };
    const command = scrapctl('apply', '-f', `${name.value}/${MAIN}`);
    const applied = (grain?: string) => {
      fill();
      route(`/ui/grains/${grain ?? ''}`);
    };
    return run(review(source, command, applied));
  };
  return (
    <form class="stack" onSubmit={onSubmit(submit)}>
      {texts.has(OVERRIDE) ? !chosen.value && <div class="card fields"><NameField value={name} /></div> : <Settings />}
      {[...texts].map(([path, text]) => (
        <Card key={path} title={path} aside={path === MAIN ? 'Paste it as it is' : 'Viewers cannot read it'}>
          <SourceText label={`Content of ${path}`} text={text} minRows={path === MAIN ? undefined : 4}
            problem={problemOfFile(path)} onInput={(typed) => setText(path, typed)} />
        </Card>
      ))}
      {!texts.has(OVERRIDE) && Object.entries(overrideFile()).map(([path, text]) => (
        <Card key={path} title={path} aside="From the fields above">
          <SourceText label={`Content of ${path}`} text={text} minRows={2} />
        </Card>
      ))}
      <div class="card">
        <FurtherFile onAdd={(path) => !texts.has(path) && setText(path, '')} />
        <footer><button class="btn main" disabled={!isLive.value}>Review…</button></footer>
      </div>
    </form>
  );
}
