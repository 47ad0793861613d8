// Writes the types of the API, and the role that each endpoint needs, into `generated`.
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import openapiTS, { astToString } from 'openapi-typescript';

const document = JSON.parse(readFileSync(new URL('../../../schema/openapi.json', import.meta.url), 'utf8'));
const needs = Object.entries(document.paths).flatMap(([path, methods]) =>
  Object.entries(methods).map(([method, { 'x-scrap-takes': takes }]) =>
    `  | ['${method.toUpperCase()} ${path}', '${takes.role}', ${takes.someGrains}]`));

// Several endpoints have the same id, and ids become the names of types.
for (const methods of Object.values(document.paths)) {
  for (const operation of Object.values(methods)) delete operation.operationId;
}
const types = astToString(await openapiTS(document, { defaultNonNullable: false, emptyObjectsUnknown: true }));

mkdirSync('generated', { recursive: true });
writeFileSync('generated/api.d.ts', `${types}\nexport type Requirement =\n${needs.join('\n')};\n`);
