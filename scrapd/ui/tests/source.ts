// Edits of an application's files. The cluster stores the application, but no node of a demo can start it.
import assert from 'node:assert/strict';
import type { Response } from 'playwright-core';
import type { Operation, Source, SourceEdit } from '../src/api/types';
import {
  answer, card, checkAccessibility, click, dialog, EARLY_LOG, field, HOSTILE, inNewPage, leaveReplaced, open, page,
  scenario, see,
} from './browser';
import { grain, read, scrapctl, startProxy } from './cluster';
import { applyReviewed, digestOf, pretendContainers } from './containers';

const COMPOSE = `# The blog
services:
  web:
    image: localhost:5000/nginx:1.27
    environment: {TZ: $TZ, PASSWORD: $PASSWORD, TOKEN: $TOKEN}
    volumes: [./site.conf:/etc/site.conf:ro]
    secrets: [key]
secrets:
  key: {file: ./key.txt}
`;
/** All secret values begin with this word. */
const HIDDEN = 'unguessable';
const REFUSED = new RegExp(`${EARLY_LOG.source}|status of 4\\d\\d .*blog/source`);

const source = () => read<Source>('/v1/grains/blog/source');
const textOf = async (path: string) => (await source()).files.find((it) => it.path === path)?.text;
const secret = async () => (await grain('blog')).spec.app?.secret;
const changedLines = () => dialog().locator('.diff :is(del, ins)').allTextContents();

async function add(path: string, text: string): Promise<void> {
  await field('Further file').fill(path);
  await click('Add the file');
  await field(`Content of ${path}`).fill(text);
}

async function pasteProject(): Promise<void> {
  await open('new/compose');
  await field('Name').fill('blog');
  await field('Content of compose.yaml').fill(COMPOSE);
  await field('Content of .env').fill(`TZ=UTC\nPASSWORD=${HIDDEN}-1\nTOKEN=${HIDDEN}-2\nOLD=${HIDDEN}-3\n`);
  await add('site.conf', 'listen 80;\n');
  await add('key.txt', `${HIDDEN}-4`);
  await click('Review');
}

async function paste(label: string, text: string): Promise<void> {
  await page.context().grantPermissions(['clipboard-write']);
  await page.evaluate((text) => navigator.clipboard.writeText(text), text);
  await field(label).clear();
  await field(label).press('Control+V');
}

/** Opens the review and cancels it. Returns the values of its request, and its text. */
async function previewEdit(): Promise<{ values: unknown[]; text: string }> {
  const sent = page.waitForRequest((it) => it.postData()?.includes('"variables"') ?? false);
  await click('Review');
  const { variables = [] } = (await sent).postDataJSON() as SourceEdit;
  const text = await dialog().innerText();
  await click('Cancel', dialog());
  return { values: variables.map((it) => it.value), text };
}

async function assertNothingShown(): Promise<void> {
  const typed = await page.locator('textarea, input').evaluateAll((all) => all
    .filter((it) => getComputedStyle(it).getPropertyValue('-webkit-text-security') === 'none')
    .map((it) => (it as HTMLInputElement).value));
  const stored = await page.evaluate(() => JSON.stringify([localStorage, sessionStorage]));
  assert.doesNotMatch([await page.content(), stored, ...typed].join(), new RegExp(HIDDEN));
}

scenario('compose_form_stores_the_files', async () => {
  await pretendContainers(digestOf('e'));
  await pasteProject();
  await applyReviewed();
  // This is how an application of an earlier version gets its files.
  await pasteProject();
  await see('No change in grain blog', dialog());
  await applyReviewed();
  await click('Compose');
  assert.equal(await field('Content of compose.yaml').inputValue(), COMPOSE);
  assert.equal(await field('Content of site.conf').inputValue(), 'listen 80;\n');
  await see('key.txt', card('Hidden files'));
  await checkAccessibility();
}, EARLY_LOG);

scenario('stored_files_are_not_listed_as_a_secret', async () => {
  assert.match(await scrapctl('api', 'get', '/v1/secrets'), /compose-source-blog/);
  await open('settings/secrets');
  assert.doesNotMatch(await card('Secrets').innerText(), /compose-source/);
});

