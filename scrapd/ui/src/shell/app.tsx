// Selects the screen for the session and the URL.
import type { ComponentChildren } from 'preact';
import { LocationProvider, useLocation } from 'preact-iso';
import { ActivityPage } from '../activity/page';
import { isRejected } from '../api/client';
import { isMember, may } from '../api/roles';
import { session } from '../api/session';
import { FilesPage } from '../backups/files';
import { BackupsPage } from '../backups/page';
import { NewGrainPage } from '../create/page';
import { GrainsPage } from '../grains/list';
import { OrphanPage } from '../grains/orphans';
import { GrainPage } from '../grains/page';
import { NodesPage } from '../nodes/list';
import { NodePage } from '../nodes/page';
import { OverviewPage } from '../overview/page';
import { Head } from '../parts/layout';
import { SettingsPage } from '../settings/page';
import { PasskeyOffer } from '../settings/passkey';
import { Frame } from './frame';
import { SignIn } from './sign-in';

function screenOf(section: string, name: string | undefined): ComponentChildren {
  switch (section) {
    case '': return <><PasskeyOffer /><OverviewPage /></>;
    case 'grains':
      if (name) return <GrainPage key={name} name={name} />;
      return isMember() ? <OverviewPage /> : <GrainsPage />;
    case 'new': return may('create') && <NewGrainPage />;
    case 'files': return may('readFiles') && <FilesPage />;
    case 'orphans': return name && may('readOrphans') && <OrphanPage key={name} id={name.replace('%40', '@')} />;
    case 'nodes': return may('readNodes') && (name ? <NodePage key={name} name={name} /> : <NodesPage />);
    case 'backups': return may('readBackups') && <BackupsPage />;
    case 'activity': return may('readEvents') && <ActivityPage />;
    case 'settings': return <SettingsPage />;
    default: return undefined;
  }
}

function Screen() {
  const [section = '', name] = useLocation().path.split('/').slice(2);
  const missing = <Head title="No such page" facts="It does not exist, or your role may not see it." />;
  return <Frame section={section} name={name}>{screenOf(section, name) || missing}</Frame>;
}

export function App() {
  if (!session.value) return null;
  if (!session.value.user || isRejected.value) return <SignIn />;
  return <LocationProvider scope={/^\/ui\/(?!licences\.txt)/}><Screen /></LocationProvider>;
}
