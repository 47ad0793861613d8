// Starts the demo cluster and the browser before the first test, and stops them after the last.
import { after, before } from 'node:test';
import { startBrowser, stopBrowser } from './browser';
import { startCluster, startProxy, stopCluster } from './cluster';

before(async () => {
  await startCluster();
  await startBrowser(await startProxy());
});

after(async () => {
  await stopBrowser();
  await stopCluster();
});
