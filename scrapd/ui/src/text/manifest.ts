// Writes objects of the API as manifests in YAML.
import type { Schemas } from '../api/types';

/** Fields that manifests name differently than the API. */
const RENAMED: Partial<Record<string, string>> = { protect: 'policy', place: 'placement' };
const PLAIN = /^(?!(true|false|null|yes|no|on|off|y|n)$)([a-z/][\w./-]*|\d[\d.]*([KMGT]iB|ms|[smhd]))$/i;

function scalar(value: unknown): string {
  if (typeof value === 'string' && PLAIN.test(value)) return value;
  // Escapes keep invisible characters visible, and keep them from reordering the text around them.
  const escape = (it: string) => `\\u${it.charCodeAt(0).toString(16).padStart(4, '0')}`;
  return JSON.stringify(value).replace(/[\u007f-\u009f\u2028-\u202e\u2066-\u2069\ufeff]/g, escape);
}

function isBlock(value: unknown): value is object {
  return typeof value === 'object' && value !== null && Object.values(value).some((it) => it !== undefined);
}

function linesOf(value: unknown): string[] {
  if (!isBlock(value)) return [scalar(value)];
  if (Array.isArray(value)) {
    return value.flatMap((item) => linesOf(item).map((line, at) => (at === 0 ? '- ' : '  ') + line));
  }
  return Object.entries(value).flatMap(([key, item]) => {
    if (item === undefined) return [];
    if (!isBlock(item)) return [`${scalar(key)}: ${scalar(item)}`];
    return [`${scalar(key)}:`, ...linesOf(item).map((line) => `  ${line}`)];
  });
}

export function yaml(value: unknown): string {
  return `${linesOf(value).join('\n')}\n`;
}

/** Returns the name that a manifest has for a JSON pointer of the API. */
export function fieldName(pointer: string): string {
  return pointer.split('/').slice(1).map((key, at) => (at === 1 ? RENAMED[key] ?? key : key)).join('.');
}

function renameKeys(object: object, rename: (key: string, value: unknown) => [string, unknown]): object {
  return Object.fromEntries(Object.entries(object).map(([key, value]) => rename(key, value)));
}

export interface ObjectView {
  apiVersion: string;
  kind: string;
  metadata: Schemas['Metadata'];
  spec: object;
}

/** Returns the manifest of an object, without the fields that the cluster sets. */
export function manifestOf({ apiVersion, kind, metadata: { name, labels, annotations }, spec }: ObjectView): string {
  const keepInCamelCase = (key: string, value: unknown): [string, unknown] =>
    [key.replace(/^keep-(.)/, (_, letter: string) => `keep${letter.toUpperCase()}`), value];
  const renamed = renameKeys(spec, (key, value) => [
    RENAMED[key] ?? key,
    kind === 'Policy' && isBlock(value) ? renameKeys(value, keepInCamelCase) : value,
  ]);
  return yaml({ apiVersion, kind, metadata: { name, labels, annotations }, spec: renamed });
}
