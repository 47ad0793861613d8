// The search in the catalogue `tests/platform/catalogue` of this repository.
import assert from 'node:assert/strict';
import { card, click, field, open, page, row, scenario, see } from './browser';
import { folder, shell } from './cluster';

scenario('catalogue_fills_the_compose_form_and_offers_its_files', async () => {
  await open('new/compose');
  await click('Search', card('Catalogue'));
  await click('Use', row('prying'));
  await see('outside of the project', page.getByRole('alert'));
  assert.equal(await row('prying').getByRole('link').count(), 0);
  await see('<img src=x', row('prying'));
  await field('Application').fill('photo backup');
  await click('Search', card('Catalogue'));
  await row('prying').waitFor({ state: 'detached' });
  await field('Owner').fill('ana');
  await click('Use', row('echo'));
  await see('not tested by SCRAP', card('Grain echo-ana'));

  const [download] = await Promise.all([page.waitForEvent('download'), click('Download the files')]);
  await download.saveAs(`${folder}/${download.suggestedFilename()}`);
  const unpacked = await shell('tar xf echo-ana.tar && cd echo-ana && stat -c %a . .env && cat .env');
  assert.equal(unpacked, `700\n600\n${await field('Content of .env').inputValue()}`);
  assert.match(await shell('scrapctl compose check echo-ana/compose.yaml'), /as grain echo-ana \(web\)\n/);

  const [prepared] = await Promise.all([page.waitForResponse('**/v1/apply/prepare'), click('Review')]);
  assert.match(await prepared.text(), /"owner":"ana"/);
  await see('No node can run applications');
  await click('Discard');
  assert.equal(await field('Content of .env').inputValue(), '');
}, /status of 400 .*catalogue\/project/);
