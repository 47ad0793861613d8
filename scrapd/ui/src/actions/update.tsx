// Gives a service of an application a newer image.
import { useSignal } from '@preact/signals';
import { api, body, named, slowApi } from '../api/client';
import type { Schemas } from '../api/types';
import { useRead } from '../live/resource';
import { SelectField } from '../parts/fields';
import { Loaded } from '../parts/layout';
import { Sentence } from '../parts/text';
import { option, scrapctl } from '../text/command';
import { Action, type Outcome, outcomeOf, type Report } from './action';
import { pinImages } from './images';

interface Offer {
  service: string;
  image: string;
  /** Another tag. Without one, the service gets the present image of its tag. */
  tag?: string;
}

function offersOf({ service, image, newDigest, newerTags }: Schemas['NewerImagesView']): Offer[] {
  return [...(newDigest ? [{ service, image }] : []), ...newerTags.map((tag) => ({ service, image, tag }))];
}

async function update(name: string, offer: Offer, report: Report): Promise<Outcome> {
  const read = () => body(api.GET('/v1/grains/{name}', named(name)));
  const { app } = (await read()).spec;
  const old = app?.services[offer.service]?.image;
  if (!app || !old) throw new Error(`grain ${name} has no service \`${offer.service}\``);
  const image = offer.tag ? `${old.replace(/:[^:/]*$/, '')}:${offer.tag}` : old;
  const changed = Object.entries(app.services).filter(([, it]) => it.image === old);
  const services = Object.fromEntries(changed.map(([key, it]) => [key, { ...it, image, digest: undefined }]));
  const pinned = await pinImages({ ...app, services }, report);

  // A pull can take long, so the other settings are read again.
  const { metadata: { labels, annotations, modifyIndex }, spec } = await read();
  const present = spec.app ?? app;
  const updated = { ...spec, app: { ...present, services: { ...present.services, ...pinned.services } } };
  const applied = await body(api.POST('/v1/apply', {
    params: { query: { checkIndex: modifyIndex } },
    body: [{ apiVersion: 'scrap/v1', kind: 'Grain', metadata: { name, labels, annotations }, spec: updated }],
  }));
  return outcomeOf(applied, `The manifest of ${name} names the image`);
}

export function Update({ name }: { name: string }) {
  const newer = useRead(() => body(slowApi.GET('/v1/grains/{name}/updates', named(name))), [name], { once: true });
  const offers = newer.data?.flatMap(offersOf) ?? [];
  const choice = useSignal('0');
  const offer = offers[Number(choice.value)];
  const describe = (it: Offer) => `${it.service}: ${it.tag ? `tag ${it.tag}` : 'the new image of its tag'}`;
  const users = newer.data?.filter((it) => it.image === offer?.image).map((it) => it.service).join(', ');
  return (
    <Action title={`Update ${name}`} button="Update now" isReady={offer !== undefined}
      command={scrapctl('update', name, offer ? ['--service', offer.service, option('--to', offer.tag)] : '--check')}
      effects={offer && {
        downtime: ['Until it is healthy', 'Its ports are closed while the new version starts'],
        loss: ['None', 'A failed update is undone with its data'],
      }}
      run={async (report) => offer && update(name, offer, report)}>
      <Loaded from={newer}>
        {(services) => (
          <>
            {offer && (
              <SelectField label="Image" value={choice} choices={offers.map((it, at) => [`${at}`, describe(it)])} />
            )}
            {offer && <p>This changes every service with the image <bdi>{offer.image}</bdi>: {users}.</p>}
            {!offer && services.every((it) => !it.error) && <p>The registries have no newer images.</p>}
            {services.map((it) => it.error && <p key={it.service} class="warn"><Sentence text={it.error} /></p>)}
          </>
        )}
      </Loaded>
    </Action>
  );
}
