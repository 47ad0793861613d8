// Lists the files of a snapshot, a backup or an orphan. Downloads them, or puts them back into their grain.
import { Fragment } from 'preact';
import { useLocation } from 'preact-iso';
import { Action, done, type Report } from '../actions/action';
import { api, ApiError, body, named, send, withQuery } from '../api/client';
import { pause } from '../api/streams';
import type { Grain, Schemas } from '../api/types';
import { grains } from '../live/lists';
import { useRead, useResource } from '../live/resource';
import { ActionButton } from '../parts/dialog';
import { Icon } from '../parts/icon';
import { Head, Loaded } from '../parts/layout';
import { Table } from '../parts/table';
import { Name } from '../parts/text';
import { scrapctl } from '../text/command';
import { capital, dayAndClock, size, visible } from '../text/format';
import { apiUrl, filesUrl, type Source, sourceIn } from './source';

const POLL_MS = 300;
/** The directory with all data of an application. The others belong to SCRAP. */
const VOLUMES = '/volumes';

interface EntryProps {
  source: Source;
  folder: string;
  file: Schemas['FileView'];
}

function pathOf({ folder, file }: EntryProps): string {
  return `${folder.replace(/\/$/, '')}/${file.name}`;
}

/** Takes a snapshot of the current state, and returns its name. The leader removes it after a week. */
async function keepSnapshot(grain: string): Promise<string> {
  const name = `before-put-back-${new Date().toISOString().replace(/[-:Z]/g, '').replace(/[T.]/g, '-')}`;
  let operation = await body(api.POST('/v1/grains/{name}/snapshots', { ...named(grain), body: { name } }));
  while (operation.state === 'running') {
    await pause(POLL_MS);
    operation = await body(api.GET('/v1/operations/{id}', { params: { path: { id: operation.id } } }));
  }
  const { message, hint } = operation.summary;
  if (operation.state !== 'succeeded') {
    throw new ApiError({ status: 0, detail: message ?? 'the snapshot has failed', hint });
  }
  return name;
}

function putBackCommand(entry: EntryProps): string {
  const { source: { kind, id, grain }, folder, file } = entry;
  const path = pathOf(entry);
  if (kind === 'backup') return scrapctl('backup', 'restore', grain, path, '--id', id);
  const push = file.kind === 'folder' ? ['--unpack', '-', `${grain}:${folder}`] : ['-', `${grain}:${path}`];
  return `${scrapctl('pull', `${kind === 'orphan' ? id : `${grain}@${id}`}:${path}`, '-')} | ${scrapctl('push', push)}`;
}

function PutBack(entry: EntryProps) {
  const { source, folder, file } = entry;
  const run = async (report: Report) => {
    report('Reading it');
    // An archive keeps the owner and the other attributes of a single file.
    const headers = { accept: 'application/vnd.scrap.file+tar, application/x-tar' };
    const response = await send(new Request(apiUrl(source, 'download', pathOf(entry), true), { headers }));
    const isArchive = /[+-]tar\b/.test(response.headers.get('content-type') ?? '');
    const content = await response.blob();
    report('Keeping the current state as a snapshot');
    const snapshot = await keepSnapshot(source.grain);
    report(`Writing it into ${source.grain}`);
    const query = isArchive ? { path: folder, unpack: true } : { path: pathOf(entry) };
    await send(new Request(withQuery(`/v1/grains/${source.grain}/upload`, query), {
      method: 'POST', body: content, headers: { 'content-type': 'application/octet-stream' },
    }));
    const path = <bdi>{visible(pathOf(entry))}</bdi>;
    return done(<>{path} is restored. The snapshot {snapshot} has the previous state.</>);
  };
  return (
    <Action title={`Put ${file.kind === 'folder' ? 'a directory' : 'a file'} back into ${source.grain}`}
      button="Put it back"
      command={putBackCommand(entry)} run={run}
      effects={{
        downtime: ['None', `${source.grain} is not stopped`],
        loss: ['Files of the same name', 'They are replaced, and kept in a snapshot for a week'],
      }}>
      <p><code><bdi>{visible(pathOf(entry))}</bdi></code></p>
      <p class="dim">The data passes through this browser, which is slow for large directories.</p>
    </Action>
  );
}

function EntryName(entry: EntryProps) {
  const { source, file } = entry;
  const name = <bdi>{visible(file.name)}</bdi>;
  if (file.kind === 'folder') {
    return <a class="state" href={filesUrl(source, pathOf(entry))}><Icon name="folder" /><b>{name}</b></a>;
  }
  const target = file.target && <> → <bdi>{visible(file.target)}</bdi></>;
  return <span class="state"><Icon name="file" tone="dim" /><span>{name}{target}</span></span>;
}

function Buttons(entry: EntryProps) {
  const { source, file: { kind, name } } = entry;
  if (kind !== 'file' && kind !== 'folder') return null;
  return (
    <>
      <a class="btn small" href={apiUrl(source, 'download', pathOf(entry))}
        download={kind === 'folder' ? `${name}.tar` : name}>
        Download<span class="sr"> {name}</span>
      </a>
      {source.grain && (
        <ActionButton needs="upload" kind="small" about={name} dialog={<PutBack {...entry} />}>Put back…</ActionButton>
      )}
    </>
  );
}

function Folder({ source, folder }: { source: Source; folder: string }) {
  const url = apiUrl(source, 'files', folder);
  const read = async () => (await (await send(new Request(url))).json()) as Schemas['FolderView'];
  const listing = useRead(read, [url], { once: true });
  const parts = folder.split('/').filter(Boolean);
  const urlUpTo = (at: number) => filesUrl(source, `/${parts.slice(0, at + 1).join('/')}`);
  const entry = (file: Schemas['FileView']) => ({ source, folder, file });
  return (
    <section class="card">
      <header>
        <nav class="crumbs" aria-label="Directory">
          <a href={filesUrl(source, '/')}>Top</a>
          {parts.map((part, at) => <Fragment key={at}> / <a href={urlUpTo(at)}><bdi>{part}</bdi></a></Fragment>)}
        </nav>
      </header>
      <Loaded from={listing}>
        {({ files, more }) => (
          <>
            <Table key={url} rows={files} id={(it) => it.name} empty="This directory is empty." columns={[
              { head: 'Name', class: 'text', cell: (it) => <EntryName {...entry(it)} /> },
              { head: 'Size', class: 'wide num', cell: (it) => it.kind === 'file' && size(it.size) },
              { head: 'Changed', class: 'wide', cell: (it) => dayAndClock(it.modified) },
              { head: 'Actions', class: 'buttons', cell: (it) => <Buttons {...entry(it)} /> },
            ]} />
            {more && <p class="remark">The directory has more entries than this list contains.</p>}
          </>
        )}
      </Loaded>
    </section>
  );
}

export function FilesPage() {
  const [{ query }, known] = [useLocation(), useResource(grains)];
  const source = sourceIn(query);
  if (!source) return <Head title="Files" facts="This address names no snapshot, backup or orphan." />;
  const facts = (
    <>
      {source.grain && <span>Of <Name kind="grains" name={source.grain} /></span>}
      <span>{capital(source.kind)} {source.time ? `of ${dayAndClock(source.time)}` : source.id}</span>
    </>
  );
  const show = (all: Grain[]) => {
    const isApplication = all.some((it) => it.metadata.name === source.grain && it.spec.app);
    return <Folder source={source} folder={query.path?.startsWith('/') ? query.path : isApplication ? VOLUMES : '/'} />;
  };
  return <><Head title="Files" facts={facts} /><Loaded from={known}>{show}</Loaded></>;
}
