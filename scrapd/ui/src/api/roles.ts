// Decides which parts of the page a user gets. The type check compares each row with `schema/openapi.json`.
import type { Requirement } from '../../generated/api';
import { session } from './session';
import type { Role } from './types';

const ROLES: Role[] = ['join', 'integration', 'viewer', 'owner', 'operator', 'admin'];

/** The endpoint, its lowest role, and whether it accepts a token that is limited to some grains. */
const REQUIREMENTS = {
  readCluster: ['GET /v1/cluster', 'integration', false],
  readNodes: ['GET /v1/nodes', 'integration', false],
  readQuorum: ['GET /v1/cluster/quorum', 'viewer', false],
  readForecast: ['GET /v1/forecast', 'viewer', false],
  readEvents: ['GET /v1/events', 'viewer', true],
  readAudit: ['GET /v1/audit', 'admin', false],
  readBackups: ['GET /v1/backups', 'viewer', false],
  readOrphans: ['GET /v1/orphans', 'viewer', false],
  readPolicies: ['GET /v1/policies', 'viewer', false],
  readNetworks: ['GET /v1/networks', 'viewer', false],
  readTemplates: ['GET /v1/templates', 'viewer', false],
  readPlacement: ['GET /v1/grains/{name}/placement', 'viewer', false],
  readUsage: ['GET /v1/grains/{name}/usage', 'viewer', true],
  readNotifiers: ['GET /v1/notifiers', 'viewer', false],
  readServices: ['GET /v1/grains/{name}/services', 'viewer', true],
  readSnapshots: ['GET /v1/grains/{name}/snapshots', 'viewer', true],
  readLogs: ['GET /v1/grains/{name}/logs', 'owner', true],
  readFiles: ['GET /v1/grains/{name}/files', 'owner', true],
  readNodeLogs: ['GET /v1/nodes/{name}/logs', 'admin', false],
  checkNodes: ['GET /v1/nodes/{name}/checks', 'admin', false],
  exec: ['POST /v1/grains/{name}/exec', 'owner', true],
  start: ['POST /v1/grains/{name}/start', 'owner', true],
  stop: ['POST /v1/grains/{name}/stop', 'owner', true],
  restart: ['POST /v1/grains/{name}/restart', 'owner', true],
  restartService: ['POST /v1/grains/{name}/services/restart', 'owner', true],
  stopService: ['POST /v1/grains/{name}/services/stop', 'owner', true],
  startService: ['POST /v1/grains/{name}/services/start', 'owner', true],
  snapshot: ['POST /v1/grains/{name}/snapshots', 'owner', true],
  restore: ['POST /v1/grains/{name}/restore', 'owner', true],
  upload: ['POST /v1/grains/{name}/upload', 'owner', true],
  cancel: ['DELETE /v1/operations/{id}', 'owner', true],
  create: ['POST /v1/grains', 'operator', true],
  createVolume: ['POST /v1/volumes', 'operator', true],
  move: ['POST /v1/grains/{name}/migrate', 'operator', true],
  failOver: ['POST /v1/grains/{name}/failover', 'operator', true],
  remove: ['DELETE /v1/grains/{name}', 'operator', true],
  removeSnapshot: ['DELETE /v1/grains/{name}/snapshots/{id}', 'operator', true],
  undelete: ['POST /v1/grains/{name}/undelete', 'operator', false],
  clone: ['POST /v1/grains/{name}/clone', 'operator', false],
  apply: ['POST /v1/apply', 'operator', false],
  editSource: ['POST /v1/grains/{name}/source', 'operator', false],
  pull: ['POST /v1/images/pull', 'operator', false],
  backUp: ['POST /v1/backups', 'operator', false],
  restoreBackup: ['POST /v1/backups/{id}/restore', 'operator', false],
  verifyTarget: ['POST /v1/targets/{name}/verify', 'operator', false],
  manageOrphans: ['POST /v1/orphans/{id}/promote', 'operator', false],
  manageSecrets: ['PUT /v1/secrets/{name}', 'operator', false],
  manageNodes: ['POST /v1/nodes/{name}/drain', 'admin', false],
  managePolicies: ['PUT /v1/policies/{name}', 'admin', false],
  manageNetworks: ['PUT /v1/networks/{name}', 'admin', false],
  manageTargets: ['PUT /v1/targets/{name}', 'admin', false],
  manageNotifiers: ['PUT /v1/notifiers/{name}', 'admin', false],
  manageTokens: ['POST /v1/tokens', 'admin', false],
  manageProxy: ['GET /v1/grains/{name}/tunnel', 'admin', false],
  readRecoveryKey: ['GET /v1/recovery-key', 'admin', false],
  arm: ['POST /v1/cluster/arm', 'admin', false],
} satisfies Record<string, Requirement>;

export type Permission = keyof typeof REQUIREMENTS;

/** Returns whether the user is a family member, who gets no terms of the cluster and no commands. */
export function isMember(): boolean {
  return session.value?.user?.role === 'owner';
}

export function may(permission: Permission): boolean {
  const user = session.value?.user;
  if (!user) return false;
  const [, role, acceptsLimited] = REQUIREMENTS[permission];
  const isLimited = Object.keys(user.grains).length > 0;
  return ROLES.indexOf(user.role) >= ROLES.indexOf(role) && (acceptsLimited || !isLimited);
}
