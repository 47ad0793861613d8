// Identity provider for the tests of logins: oidc-provider, which the OpenID Foundation has certified. It accepts every
// user name with any password. `node provider.mjs` listens on a free local port, prints the issuer URL, and exits when
// stdin is closed.
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import Provider from 'oidc-provider';

// Groups of each user.
const GROUPS = { ana: ['family'], root: ['family', 'keepers'], eve: ['strangers'] };

const server = createServer();
server.listen(0, '127.0.0.1', () => {
  const issuer = `http://127.0.0.1:${server.address().port}`;
  const provider = new Provider(issuer, {
    clients: [
      {
        client_id: 'scrap',
        client_secret: readFileSync(process.env.SCRAP_LOGIN_SECRET, 'utf8').trim(),
        grant_types: ['authorization_code', 'urn:ietf:params:oauth:grant-type:device_code'],
        redirect_uris: ['https://scrap.example.org/login'],
      },
    ],
    claims: { openid: ['sub'], profile: ['preferred_username'], groups: ['groups'] },
    features: { deviceFlow: { enabled: true } },
    findAccount: (_, id) => ({
      accountId: id,
      claims: () => ({ sub: id, preferred_username: id, groups: GROUPS[id] }),
    }),
  });
  server.on('request', provider.callback());
  console.log(issuer);
});
process.stdin.resume().on('end', () => process.exit(0));
