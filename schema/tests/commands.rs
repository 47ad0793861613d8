//! Entries of the log are never rewritten, so every later version must decode them, with the same meaning.
//!
//! `golden/commands.v1.jsonl` contains the bytes of one proposal of every kind. Its lines are never changed. A new kind
//! of command gets new lines, which `UPDATE_EXPECT=1` adds. A new field gets a default, because old lines lack it.
#![expect(clippy::unwrap_used, reason = "these are helpers of tests")]

#[path = "commands/backups.rs"]
mod backups;
#[path = "commands/grains.rs"]
mod grains;
#[path = "commands/nodes.rs"]
mod nodes;
#[path = "commands/objects.rs"]
mod objects;
#[path = "commands/values.rs"]
mod values;

use std::collections::BTreeSet;

use scrap_schema::command::{Command, IdempotencyKey, Proposal};
use scrap_schema::timing::Timing;

use crate::backups::of_backups;
use crate::grains::{
    of_applications, of_facts, of_maintenance, of_names, of_operations, of_orphans, of_owners,
    of_reports,
};
use crate::nodes::{of_nodes, of_power, offer};
use crate::objects::{of_people, of_systems};
use crate::values::AT;

/// Every kind of command, with its name in the log. A new kind does not compile until it is in this list, and fails the
/// test until the golden file has a line for it.
macro_rules! kinds {
    ($($kind:ident $word:literal)*) => {
        const KINDS: &[&str] = &[$($word),*];
        fn word(command: &Command) -> &'static str {
            match command { $(Command::$kind { .. } => $word),* }
        }
    };
}

kinds! {
    FormCluster "form-cluster"
    AddNode "add-node"
    RegisterNode "register-node"
    SuspectNode "suspect-node"
    AdvanceFenceCountdown "tick-node"
    FenceNode "fence-node"
    LeaveNode "leave-node"
    ReportHostAlert "alarm-node"
    SetCordon "set-cordon"
    UpdateNode "update-node"
    RenameNode "rename-node"
    UndrainNode "undrain-node"
    RemoveNode "remove-node"
    ConfirmNodeOff "confirm-node-off"
    WithdrawNodeOff "withdraw-node-off"
    GrantColdStartGrace "await-node"
    ChangeTiming "change-timing"
    FinishTimingChange "finish-timing-change"
    Disarm "disarm"
    Arm "arm"
    ReportPower "report-power"
    AdoptChildren "adopt-children"
    OfferChanged "offer-changed"
    SuspendGrain "suspend-grain"
    ResumeGrain "resume-grain"
    RecoverCluster "recover-cluster"
    CreateToken "create-token"
    AddDevice "add-device"
    RecordTokenUse "record-token-use"
    RevokeToken "revoke-token"
    SignOut "sign-out"
    RecordFailedInvitation "blame-token"
    PutSecret "put-secret"
    DeleteSecret "delete-secret"
    AppendAuditEntries "note"
    PutPolicy "put-policy"
    DeletePolicy "delete-policy"
    CreateGrain "create-grain"
    UpdateGrain "update-grain"
    RenameGrain "rename-grain"
    TrashGrain "trash-grain"
    UndeleteGrain "undelete-grain"
    PurgeGrain "purge-grain"
    RemoveSnapshot "remove-snapshot"
    SetMaintenance "set-maintenance"
    Apply "apply"
    StartOperation "start-operation"
    CancelOperation "cancel-operation"
    EnterPhase "enter-phase"
    FinishOperation "finish-operation"
    OperationStalled "operation-needs"
    AssignGrain "assign-grain"
    DisableGrainLease "unarm-grain"
    SetStandbys "set-standbys"
    PinCopyBase "remember-copy"
    BeginMigration "begin-migration"
    QuiesceGrain "quiesce-grain"
    AbortMigration "abort-migration"
    EndMigration "end-migration"
    RollBackMigration "turn-back"
    GrainLeaseEnabled "grain-armed"
    DatasetCreated "grain-born"
    GrainStarted "grain-started"
    GrainStopped "grain-stopped"
    GrainReleased "grain-released"
    SnapshotTaken "snapshot-taken"
    GrainRestored "grain-restored"
    AdvanceUpdate "advance-update"
    VolumesChecked "volumes-checked"
    ResizeGrain "resize-grain"
    AdvanceSync "advance-sync"
    OrphanCreated "orphan-kept"
    OperationStuck "operation-stuck"
    GrainHealth "grain-health"
    EpochRejected "grain-declined"
    OrphanRemoved "orphan-gone"
    ChildDatasetsFound "child-datasets-found"
    RecordOutages "record-outages"
    PutNetwork "put-network"
    DeleteNetwork "delete-network"
    PutObject "put-object"
    DeleteObject "delete-object"
    SetObjectStatus "set-object-status"
    AddTemplate "add-template"
    TemplateReplicaAdded "template-held"
    TemplateReplicaRemoved "template-lost"
    RemoveTemplate "remove-template"
    ConfirmNodeStopped "attest-node"
    Backup "backup"
}

fn samples() -> Vec<Proposal> {
    let key = IdempotencyKey { key: "k".to_owned(), fingerprint: "f00".to_owned() };
    let power = of_power();
    let all = [of_nodes(), of_people(), of_operations(), of_owners(), of_facts(), of_systems()];
    [all.concat(), power, of_orphans(), of_reports(), of_maintenance(), of_names(), of_backups()]
        .concat()
        .into_iter()
        .chain(of_applications())
        .chain([
            offer(),
            Command::ChangeTiming { timing: Timing::default() },
            Command::FinishTimingChange { began: 17 },
            Command::AdoptChildren {
                grain: scrap_schema::id::GrainId(7),
                children: vec![scrap_schema::spec::FoundChild {
                    dataset: "kids".to_owned(),
                    path: Some("kids".to_owned()),
                }],
            },
            Command::WithdrawNodeOff { node: scrap_schema::id::NodeId(2) },
        ])
        .enumerate()
        .map(|(at, command)| Proposal {
            key: (at % 2 == 0).then(|| key.clone()),
            by: word(&command).ends_with("-token").then(|| "root on ada".to_owned()),
            ..Proposal::own(AT, command)
        })
        .collect()
}

fn golden() -> std::path::PathBuf {
    std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/commands.v1.jsonl")
}

fn lines() -> Vec<String> {
    let text = std::fs::read_to_string(golden()).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

#[test]
fn old_bytes_decode_and_keep_their_meaning() {
    let mut seen = BTreeSet::new();
    for line in lines() {
        let proposal: Proposal = serde_json::from_str(&line).unwrap_or_else(|error| {
            panic!("an entry of an older version does not decode any more: {error}\n{line}")
        });
        let again = serde_json::to_string(&proposal).unwrap();
        assert_eq!(serde_json::from_str::<Proposal>(&again).unwrap(), proposal);
        seen.insert(word(&proposal.command));
    }
    let missing: Vec<_> = KINDS.iter().filter(|kind| !seen.contains(*kind)).collect();
    assert!(missing.is_empty(), "no line for {missing:?}");
}

#[test]
fn golden_file_contains_current_command_encodings() {
    let mut all = lines();
    for sample in samples() {
        let line = serde_json::to_string(&sample).unwrap();
        if !all.contains(&line) {
            all.push(line);
        }
    }
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(golden(), all.join("\n") + "\n").unwrap();
    }
    let known = lines();
    let new: Vec<_> = all.iter().filter(|line| !known.contains(line)).collect();
    assert!(new.is_empty(), "not in the file (UPDATE_EXPECT=1 adds them): {new:#?}");
}
