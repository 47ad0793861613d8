// The sections of the main navigation.
import { isMember, may, type Permission } from '../api/roles';
import type { IconName } from '../parts/icon';

export interface Section {
  id: string;
  title: string;
  icon: IconName;
  needs?: Permission;
}

const SECTIONS: Section[] = [
  { id: '', title: 'Overview', icon: 'home' },
  { id: 'grains', title: 'Grains', icon: 'grain' },
  { id: 'nodes', title: 'Nodes', icon: 'node', needs: 'readNodes' },
  { id: 'backups', title: 'Backups', icon: 'shield', needs: 'readBackups' },
  { id: 'activity', title: 'Activity', icon: 'plan', needs: 'readEvents' },
  { id: 'settings', title: 'Settings', icon: 'knobs' },
];

export function allowedSections(): Section[] {
  return SECTIONS.filter((it) => (isMember() ? ['', 'settings'].includes(it.id) : !it.needs || may(it.needs)));
}
