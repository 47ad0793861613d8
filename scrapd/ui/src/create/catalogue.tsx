// Searches the catalogue of the node, as `scrapctl compose new` does. The node reads it only after a click.
import { type Signal, useSignal } from '@preact/signals';
import { body, problemOf, type ShownProblem, slowApi } from '../api/client';
import type { Schemas } from '../api/types';
import { useAttempt } from '../parts/attempt';
import { onSubmit, TextField } from '../parts/fields';
import { Card } from '../parts/layout';
import { Table } from '../parts/table';
import { ProblemNote, Sentence } from '../parts/text';
import { downloadProject } from '../text/tar';

export type Project = Schemas['NewProjectView'];

interface SearchProps {
  name: Signal<string>;
  /** Whether the form has a compose file, which an entry would replace. */
  hasDraft: boolean;
  onChosen: (project: Project) => void;
}

export function CatalogueSearch({ name, hasDraft, onChosen }: SearchProps) {
  const [words, owner, found] = [useSignal(''), useSignal(''), useSignal<Schemas['CatalogueView']>()];
  const { run, isBusy, problem } = useAttempt();
  const search = async () => {
    found.value = await body(slowApi.GET('/v1/catalogue', { params: { query: { search: words.value } } }));
  };
  const choose = async (entry: string) => {
    const wanted = { entry, name: name.value || undefined, owner: owner.value.trim() || undefined };
    onChosen(await body(slowApi.POST('/v1/catalogue/project', { body: wanted })));
  };
  const title = ({ id, link }: Schemas['CatalogueEntry']) =>
    link ? <a class="link" href={link} target="_blank" rel="noreferrer">{id}</a> : id;
  const button = ({ id }: Schemas['CatalogueEntry']) => (
    <button type="button" class="btn small" disabled={isBusy} onClick={() => void run(choose(id))}>
      {hasDraft ? 'Replace files' : 'Use'}
    </button>
  );
  return (
    <Card title="Catalogue" aside="Not tested by SCRAP">
      <form class="fields" onSubmit={onSubmit(() => run(search()))}>
        <div class="lookup">
          <TextField label="Application" value={words} placeholder="Such as photo backup" />
          <button class="btn" disabled={isBusy}>Search</button>
        </div>
        {found.value && (
          <>
            <div class="row">
              <TextField label="Grain name" value={name} help="Optional. The host name begins with it" />
              <TextField label="Owner" value={owner} help="Optional: the family member who gets this instance" />
            </div>
            <p>From <code><bdi>{found.value.source}</bdi></code></p>
          </>
        )}
      </form>
      {problem && <div key={problem.detail} ref={reveal}><ProblemNote problem={problem} /></div>}
      {found.value && (
        <Table rows={found.value.entries} id={(it) => it.id} pageRows={8} empty="No entry contains these words."
          columns={[
            { head: 'Entry', class: 'text', cell: title },
            { head: 'Description', class: 'text', cell: (it) => <bdi>{it.description}</bdi> },
            { head: 'Actions', class: 'buttons', cell: button },
          ]} />
      )}
    </Card>
  );
}

/** The button that has caused a problem can be far below it. */
function reveal(element: Element | null): void {
  element?.scrollIntoView({ block: 'center' });
}

export function ChosenEntry(
  { project, files, onDiscard }: { project: Project; files: Map<string, string>; onDiscard: () => void },
) {
  const problem = useSignal<ShownProblem>();
  const download = () => {
    try {
      downloadProject(project.name, files);
    } catch (error) {
      problem.value = problemOf(error);
    }
  };
  return (
    <Card title={`Grain ${project.name}`} aside="Note the passwords in .env: the dashboard never shows them again">
      <ul class="steps">{project.notes.map((it) => <li key={it}><Sentence text={it} /></li>)}</ul>
      {problem.value && <ProblemNote problem={problem.value} />}
      <footer>
        <button type="button" class="btn" onClick={onDiscard}>Discard</button>
        <button type="button" class="btn" onClick={download}>Download the files</button>
      </footer>
    </Card>
  );
}
