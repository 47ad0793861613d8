// The disks of a node. The demo has no ZFS, so they are added to its response.
import type { Node, Schemas } from '../src/api/types';
import { answer, card, checkAccessibility, HOSTILE, leaveReplaced, open, row, scenario, see } from './browser';
import { read } from './cluster';

scenario('a node lists its disks with the reasons for their health', async () => {
  const common = { isSystem: true, isDirect: true, size: '4TiB', problems: [] };
  const smart = { checked: new Date().toISOString(), warnings: [], pending: 8 };
  const disks: Schemas['DiskFacts'][] = [
    { ...common, id: '1', path: '/dev/a', model: HOSTILE, serial: 'S1', health: 'failing', problems: ['worn'], smart },
    { ...common, id: '2', path: '/dev/mmcblk0', health: 'unknown', smartError: 'not supported' },
  ];
  const nodes = await read<Node[]>('/v1/nodes');
  await answer('/v1/nodes', nodes.map((node) => ({ ...node, status: { ...node.status, disks } })));
  await open('nodes/ada');
  await see('failing. Worn', row(HOSTILE, card('Disks')));
  await see('8 pending', row('S1', card('Disks')));
  await see('unknown. No SMART: not supported', row('mmcblk0', card('Disks')));
  await checkAccessibility();
  await leaveReplaced();
});
