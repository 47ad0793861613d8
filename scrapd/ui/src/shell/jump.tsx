// Finds a screen, a grain, a volume or a node by its name.
import { useState } from 'preact/hooks';
import { useLocation } from 'preact-iso';
import { grains, nodes, volumes } from '../live/lists';
import { useResource } from '../live/resource';
import { closeDialog, DialogTitle } from '../parts/dialog';
import { onSubmit, Search } from '../parts/fields';
import { Icon } from '../parts/icon';
import { Empty } from '../parts/layout';
import { allowedSections, type Section } from './sections';

const RESULTS = 9;

export function Jump() {
  const [text, setText] = useState('');
  const { route } = useLocation();
  const places = (icon: 'grain' | 'node', objects: { metadata: { name: string } }[] = []): Section[] =>
    objects.map(({ metadata: { name } }) => ({ id: `${icon}s/${name}`, title: name, icon }));
  const all = [
    ...allowedSections(), ...places('grain', useResource(grains).data), ...places('node', useResource(nodes).data),
    ...places('grain', useResource(volumes).data),
  ];
  const position = (it: Section) => it.title.toLowerCase().indexOf(text.trim().toLowerCase());
  const found = all.filter((it) => position(it) >= 0).sort((a, b) => position(a) - position(b)).slice(0, RESULTS);
  const openFirst = () => {
    if (!found[0]) return;
    closeDialog();
    route(`/ui/${found[0].id}`);
  };
  return (
    <form class="jump" onSubmit={onSubmit(openFirst)}>
      <DialogTitle>Jump to</DialogTitle>
      <div class="fields"><Search label="Name" value={text} onInput={setText} /></div>
      {found.map((it) => (
        <a key={it.id} href={`/ui/${it.id}`}><Icon name={it.icon} />{it.title}</a>
      ))}
      {found.length === 0 && <Empty>Nothing has this name.</Empty>}
    </form>
  );
}
