// From an empty cluster to an application with a name, a backup and a changed variable.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import {
  app, card, click, confirm, dialog, EARLY_LOG, field, open, page, row, scenario, see, submit,
} from '../browser';
import {
  ACME_SERVER, APPLICATION, CLIENT, DASHBOARD, fill, ingress, labFolder, messages, picture, PROXY_ADDRESS, visit, write,
} from './household';

const fileOfLab = (path: string) => readFileSync(`${labFolder}/${path}`, 'utf8');

scenario('application_of_the_catalogue_runs_at_its_address', async () => {
  await see('Next steps');
  await picture('first-screen');
  await click('New application');
  await fill({ Application: 'wiki' });
  await click('Search', card('Catalogue'));
  await click('Use', row('notes'));
  await card('Grain notes').waitFor();
  await picture('catalogue');
  await click('Review');
  await confirm('Apply now', 'Succeeded');
  await visit('Notes', (tab) => write(tab, 'Buy milk'));
}, EARLY_LOG);

scenario('proxy_serves_the_dashboard_under_its_name', async () => {
  // A failed order is repeated only after minutes, so the router forwards the ports first.
  await ingress('forward', PROXY_ADDRESS);
  await click('Set up the proxy');
  await dialog().getByText('Another certificate authority').click();
  await fill({
    'Domain': 'home.test', 'Name of this dashboard': DASHBOARD, 'ACME server': `https://${ACME_SERVER}:14000/dir`,
    'Root certificate': fileOfLab('ingress/acme.pem'),
  });
  await picture('proxy-form');
  await confirm('Create now', 'Succeeded');
  await see(`forward the TCP ports 80 and 443 to ${PROXY_ADDRESS}`, card('Proxy'));
  await open('');
  await see('Certificate until', card('Names'));
  await click('Settings');
  await click(`Continue at ${DASHBOARD}`);
  await page.waitForURL(`https://${DASHBOARD}/ui/`);
  await click('Not now');
  await page.getByRole('region', { name: 'Passkey' }).waitFor({ state: 'detached' });
}, EARLY_LOG);

scenario('application_gets_a_name', async () => {
  await click('Give it a name', app('notes'));
  await picture('name-form');
  await click('Review', dialog());
  await see('Review the changes', dialog());
  await submit('Apply now', /Succeeded|Applied/);
  await open('');
  await see(APPLICATION, app('notes'));
  await visit('Buy milk', (tab) => tab.waitForURL(`https://${APPLICATION}/`));
});

scenario('target_on_an_sftp_server_gets_a_backup', async () => {
  await click('Backups');
  await click('Set up backups');
  await click('sftp server', dialog());
  await fill({
    'Name': 'nas', 'Location': `root@${CLIENT}:${labFolder}/dashboard/backups`,
    'Private key': fileOfLab('dashboard/client'), 'Host key': fileOfLab('dashboard/host.pub'),
  });
  await click('Test and back up', dialog());
  await see('is saved', dialog());
  await picture('target');
  assert.match(await dialog().innerText(), /Keep the recovery key/);
  await confirm('Close');
  await open('backups/targets');
  await see('Last backup', row('nas'));
  await open('');
  await see(/Backed up.*restore tested/, app('notes'));
  await picture('overview');
});

scenario('changed_variable_reaches_the_application_and_is_undone', async () => {
  await open('grains/notes/compose');
  await click('Replace TITLE');
  await fill({ 'New value of TITLE': 'Shopping' });
  await picture('variable');
  await click('Review');
  await submit('Apply now', 'Succeeded');
  await visit('Shopping');
  await open('grains/notes/compose');
  await click('Undo the last change');
  await click('Undo now', dialog());
  await see('Succeeded', dialog());
  await visit('Notes');
});

scenario('notifier_sends_its_test_messages', async () => {
  await open('settings/notifications');
  await click('New notifier');
  await field('Service').selectOption('webhook');
  await fill({ Name: 'phone', URL: `http://${CLIENT}:8000/` });
  await confirm('Add and test', 'Accepted from cleo');
  assert.equal(messages.length, 3);
});
