// The form for a compose file, with its `.env` and the other files that it reads.
import { useSignal } from '@preact/signals';
import { useLocation } from 'preact-iso';
import { useState } from 'preact/hooks';
import { problemOf, type ShownProblem } from '../api/client';
import { isLive } from '../live/connection';
import { NameField, onSubmit, TextField } from '../parts/fields';
import { Card } from '../parts/layout';
import { scrapctl } from '../text/command';
import { review } from './apply';
import { SourceText } from './editor';

const MAIN = 'compose.yaml';

/** Returns the part of a problem that concerns one file. The compose file gets what concerns no other. */
function problemIn(path: string, paths: string[], problem?: ShownProblem): ShownProblem | undefined {
  const pointerOf = (it: string) => `/files/${it.replaceAll('~', '~0').replaceAll('/', '~1')}`;
  const fileOf = (pointer: string) => paths.find((it) => pointerOf(it) === pointer) ?? MAIN;
  if (!problem?.errors?.length) return path === MAIN ? problem : undefined;
  const errors = problem.errors.filter((it) => fileOf(it.pointer) === path);
  return errors.length > 0 ? { ...problem, errors } : undefined;
}

export function ComposeForm() {
  const { route } = useLocation();
  const [name, newPath] = [useSignal(''), useSignal('')];
  const [texts, setTexts] = useState(new Map([[MAIN, ''], ['.env', '']]));
  const [problem, setProblem] = useState<ShownProblem>();
  const setText = (path: string, text: string) => setTexts(new Map(texts).set(path, text));
  const addFile = () => {
    const path = newPath.value.trim().replace(/^(\.\/)+/, '');
    if (path && !texts.has(path)) setText(path, '');
    newPath.value = '';
  };
  const submit = () => {
    // An empty `.env` would clear the variables of an existing grain.
    const files = Object.fromEntries([...texts].filter(([path, text]) => path !== MAIN && (text || path !== '.env')));
    const source = { text: texts.get(MAIN) ?? '', name: name.value, files };
    const command = scrapctl('apply', '-f', `${name.value}/${MAIN}`);
    return review(source, command, (grain) => grain && route(`/ui/grains/${grain}`))
      .then(() => undefined, problemOf).then(setProblem);
  };
  return (
    <form class="stack" onSubmit={onSubmit(submit)}>
      <div class="card fields"><NameField value={name} /></div>
      {[...texts].map(([path, text]) => (
        <Card key={path} title={path} aside={path === MAIN ? 'Paste it as it is' : 'Viewers cannot read it'}>
          <SourceText label={`Content of ${path}`} text={text} minRows={path === MAIN ? undefined : 4}
            problem={problemIn(path, [...texts.keys()], problem)} onInput={(typed) => setText(path, typed)} />
        </Card>
      ))}
      <div class="card">
        <div class="fields">
          <TextField label="Further file" value={newPath} help="A path that the compose file reads, such as app.env" />
        </div>
        <footer>
          <button type="button" class="btn" disabled={!newPath.value.trim()} onClick={addFile}>Add the file</button>
          <button class="btn main" disabled={!isLive.value}>Review…</button>
        </footer>
      </div>
    </form>
  );
}
