// Simulates a user with a browser. `node person.mjs URL NAME` opens a page of the identity provider and submits every
// form with this user name. Prints the title of the last page, or the URL if the provider redirects to another site.
const [, , start, name] = process.argv;
const provider = new URL(start).origin;
const cookies = new Map();

async function open(url, form) {
  const cookie = [...cookies].map(([key, value]) => `${key}=${value}`).join('; ');
  const body = form && new URLSearchParams(form);
  const response = await fetch(url, { method: form ? 'POST' : 'GET', body, headers: { cookie }, redirect: 'manual' });
  for (const line of response.headers.getSetCookie()) {
    const [, key, value] = line.match(/^([^=]+)=([^;]*)/);
    if (value) cookies.set(key, value);
    else cookies.delete(key);
  }
  const location = response.headers.get('location');
  if (!location) return { url, text: await response.text() };
  const target = new URL(location, url);
  return target.origin === provider ? open(target.href) : { url: target.href, text: '' };
}

let page = await open(start);
for (let step = 0; step < 10 && page.text.includes('<form'); step += 1) {
  const attribute = (tag, key) => tag.match(new RegExp(`${key}="([^"]*)"`))?.[1];
  const form = { login: name, password: 'x', confirm: 'yes' };
  for (const [input] of page.text.matchAll(/<input[^>]*type="hidden"[^>]*>/g)) {
    form[attribute(input, 'name')] = attribute(input, 'value');
  }
  const action = attribute(page.text.match(/<form[^>]*>/)[0], 'action');
  page = await open(new URL(action, page.url).href, form);
}
console.log(page.text ? page.text.match(/<title>([^<]*)/)?.[1] : page.url);
