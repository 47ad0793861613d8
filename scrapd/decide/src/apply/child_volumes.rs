//! Makes volumes of the child datasets of an adopted dataset, and removes and undeletes them with their parent.
//!
//! **Invariant:** a child enters and leaves the trash only with its parent, because its dataset can return only below
//! that of the parent.

use scrap_schema::command::{GrainDefinition, SeriesRecord};
use scrap_schema::id::{GrainId, Name, OperationId};
use scrap_schema::spec::{Adoption, CHILDREN_MAX, ChildVolume, FoundChild, Labels, VolumeSpec};

use super::change::StateChange;
use super::grains;
use super::shared::require_no_parent;
use crate::state::cluster::{Cluster, Outcome};
use crate::state::refusal::Refusal;
use crate::state::rules::series_id;

/// Creates the volumes for the children of a dataset that is about to be adopted.
pub(super) fn create(
    change: &mut StateChange<'_>,
    id: GrainId,
    found: &[FoundChild],
) -> Result<Outcome, Refusal> {
    let parent = change.grain(id)?.clone();
    let is_new =
        !parent.has_dataset && parent.children.is_empty() && parent.trashed_until.is_none();
    let adopt =
        parent.spec.adoption().filter(|_| is_new && change.cluster.parent_of(&parent).is_none());
    let Some(Adoption { node, dataset }) = adopt else { return Ok(Outcome::Unchanged) };
    change.atomically(|change| {
        let mut earlier = Vec::<(GrainId, &FoundChild)>::new();
        for (number, child) in (1_u128..).zip(found.iter().take(CHILDREN_MAX)) {
            let name = free_name(change.cluster, &parent.name, &child.dataset)?;
            let adopt = Some(Adoption {
                node: node.clone(),
                dataset: format!("{dataset}/{}", child.dataset),
            });
            let spec = VolumeSpec { size: None, adopt, ..VolumeSpec::from(&parent.spec) }.into();
            let (labels, annotations) = (parent.labels.clone(), Labels::new());
            let definition = GrainDefinition { name: name.clone(), labels, annotations, spec };
            // Like the ids that the API creates, this one begins with the time.
            let new = u128::from(change.at.0.unsigned_abs()) << 80
                | u128::from(change.index) << 8
                | number;
            grains::create(change, GrainId(new), OperationId(new | 1 << 79), &definition)?;
            let entry = |path| ChildVolume { name: name.clone(), series: GrainId(new), path };
            change.grain_mut(id)?.children.push(entry(child.path.clone()));
            // A grain can also mount a child, with everything below it.
            for (above, found) in
                earlier.iter().filter(|(_, it)| below(&child.dataset, &it.dataset).is_some())
            {
                let path = child
                    .path
                    .as_ref()
                    .zip(found.path.as_ref())
                    .and_then(|(own, top)| below(own, top));
                change.grain_mut(*above)?.children.push(entry(path));
            }
            earlier.push((GrainId(new), child));
        }
        Ok(Outcome::Done)
    })
}

fn below(path: &str, top: &str) -> Option<String> {
    Some(path.strip_prefix(top)?.strip_prefix('/')?.to_owned())
}

/// Refuses the restore of a volume that would take an unrelated one for its child.
pub(super) fn require_own_children(
    cluster: &Cluster,
    record: &SeriesRecord,
) -> Result<(), Refusal> {
    let is_taken = |child: &&ChildVolume| {
        cluster.grain_named(&child.name).is_some_and(|it| series_id(it) != child.series)
    };
    let Some(child) = record.children.iter().find(is_taken) else { return Ok(()) };
    Err(Refusal::Impossible {
        why: format!(
            "volume `{}` had a child `{}`, and something else has this name now",
            record.definition.name, child.name
        ),
        hint: "rename that, or restore the volume without its children with `--as NEW`".to_owned(),
    })
}

/// Checks that all mounted children of a volume exist.
///
/// # Errors
/// If it was restored from a backup, and a child was not.
pub fn require_children(cluster: &Cluster, volume: GrainId) -> Result<(), Refusal> {
    let mut children = cluster.grains.get(&volume).into_iter().flat_map(|it| it.mounted_children());
    let Some((path, child)) = children.find(|(_, name)| cluster.volume_named(name).is_none())
    else {
        return Ok(());
    };
    Err(Refusal::Impossible {
        why: format!("the folder `{path}` belongs to volume `{child}`, which does not exist"),
        hint: format!("restore it: scrapctl backup restore {child}"),
    })
}

/// Returns a name such as `films-kids`, with a number if it is taken.
fn free_name(cluster: &Cluster, parent: &Name, dataset: &str) -> Result<Name, Refusal> {
    let text = format!("{parent}-{dataset}").to_ascii_lowercase();
    let text: String =
        text.chars().map(|it| if it.is_ascii_alphanumeric() { it } else { '-' }).take(60).collect();
    let text = text.trim_end_matches('-');
    let all =
        [text.to_owned()].into_iter().chain((2..100).map(|number| format!("{text}-{number}")));
    let is_free = |name: &Name| cluster.grains.values().all(|it| it.name != *name);
    all.filter_map(|it| it.parse().ok())
        .find(is_free)
        .ok_or_else(|| Refusal::name_taken("volume", parent))
}

