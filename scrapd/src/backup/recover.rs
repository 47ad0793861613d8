//! Creates the objects of a lost cluster in this one: from a backup target, or from the datasets on its nodes. Never
//! replaces an object that an operator has created here, so a recovery can be repeated.

mod objects;
mod pools;
mod source;
mod target;

use scrap_decide::apply::apply;
use scrap_decide::apply::proposal_policy::require_versions;
use scrap_decide::explain::preview::without_room;
use scrap_decide::state::cluster::{Cluster, Grain};
use scrap_decide::state::refusal::Refusal;
use scrap_host::os::clock;
use scrap_schema::api::{RecoveredGrain, RecoveryView};
use scrap_schema::backup::BackupError;
use scrap_schema::command::{Command, Proposal};
use scrap_schema::id::{Name, OperationId};
use scrap_schema::spec::{NetworkSpec, Policy};

use super::access::local_error;
use crate::local::LocalNode;

pub use pools::from_pools;
pub use target::from_target;

/// Commits the changes of a recovery and records them. A preview applies them to a copy of the state instead.
struct Recovery<'a> {
    local: &'a LocalNode,
    /// The user who requested it.
    by: &'a str,
    preview: Option<Cluster>,
    view: RecoveryView,
}

fn new_id() -> u128 {
    uuid::Uuid::now_v7().as_u128()
}

impl<'a> Recovery<'a> {
    fn new(local: &'a LocalNode, by: &'a str, dry_run: bool, source: String) -> Self {
        let preview = dry_run.then(|| local.consensus.read(Clone::clone));
        Self { local, by, preview, view: RecoveryView { source, ..RecoveryView::default() } }
    }

    /// Returns the result, with a warning for each grain that no node can take.
    fn finish(mut self) -> RecoveryView {
        let warnings = self.read(|cluster| {
            let warning = |(grain, why): (&Grain, String)| {
                let name = &grain.name;
                format!("grain {name} does not fit on any node: {why}. It is restored as soon as it fits: add a node, or after the recovery change its `resources` or `placement` with `scrapctl edit grain {name}`")
            };
            without_room(cluster).into_iter().map(warning).collect::<Vec<_>>()
        });
        self.view.warnings.extend(warnings);
        self.view
    }

    fn read<R>(&self, f: impl FnOnce(&Cluster) -> R) -> R {
        match &self.preview {
            Some(cluster) => f(cluster),
            None => self.local.consensus.read(f),
        }
    }

    /// Returns the refusal of a command as a value, because the recovery continues with the other objects.
    async fn commit(&mut self, command: Command) -> Result<Result<(), Refusal>, BackupError> {
        if let Err(refusal) = self.read(|cluster| require_versions(cluster, &command)) {
            return Err(local_error(refusal).with_hint("upgrade it: docs/upgrade.md"));
        }
        let proposal =
            Proposal { by: Some(self.by.to_owned()), ..Proposal::own(clock::wall(), command) };
        if let Some(cluster) = &mut self.preview {
            let index = cluster.index.saturating_add(1);
            return Ok(apply(cluster, index, &proposal).outcome.map(drop));
        }
        let committed = self.local.consensus.propose(proposal).await;
        let committed = committed
            .map_err(|error| local_error(error).with_hint("repeat the command: it continues"))?;
        self.local.wait_applied(committed.index).await;
        Ok(committed.outcome.map(drop))
    }

    /// Creates an object, and records the result.
    async fn create(&mut self, object: String, command: Command) -> Result<(), BackupError> {
        match self.commit(command).await? {
            Ok(()) => self.view.objects.push(object),
            Err(refusal) => self.view.missing.push(format!("{object}: {refusal}")),
        }
        Ok(())
    }

    /// Creates a grain with the command that `command` returns for a new operation.
    async fn create_grain(
        &mut self,
        name: &Name,
        data: String,
        command: impl FnOnce(OperationId) -> Command,
    ) -> Result<(), BackupError> {
        let operation = OperationId(new_id());
        match self.commit(command(operation)).await? {
            Ok(()) => {
                let operation = self.preview.is_none().then_some(operation);
                self.view.grains.push(RecoveredGrain { name: name.clone(), data, operation });
            }
            Err(refusal) => {
                let note = format!("grain {name}: {refusal}; correct this, and repeat the command");
                self.view.missing.push(note);
            }
        }
        Ok(())
    }

    async fn create_network(
        &mut self,
        name: &Name,
        network: &NetworkSpec,
    ) -> Result<(), BackupError> {
        if self.read(|cluster| cluster.networks.contains_key(name)) {
            return Ok(());
        }
        let command =
            Command::PutNetwork { name: name.clone(), if_index: None, network: network.clone() };
        self.create(format!("network {name}"), command).await
    }

    /// Creates a policy, or replaces a built-in one that has its defaults. Leaves out targets that do not exist.
    async fn create_policy(&mut self, name: &Name, policy: &Policy) -> Result<(), BackupError> {
        let mut policy = policy.clone();
        let mut lacking = Vec::new();
        if let Some(backup) = policy.backup.as_mut().filter(|it| !it.is_disabled()) {
            let exists = |it: &Name| self.read(|cluster| cluster.targets.contains_key(it));
            let found: Vec<Name>;
            (found, lacking) = backup.targets.take().into_iter().flatten().partition(exists);
            // An empty list would disable the backups.
            backup.targets = Some(found).filter(|it| !it.is_empty());
        }
        let present =
            self.read(|cluster| cluster.policies.get(name).map(|state| state.policy.clone()));
        for target in lacking {
            let note = format!(
                "the backups of policy {name} to target {target}: create the target, and add it to the policy"
            );
            self.view.missing.extend(Some(note).filter(|note| !self.view.missing.contains(note)));
        }
        let object = format!("policy {name}");
        match present {
            Some(present) if present == policy => Ok(()),
            Some(present) if !is_built_in(&(name.clone(), present.clone())) => {
                self.view
                    .missing
                    .push(format!("{object}: this cluster keeps its own, which differs"));
                Ok(())
            }
            Some(_) | None => {
                let command = Command::PutPolicy { name: name.clone(), if_index: None, policy };
                self.create(object, command).await
            }
        }
    }
}

/// Returns whether a policy is as a new cluster has it.
fn is_built_in(policy: &(Name, Policy)) -> bool {
    Policy::built_in().contains(policy) || Policy::lossless() == *policy
}
