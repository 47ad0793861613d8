//! Tests of the warning about a grain that uses more memory than its new limit.

use scrap_schema::api::{ApplyAction, ApplyResult};
use scrap_schema::command::{ApplyItem, GrainDefinition};
use scrap_schema::id::{GrainId, OperationId};
use scrap_schema::spec::Labels;
use scrap_schema::unit::Bytes;

use super::world::{Fixture, running};
use crate::explain::health::apply_notes;
use crate::fixture::{WEB, process, set_workload, system_of};

const WARNING: &str = "grain web uses 30.0 MiB of memory, more than its new limit of 20.0 MiB: after its next start, the \
                       kernel may kill it; to raise the limit: scrapctl edit grain web";

#[test]
fn grain_above_its_new_memory_limit_is_reported() {
    let (container, process) = (system_of("debian"), process("serve"));
    // The report is rounded up to 30 MiB. A program can only exceed a limit that its node could not apply.
    for (workload, has_error, limit, is_reported) in [
        (&container, false, 20 << 20, true),
        (&container, false, (29 << 20) + 1, false),
        (&container, false, 30 << 20, false),
        (&process, false, 20 << 20, false),
        (&process, true, 20 << 20, true),
    ] {
        let mut world = Fixture::with_web();
        let mut report = running();
        report.run.as_mut().unwrap().limits_error = has_error.then(|| "it uses more".to_owned());
        world.report_owner(report);
        let spec = &mut world.state.cluster.grains.get_mut(&WEB).unwrap().spec;
        set_workload(spec, workload.clone());
        spec.resources.memory = Bytes(limit);
        let expected: Vec<&str> = is_reported.then_some(WARNING).into_iter().collect();
        assert_eq!(world.reasons(), expected, "{workload:?} {has_error} {limit}");
    }
}

#[test]
fn apply_warns_of_a_memory_limit_below_the_used_memory() {
    let world = Fixture::with_web();
    let web = &world.state.cluster.grains[&WEB];
    let notes = |mib: u64| {
        let (name, mut spec) = (web.name.clone(), web.spec.clone());
        spec.resources.memory = Bytes(mib << 20);
        let result = ApplyResult {
            kind: "Grain".to_owned(),
            name: name.clone(),
            action: ApplyAction::Updated,
            operation: None,
            changes: Vec::new(),
            restart: Vec::new(),
        };
        let (labels, annotations) = (Labels::new(), Labels::new());
        let definition = GrainDefinition { name, labels, annotations, spec };
        let items =
            [ApplyItem::Grain { new_id: GrainId(8), operation: OperationId(80), definition }];
        let before = &world.state.cluster;
        let notes =
            world.with_view_input(|input| apply_notes(input, before, &items, &[result], true));
        notes.iter().any(|note| note == WARNING)
    };
    // The default of 64 MiB is no limit for a program.
    assert_eq!([20, 30, 64, 128].map(notes), [true, false, false, false]);
}