scenario('compose_form_advises_a_retry_only_if_it_can_store_the_files', async () => {
  for (const [status, hint] of [[400, 'use smaller files'], [503, 'apply the files again']] as const) {
    await pasteProject();
    await see('No change in grain blog', dialog());
    const json = { detail: 'it is rejected', hint: 'use smaller files' };
    await page.route('**/v1/grains/blog/source', (it) => it.fulfill({ status, json }), { times: 1 });
    await click('Apply now', dialog());
    await see(hint, dialog());
  }
  await open('grains/blog/compose');
}, /status of (400|503) .*blog\/source/);

scenario('edit_of_a_comment_is_saved', async () => {
  await field('Content of compose.yaml').fill(COMPOSE.replace('The blog', HOSTILE));
  await click('Review');
  await see('No change in grain blog', dialog());
  assert.equal(await dialog().locator('.command').count(), 0);
  assert.deepEqual(await changedLines(), ['− # The blog', `+ # ${HOSTILE.replace('\u202e', '\\u202e')}`]);
  await checkAccessibility();
  await applyReviewed();
  assert.equal(await textOf('compose.yaml'), COMPOSE.replace('The blog', HOSTILE));
  await see('Undo the last change');
});

scenario('hidden_values_are_replaced_and_never_shown', async () => {
  const responses: Promise<string>[] = [];
  // The stream of events does not end.
  const keep = (it: Response) => !it.url().endsWith('/v1/events') && responses.push(it.text().catch(() => ''));
  const before = await secret();
  page.on('response', keep);
  await open('grains/blog/compose');
  await assertNothingShown();
  await click('Replace PASSWORD');
  await field('New value of PASSWORD').fill(`${HIDDEN}-5 '$x" #`);
  await click('Replace TZ');
  await field('New value of TZ').fill('Europe/Rome');
  await click('Remove OLD');
  await field('New variable').fill('NEW');
  await field('Value').fill(`${HIDDEN}-6`);
  await click('Add the variable');
  await assertNothingShown();
  await click('Replace key.txt');
  await field('Content of key.txt').fill(`${HIDDEN}-7`);
  await checkAccessibility();
  await click('Review');
  await see(/Replace file key.txt.*Replace variable PASSWORD.*Remove variable OLD.*Add variable NEW/, dialog());
  assert.deepEqual(await changedLines(), ['− UTC', '+ Europe/Rome']);
  assert.doesNotMatch(await dialog().innerText(), new RegExp(HIDDEN));
  await applyReviewed();
  await see('Europe/Rome', card('Variables'));
  await assertNothingShown();
  page.off('response', keep);
  assert.doesNotMatch((await Promise.all(responses)).join(), new RegExp(HIDDEN));
  assert.deepEqual((await source()).variables.map((it) => it.name).sort(), ['NEW', 'PASSWORD', 'TOKEN', 'TZ']);
  assert.notEqual(await secret(), before);

  await click('Undo the last change');
  await applyReviewed('Undo now');
  await see('OLD', card('Variables'));
  assert.equal(await secret(), before);
});

scenario('errors_are_shown_in_their_file_and_the_draft_stays', async () => {
  await field('Content of compose.yaml').fill(COMPOSE.replace('volumes', 'volume'));
  await click('Review');
  await click('Line 6', card('compose.yaml'));
  await click('Manifest');
  await click('Compose');
  assert.match(await field('Content of compose.yaml').inputValue(), /volume:/);
  await click('Discard my edits');
  assert.match(await field('Content of compose.yaml').inputValue(), /volumes:/);
}, REFUSED);

