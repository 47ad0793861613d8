// Shows what an edit of an application's files changes, and applies it.
import type { ComponentChildren } from 'preact';
import { api, body, named, problemOf } from '../api/client';
import type { Grain, Source, SourceEdit } from '../api/types';
import { type Review, reviewPrepared } from '../create/apply';
import { Check } from '../parts/layout';
import { diff } from '../text/diff';
import { visible } from '../text/format';
import { isSame, textOf } from './draft';

type Edit = Omit<SourceEdit, 'revision'>;

export const OUTDATED = 'the application was also changed without these files, for example in the manifest';
export const FOLLOWS_GIT = 'it follows a git repository. The next commit fails if it conflicts with your edit';

export function followsGit({ metadata }: Grain): boolean {
  return 'git-definition' in (metadata.annotations ?? {});
}

/** Returns whether the cluster merges a new file with this path into the compose files. */
function isOverride(path: string): boolean {
  return /^(docker-)?compose\.([^/]*\.)?ya?ml$/.test(path);
}

/** Returns the stored files of an application, or `null` if it has none. */
export function readSource(name: string): Promise<Source | null> {
  return body(api.GET('/v1/grains/{name}/source', named(name))).catch((error: unknown) => {
    if (problemOf(error).status === 404) return null;
    throw error;
  });
}

/** Returns the manifest for an edit. Unless it is a dry run, the cluster stores the files and their secret. */
export function sendEdit(name: string, { revision }: Source, edit: Edit, dryRun?: true) {
  const params = { path: { name }, query: { dryRun } };
  return body(api.POST('/v1/grains/{name}/source', { params, body: { ...edit, revision } }));
}

function Diff({ before, after }: { before: string; after: string }) {
  const lines = diff(before, after).map(({ kind, text }) => {
    const content = <bdi dir="ltr">{visible(text)}</bdi>;
    switch (kind) {
      case 'removed': return <del>− {content}</del>;
      case 'added': return <ins>+ {content}</ins>;
      case 'same': return <span>{'  '}{content}</span>;
      case 'gap': return <span>⋯</span>;
    }
  });
  return <span class="change diff">{lines}</span>;
}

function Item({ verb, name, children }: { verb: string; name: string; children: ComponentChildren }) {
  return <Check tone="plan" title={<>{verb} <bdi>{name}</bdi></>}>{children}</Check>;
}

/** Lists the changes. It shows new content only where the cluster shows the old one, and for new compose files. */
export function Edits({ source, edit }: { source: Source; edit: Edit }) {
  const files = Object.entries(edit.files ?? {}).map(([path, text]) => {
    const exists = source.files.some((it) => it.path === path);
    const before = !exists && isOverride(path) ? '' : textOf(source, path);
    const verb = text === null ? 'Remove' : !exists ? 'Add' : before === undefined ? 'Replace' : 'Change';
    return (
      <Item key={path} verb={`${verb} file`} name={path}>
        {text !== null && before !== undefined && <Diff before={before} after={text.replaceAll('\r\n', '\n')} />}
        {text === '' && 'It will be empty'}
      </Item>
    );
  });
  const variables = edit.variables?.map(({ file, name, value }) => {
    const stored = source.variables.find((it) => isSame(it, { file, name }));
    const verb = value == null ? 'Remove' : stored ? 'Replace' : 'Add';
    return (
      <Item key={`${file} ${name}`} verb={`${verb} variable`} name={name}>
        {value === '' && 'It will be empty'}
        {value && stored?.value != null && <Diff before={stored.value} after={value} />}
      </Item>
    );
  });
  return <>{files}{variables}</>;
}

/** Returns a notice for each new variable without which the edit results in the same manifests. */
async function unusedVariables(name: string, source: Source, edit: Edit, manifests: object[]): Promise<string[]> {
  const { variables = [] } = edit;
  const added = variables.filter((variable) => !source.variables.some((it) => isSame(it, variable)));
  const notices = await Promise.all(added.map(async (variable) => {
    const others = { ...edit, variables: variables.filter((it) => it !== variable) };
    const without = await sendEdit(name, source, others, true).catch(() => undefined);
    if (JSON.stringify(without?.manifests) !== JSON.stringify(manifests)) return [];
    return `variable \`${variable.name}\` changes no service. A compose file has to use it, `
      + `with \`\${${variable.name}}\` or \`env_file\``;
  }));
  return notices.flat();
}

/** Opens the dialog that applies an edit. Throws if the files have errors. */
export async function reviewEdit(grain: Grain, source: Source, edit: Edit, review: Partial<Review>): Promise<void> {
  const { name } = grain.metadata;
  const [prepared, known] = await Promise.all([
    sendEdit(name, source, edit, true),
    // The user has seen the notices about the stored files.
    sendEdit(name, source, {}, true).then((it) => it.notices, (): string[] => []),
  ]);
  const warnings = followsGit(grain) ? [FOLLOWS_GIT] : [];
  const unused = await unusedVariables(name, source, edit, prepared.manifests);
  const notices = [...warnings, ...unused, ...prepared.notices.filter((it) => !known.includes(it))];
  let stored: unknown;
  await reviewPrepared({ ...prepared, notices }, {
    // `scrapctl` has no command that edits the stored files.
    command: '',
    hasOwnChanges: true,
    // A second attempt in the same dialog would have an outdated revision.
    before: async () => (stored ??= await sendEdit(name, source, edit)),
    ...review,
  });
}
