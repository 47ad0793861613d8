import { readFileSync } from 'node:fs';
import { Agent } from 'node:https';
import { defineConfig, type ProxyOptions } from 'vite';

/**
 * Forwards the requests of `npm run dev` to a node. `SCRAP_URL` is its address, `SCRAP_TOKEN` a token, and `SCRAP_CA`
 * a file with the output of `scrapctl api get /v1/authority`.
 */
function proxy(): ProxyOptions {
  const { SCRAP_URL = 'https://127.0.0.1:7272', SCRAP_TOKEN, SCRAP_CA } = process.env;
  return {
    target: SCRAP_URL,
    ws: true,
    agent: new Agent({ ca: SCRAP_CA && readFileSync(SCRAP_CA) }),
    headers: SCRAP_TOKEN ? { authorization: `Bearer ${SCRAP_TOKEN}` } : {},
  };
}

export default defineConfig(({ command }) => ({
  base: '/ui/',
  // The content security policy forbids `data:` URLs and inline scripts.
  build: {
    assetsInlineLimit: 0,
    modulePreload: { polyfill: false },
    // The first versions with the CSS function `light-dark`.
    target: ['chrome123', 'firefox124', 'safari17.5'],
  },
  server: command === 'serve' ? { proxy: { '/v1': proxy() } } : {},
}));
