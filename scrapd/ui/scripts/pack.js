// Completes `dist` after Vite: adds the licences, compresses every file, and records the hashes of the sources.
import { createHash } from 'node:crypto';
import { readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { gzipSync } from 'node:zlib';

/** Position of the byte in a gzip header that names the operating system, and its value for "unknown". */
const [GZIP_OS_AT, GZIP_OS_UNKNOWN] = [9, 255];

function filesIn(folder) {
  const paths = readdirSync(folder, { recursive: true }).map((name) => `${folder}/${name}`);
  return paths.filter((path) => statSync(path).isFile());
}

function licenceOf(name) {
  const folder = `node_modules/${name}`;
  const { version, license } = JSON.parse(readFileSync(`${folder}/package.json`, 'utf8'));
  const file = readdirSync(folder).sort().find((it) => /^licen[cs]e/i.test(it));
  if (!file) throw new Error(`package ${name} has no licence file`);
  return `${name} ${version} (${license})\n\n${readFileSync(`${folder}/${file}`, 'utf8').trim()}\n`;
}

const { packages } = JSON.parse(readFileSync('package-lock.json', 'utf8'));
const shipped = Object.entries(packages).filter(([path, it]) => path && !it.dev && !it.peer);
const nameOf = (path) => path.replace('node_modules/', '');
const names = new Set([...Object.keys(packages[''].dependencies), ...shipped.map(([path]) => nameOf(path))]);
writeFileSync('dist/licences.txt', [...names].sort().map(licenceOf).join(`\n${'-'.repeat(80)}\n\n`));

for (const path of filesIn('dist')) {
  const packed = gzipSync(readFileSync(path), { level: 9 });
  packed[GZIP_OS_AT] = GZIP_OS_UNKNOWN;
  writeFileSync(`${path}.gz`, packed);
  rmSync(path);
}

const single = ['index.html', 'package.json', 'package-lock.json', 'vite.config.ts'];
const sources = [...filesIn('src'), ...filesIn('public'), ...single].sort();
const line = (path) => `${createHash('sha256').update(readFileSync(path)).digest('hex')}  ${path}\n`;
writeFileSync('dist/sources.sha256', sources.map(line).join(''));
