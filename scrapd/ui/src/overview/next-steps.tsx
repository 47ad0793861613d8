// What to do in a cluster without grains.
import { AddNode } from '../actions/node';
import { may } from '../api/roles';
import type { Cluster } from '../api/types';
import { ActionButton } from '../parts/dialog';
import { Icon } from '../parts/icon';
import { Card } from '../parts/layout';
import { count } from '../text/format';

const VOTERS_FOR_FAILOVER = 3;

export function NextSteps({ view }: { view: Cluster }) {
  return (
    <Card title="Next steps">
      <ul class="reasons">
        <li class="note">
          <Icon name="grain" />
          <div>
            <b>Run your first application</b><p>Choose one from the catalogue, or paste a compose file.</p>
          </div>
          {may('apply') && <span class="actions"><a class="btn main" href="/ui/new/compose">New application</a></span>}
        </li>
        {view.voters.length < VOTERS_FOR_FAILOVER && (
          <li class="note">
            <Icon name="node" />
            <div>
              <b>Add nodes</b>
              <p>Automatic failover needs three voters. The cluster has {count(view.voters.length, 'voter')}.</p>
            </div>
            <span class="actions">
              <ActionButton needs="manageNodes" dialog={<AddNode />}>Add a node…</ActionButton>
            </span>
          </li>
        )}
        {may('readBackups') && (
          <li class="note">
            <Icon name="shield" />
            <div>
              <b>Plan your backups</b><p>A backup is outside of the cluster, so it survives the loss of all nodes.</p>
            </div>
            <span class="actions"><a class="btn" href="/ui/backups">Show backups</a></span>
          </li>
        )}
        {may('manageNotifiers') && (
          <li class="note">
            <Icon name="info" />
            <div><b>Get a message when something breaks</b><p>A notifier sends it to your phone or by mail.</p></div>
            <span class="actions"><a class="btn" href="/ui/settings/notifications">Show notifiers</a></span>
          </li>
        )}
      </ul>
    </Card>
  );
}
