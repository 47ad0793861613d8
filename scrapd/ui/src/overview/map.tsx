// Draws the nodes with their grains, and the moves of a forecast between them.
import type { Failure, Grain, GrainForecast, Node } from '../api/types';
import { nodes, zoneOf } from '../live/lists';
import { useResource } from '../live/resource';
import { nodeState } from '../nodes/list';
import { bytesOf, count, size } from '../text/format';

const TILES = 7;
/** With more nodes, the map names only the grains that the failure affects. */
const DETAILED_NODES = 6;

interface Tile {
  name: string;
  memory: number;
  kind: '' | 'in' | 'stuck';
}

interface BoxProps {
  node: Node;
  isGone: boolean;
  isBrief: boolean;
  tiles: Tile[];
}

function NodeBox({ node, isGone, isBrief, tiles }: BoxProps) {
  const { metadata, status } = node;
  const [capacity, reserved] = [bytesOf(status.facts.memory), bytesOf(status.reserved.memory)];
  const added = tiles.filter((it) => it.kind === 'in').reduce((sum, it) => sum + it.memory, 0);
  const width = (bytes: number) => ({ width: `${(bytes / capacity) * 100}%` });
  const listed = tiles.filter((it) => it.kind || isGone || !isBrief);
  const shown = listed.length > TILES
    ? listed.toSorted((a, b) => Number(!a.kind) - Number(!b.kind)).slice(0, TILES - 1)
    : listed;
  const hidden = tiles.length - shown.length;
  const memory = (
    <>{size(reserved)}{added > 0 && <> → <span class="plan">{size(reserved + added)}</span></>} of {size(capacity)}</>
  );
  return (
    <div class={`node ${isGone ? 'off' : ''}`}>
      <h3>
        <span class="name">{metadata.name}</span>
        {isGone && <span class="label plan">if gone</span>}
        {status.state !== 'online' && <span class="label bad">{nodeState(node)[1]}</span>}
      </h3>
      <div class="meter">
        {!isGone && reserved > 0 && <i style={width(reserved)} />}{added > 0 && <i class="plan" style={width(added)} />}
      </div>
      <p>{isGone ? `${count(tiles.length, 'grain')} to place` : memory}</p>
      {shown.map(({ name, memory, kind }) => (
        <div key={name} class={`tile ${kind}`} title={name}>
          <span>{kind === 'in' && '+ '}{name}</span><small>{size(memory)}</small>
        </div>
      ))}
      {hidden > 0 && <p class="wide">{shown.length > 0 ? `and ${hidden} more` : count(hidden, 'grain')}</p>}
    </div>
  );
}

export function NodeMap({ failure, all }: { failure: Failure; all: Grain[] }) {
  const effects = new Map<string, GrainForecast>(failure.grains.map((it) => [it.name, it]));
  const running = all.filter((it) => it.spec.running !== false);
  const tilesOn = (node: string): Tile[] => running.flatMap(({ metadata: { name }, spec, status }): Tile[] => {
    const [effect, memory] = [effects.get(name), bytesOf((status.resources?.reserved ?? spec.resources)?.memory)];
    if (effect?.start?.node === node) return [{ name, memory, kind: 'in' }];
    return status.node === node ? [{ name, memory, kind: effect && !effect.start ? 'stuck' : '' }] : [];
  }).sort((a, b) => Number(a.kind === 'in') - Number(b.kind === 'in'));

  const allNodes = useResource(nodes).data ?? [];
  const zones = [...new Set(allNodes.map(zoneOf))];
  return (
    <div class="map">
      {zones.map((zone) => {
        const members = allNodes.filter((it) => zoneOf(it) === zone);
        return (
          <div key={zone} class="zone" style={{ '--nodes': members.length }}>
            {zones.some(Boolean) && <span class="label"><bdi>{zone ?? 'no zone'}</bdi></span>}
            <div>
              {members.map((node) => {
                const { name } = node.metadata;
                return (
                  <NodeBox key={name} node={node} isGone={failure.nodes.includes(name)} tiles={tilesOn(name)}
                    isBrief={allNodes.length > DETAILED_NODES} />
                );
              })}
            </div>
          </div>
        );
      })}
    </div>
  );
}