/// Runs `work` atomically for a grain or a volume and its children. `work` gets `if_index` only for the parent.
pub(super) fn with_children(
    change: &mut StateChange<'_>,
    (id, if_index): (GrainId, Option<u64>),
    work: impl Fn(&mut StateChange<'_>, GrainId, Option<u64>) -> Result<Outcome, Refusal>,
) -> Result<Outcome, Refusal> {
    let grain = change.grain(id)?;
    require_no_parent(change.cluster, grain)?;
    let children: Vec<GrainId> = change.cluster.children_of(grain).map(|it| it.id).collect();
    if children.is_empty() {
        return work(change, id, if_index);
    }
    change.atomically(|change| {
        let outcome = work(change, id, if_index)?;
        children.into_iter().try_for_each(|child| work(change, child, None).map(drop))?;
        Ok(outcome)
    })
}

/// Removes a clone or a volume whose creation has failed. The dataset of a child stays, and counts as not copied.
pub(super) fn remove_empty(change: &mut StateChange<'_>, id: GrainId) -> Result<(), Refusal> {
    let grain = change.grain(id)?;
    let children: Vec<GrainId> = change.cluster.children_of(grain).map(|it| it.id).collect();
    let is_gone = |it: &ChildVolume| it.series == id || children.contains(&it.series);
    for above in change.grain_ids(|it| it.children.iter().any(is_gone)) {
        let above = change.grain_mut(above)?;
        above.children.retain(|it| !is_gone(it));
        above.generation = above.generation.saturating_add(1);
    }
    grains::remove_permanently(change, id)?;
    for child in children {
        // If a grain has named it already, its own adoption fails later.
        if grains::trash(change, child, None, change.at).is_ok() {
            grains::remove_permanently(change, child)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use scrap_schema::command::Command;
    use scrap_schema::id::NodeId;
    use scrap_schema::time::Timestamp;
    use serde_json::json;

    use super::*;
    use crate::fixture::{TestCluster, text};
    use crate::state::cluster::Grain;

    const FILMS: GrainId = GrainId(77);

    fn adopting() -> TestCluster {
        let mut state = TestCluster::nodes(2);
        let spec = json!({"adopt": {"node": "n1", "dataset": "tank/films"}});
        let spec = serde_json::from_value::<VolumeSpec>(spec).unwrap().into();
        let definition = GrainDefinition { spec, ..text("films") };
        state.apply_ok(Command::CreateGrain {
            grain: FILMS,
            operation: OperationId(77),
            definition,
        });
        let found =
            |name: &str| FoundChild { dataset: name.to_owned(), path: Some(name.to_owned()) };
        let report = Command::AdoptChildren {
            grain: FILMS,
            children: ["My Kids", "my_kids"].map(found).to_vec(),
        };
        state.apply_ok(report.clone());
        assert_eq!(state.apply_ok(report), Outcome::Unchanged);
        state
    }

    fn names(state: &TestCluster) -> Vec<&str> {
        state.cluster.names.keys().map(Name::as_str).collect()
    }

    fn first_child(state: &TestCluster) -> Grain {
        state.cluster.children_of(state.grain_state(FILMS)).next().unwrap().clone()
    }

    #[test]
    fn children_are_removed_and_undeleted_only_with_their_parent() {
        let mut state = adopting();
        let trash = |grain| Command::TrashGrain { grain, if_index: None, keep_until: Timestamp(1) };
        let refusal = state.apply_refused(trash(first_child(&state).id)).to_string();
        assert!(refusal.contains("is a part of volume `films`"), "{refusal}");
        state.apply_ok(trash(FILMS));
        assert_eq!(names(&state), [""; 0]);
        state.apply_ok(Command::UndeleteGrain { grain: FILMS });
        assert_eq!(names(&state), ["films", "films-my-kids", "films-my-kids-2"]);
        state.apply_ok(trash(FILMS));
        state.apply_ok(Command::PurgeGrain { grain: FILMS, if_index: None });
        assert_eq!(state.cluster.grains.len(), 0);
    }

    #[test]
    fn failed_adoption_leaves_no_volume() {
        let mut state = adopting();
        let fail = |it: &Grain| Command::OperationStuck {
            grain: it.id,
            operation: it.operation.unwrap(),
            node: NodeId(1),
            why: "it is busy".to_owned(),
        };
        state.apply_ok(fail(&first_child(&state)));
        assert_eq!(state.grain_state(FILMS).children.len(), 1);
        state.apply_ok(fail(state.grain_state(FILMS)));
        assert_eq!(state.cluster.grains.len(), 0);
    }
}
