// Creates a grain from a template, an image, a compose file or a manifest.
import { useLocation } from 'preact-iso';
import { may } from '../api/roles';
import { Head, Tabs } from '../parts/layout';
import { yaml } from '../text/manifest';
import { ComposeForm } from './compose';
import { ManifestEditor } from './editor';
import { ImageForm } from './image';
import { TemplateForm } from './template';

const EXAMPLE = yaml({
  apiVersion: 'scrap/v1',
  kind: 'Grain',
  metadata: { name: 'hello' },
  spec: { template: 'process', command: ['python3', '-m', 'http.server', '8080'], health: { tcp: { port: 8080 } } },
});

export function NewGrainPage() {
  const { route } = useLocation();
  const manifest = () => (
    <ManifestEditor title="Paste or write manifests" text={EXAMPLE} canEdit
      onApplied={(grain) => grain && route(`/ui/grains/${grain}`)} />
  );
  return (
    <>
      <Head title="New grain" />
      <Tabs base="/ui/new" label="Source of the grain" tabs={[
        { id: '', title: 'Template', content: () => <TemplateForm /> },
        { id: 'image', title: 'Image', isShown: may('pull'), content: () => <ImageForm /> },
        { id: 'compose', title: 'Compose', isShown: may('apply'), content: () => <ComposeForm /> },
        { id: 'manifest', title: 'Manifest', isShown: may('apply'), content: manifest },
      ]} />
    </>
  );
}
