// Runs a demo cluster in a temporary folder, and `scrapctl ui` in front of it.
import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir, userInfo } from 'node:os';
import { join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout } from 'node:timers/promises';
import { promisify } from 'node:util';
import type { Grain } from '../src/api/types';
import type { ObjectView } from '../src/text/manifest';

export const NODES = ['ada', 'ben', 'cleo'];
export const WAIT_LIMIT_MS = Number(process.env.WAIT_LIMIT_MS ?? 60_000);
/** The ports that the nodes of a demo use, counted from its first one. */
const PORT_OFFSETS = [0, 1, 10, 11, 20, 21];

const programs = resolve(process.env.BIN_DIR ?? '../../target/debug');
export const folder = mkdtempSync(join(tmpdir(), 'scrap-ui-'));
const demoFolder = join(folder, 'demo');
const env = {
  PATH: `${programs}:${process.env.PATH ?? ''}`,
  HOME: folder,
  SCRAP_CATALOGUE: resolve('../../tests/platform/catalogue'),
  SCRAP_SERVER: NODES.map((node) => `unix:${demoFolder}/${node}/run/scrapd.sock`).join(),
};
const children: ChildProcess[] = [];

async function run(program: string, args: string[], otherEnv = {}, input = ''): Promise<string> {
  const running = promisify(execFile)(program, args, { env: { ...env, ...otherEnv }, cwd: folder });
  running.child.stdin?.on('error', () => undefined).end(input);
  return (await running).stdout;
}

export const scrapctl = (...args: string[]) => run('scrapctl', args);
export const demo = (...args: string[]) => run('scrap-demo', ['--dir', demoFolder, ...args]);
export const shell = (command: string, otherEnv = {}) => run('sh', ['-c', command], otherEnv);

export function apply(kind: string, metadata: object, spec: object): Promise<string> {
  return run('scrapctl', ['apply', '-f', '-'], {}, JSON.stringify({ apiVersion: 'scrap/v1', kind, metadata, spec }));
}

export async function read<T>(path: string): Promise<T> {
  return JSON.parse(await scrapctl('api', 'get', path)) as T;
}

export const grain = (name: string) => read<Grain>(`/v1/grains/${name}`);

export async function createToken(name: string, ...options: string[]): Promise<string> {
  return (JSON.parse(await scrapctl('token', 'create', name, ...options, '-o', 'json')) as { bearer: string }).bearer;
}

export async function until(what: string, holds: () => Promise<unknown>): Promise<void> {
  const deadline = Date.now() + WAIT_LIMIT_MS;
  while (!(await holds().catch(() => false))) {
    if (Date.now() > deadline) throw new Error(`the time limit has passed while waiting until ${what}`);
    await setTimeout(100);
  }
}

async function isFree(port: number): Promise<boolean> {
  const server = createServer().listen(port, '127.0.0.1');
  const listens = await once(server, 'listening').then(() => true, () => false);
  await new Promise((closed) => server.close(closed));
  return listens;
}

async function freePortBase(): Promise<number> {
  for (;;) {
    // The kernel chooses the ports of outgoing connections above this range.
    const base = 22_000 + Math.floor(Math.random() * 200) * 40;
    if ((await Promise.all(PORT_OFFSETS.map((it) => isFree(base + it)))).every(Boolean)) return base;
  }
}

export async function startCluster(): Promise<void> {
  await demo('--port-base', `${await freePortBase()}`, 'up');
}

/** Starts a server for backups, which unlike a directory counts as outside of the nodes. Returns its repository. */
export async function startBackupServer(): Promise<string> {
  const [port, served] = [await freePortBase(), join(folder, 'backups')];
  mkdirSync(served);
  const args = ['serve', 'restic', '--config', '', '--quiet', '--addr', `127.0.0.1:${port}`, served];
  children.push(spawn('rclone', args, { stdio: 'ignore' }));
  await until('the server for backups listens', () => fetch(`http://127.0.0.1:${port}/`));
  return `rest:http://127.0.0.1:${port}/scrap`;
}

/** Starts an sftp server that accepts the key `client`, and has the key `host`. Returns its location. */
export async function startSftpServer(): Promise<string> {
  const [port, { username, uid }] = [await freePortBase(), userInfo()];
  if (uid === 0) mkdirSync('/run/sshd', { recursive: true });
  await shell("for it in client host; do ssh-keygen -q -t ed25519 -N '' -f $it; done");
  const options = [
    `ListenAddress 127.0.0.1:${port}`, `HostKey ${folder}/host`, `AuthorizedKeysFile ${folder}/client.pub`,
    'AuthenticationMethods publickey', 'StrictModes no', 'PidFile none', 'Subsystem sftp internal-sftp',
  ];
  const args = ['-D', '-f', '/dev/null', ...options.flatMap((it) => ['-o', it])];
  children.push(spawn('/usr/sbin/sshd', args, { stdio: 'ignore' }));
  await until('the sftp server listens', () => shell(`ssh-keyscan -t ed25519 -p ${port} 127.0.0.1 | grep .`));
  return `//${username}@127.0.0.1:${port}/${folder}/sftp`;
}

/** Returns what a user has chosen about some objects: their names, labels and specs. */
export async function settingsOf(...paths: string[]): Promise<object[]> {
  const all = await Promise.all(paths.map((it) => read<ObjectView | ObjectView[]>(`/v1/${it}`)));
  return all.flat().map(({ metadata: { name, labels }, spec }) => ({ name, labels, spec }));
}

/** Starts `scrapctl ui`, and returns the link that it prints. */
export async function startProxy(): Promise<string> {
  const args = ['ui', '--no-open', '--files', resolve('dist')];
  const proxy = spawn('scrapctl', args, { env, cwd: folder, stdio: ['ignore', 'pipe', 'inherit'] });
  children.push(proxy);
  for await (const line of createInterface(proxy.stdout)) return line;
  throw new Error('`scrapctl ui` has ended without a link');
}

export async function stopCluster(): Promise<void> {
  children.forEach((it) => it.kill());
  await demo('stop', '--purge');
  rmSync(folder, { recursive: true, force: true });
}