scenario('edit_of_another_client_is_not_replaced_unseen', async () => {
  await field('Content of compose.yaml').fill(COMPOSE.replace('The blog', 'Mine'));
  await click('Review');
  await see('Change file compose.yaml', dialog());
  const files = { 'compose.yaml': COMPOSE.replace('The blog', 'Theirs') };
  await page.evaluate(async (body) => {
    await fetch('/v1/grains/blog/source', { method: 'POST', body, headers: { 'content-type': 'application/json' } });
  }, JSON.stringify({ revision: (await source()).revision, files }));
  await click('Apply now', dialog());
  await see('has changed since it was read', dialog());
  await click('Cancel', dialog());
  await see('Another client has changed compose.yaml');
  await click('Review');
  await see('Change file compose.yaml', dialog());
  assert.deepEqual(await changedLines(), ['− # Theirs', '+ # Mine']);
  await applyReviewed();
  await open('grains/blog/compose');
  assert.match(await field('Content of compose.yaml').inputValue(), /^# Mine/);
}, REFUSED);

scenario('draft_stays_after_a_failed_operation', async () => {
  const [any] = await read<Operation[]>('/v1/operations');
  const summary = { message: 'it was undone', hint: 'see `scrapctl logs blog`' };
  await answer('/v1/operations/failed', { ...any, kind: 'update', target: 'grains/blog', state: 'failed', summary });
  await page.route('**/v1/apply?checkIndex=*', (it) => it.fulfill({ json: { items: [{ operation: 'failed' }] } }), {
    times: 1,
  });
  await click('Replace TOKEN');
  await field('New value of TOKEN').fill('wrong');
  await click('Review');
  await click('Apply now', dialog());
  await see('Latest output', dialog());
  await click('Show log', dialog());
  await click('Compose');
  await see('Your edits are kept');
  assert.equal(await field('New value of TOKEN').inputValue(), 'wrong');
  await click('Discard my edits');
}, /status of 409 .*blog\/logs/);

scenario('value_keeps_its_lines_and_gets_no_unseen_line_break', async () => {
  const key = '-----BEGIN KEY-----\nYWJj\n-----END KEY-----\n';
  await click('Replace PASSWORD');
  for (const [pasted, sent] of [[key, key], [' pass word \n', ' pass word '], ['word\r\n', 'word']] as const) {
    await paste('New value of PASSWORD', pasted);
    await page.keyboard.press('Enter');
    await field('New variable').fill('KEY');
    await paste('Value', pasted);
    await page.keyboard.press('Enter');
    assert.deepEqual((await previewEdit()).values, [sent, sent]);
  }
  await field('New value of PASSWORD').press('Shift+Enter');
  await see('The value has 1 line, with a line break at the end');
  await click('Discard my edits');
});

scenario('typed_variable_is_reviewed_without_its_button', async () => {
  await field('Value').fill('typed');
  await click('Review');
  await see('has a value, but no name');
  await field('New variable').fill('TYPED');
  const { values, text } = await previewEdit();
  assert.deepEqual(values, ['typed']);
  assert.match(text, /Add variable TYPED/);
  await click('Discard my edits');
  assert.equal(await field('Value').inputValue(), '');
});

scenario('reload_asks_only_if_it_drops_a_draft', () => inNewPage(async () => {
  const prompts: string[] = [];
  page.removeAllListeners('dialog').on('dialog', (it) => {
    prompts.push(it.type());
    void it.accept();
  });
  await page.goto(await startProxy());
  await see('Live, from');
  await open('grains/blog/compose');
  for (const next of ['Manifest', 'Discard my edits']) {
    await click('Compose');
    await click('Remove TOKEN');
    await click(next);
    await page.reload();
    assert.deepEqual(prompts, ['beforeunload']);
  }
}));

scenario('review_names_the_new_variables_that_no_service_uses', async () => {
  await field('New variable').fill('EXTRA');
  await field('Value').fill('1');
  await click('Add the variable');
  assert.match((await previewEdit()).text, /No change in grain.*EXTRA changes no service. A compose file has to use/s);
  await field('New variable').fill('USED');
  await field('Value').fill('2');
  await field('Content of compose.yaml').fill(COMPOSE.replace('$TOKEN', '$USED'));
  assert.deepEqual((await previewEdit()).text.match(/\w+(?= changes no service)/g), ['EXTRA']);
  await click('Discard my edits');
});

scenario('tab_warns_about_other_changes_and_git', async () => {
  const blog = await grain('blog');
  blog.metadata.annotations = { 'git-definition': 'a b' };
  await answer('/v1/grains/blog', blog);
  await answer('/v1/grains/blog/source', { ...(await source()), current: false, images: { web: 'nginx:1.28' } });
  await open('grains/blog/compose');
  for (const text of ['changed without these files', 'The next commit', 'web runs nginx:1.28']) await see(text);
  await checkAccessibility();
  await leaveReplaced();
  await scrapctl('rm', 'blog', '--purge', '--yes');
});
