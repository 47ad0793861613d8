//! The types and reasons of the conditions of a grain.

use serde::{Deserialize, Serialize};

use crate::event::Severity;
use crate::text::display_as_serialized;

/// What a condition states.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConditionType {
    /// The grain has a node.
    Placed,
    /// It answers.
    Ready,
    /// Its health check passes.
    Healthy,
    /// Its copies meet its policy.
    Replicated,
    /// It would survive the loss of its node.
    Protected,
    /// A type of a newer version.
    #[serde(untagged)]
    Unknown(String),
}

display_as_serialized!(ConditionType);

code_list! {
    /// Why a condition has its status.
    ConditionReason by Severity {
        Critical {
            NoLeader: "This node has no contact with a leader." => "scrapctl status",
            Waiting: "The leader cannot place or start the grain." => "scrapctl status",
            OwnerLost: "The node of the grain is not online." => "scrapctl status",
            StartFailed: "Its start keeps failing." => "scrapctl logs {}",
            ProgramEnded: "Its program has ended by itself." => "scrapctl logs {}",
            NoProcess: "Its node reports no process." => "scrapctl logs {}",
            CheckFailed: "Its health check fails." => "scrapctl logs {}",
            Unhealthy: "It is unhealthy." => "scrapctl logs {}",
            Suspended: "A power failure has stopped it." => "restore mains power",
        }
        Warning {
            TooFewCopies: "Too few of its copies are available." => "scrapctl node ls",
            FirstCopyUnderWay: "A copy is not complete yet.",
            Behind: "A copy is older than `alertAfter`." => "scrapctl status",
            Stuck: "A copy is not being updated." => "scrapctl status",
            NoCopy: "No complete copy can be reached." => "scrapctl node ls",
            NoCopyCanRun: "No node that can run it has a usable copy." => "scrapctl node ls",
            CopyTooOld: "Its newest copy is older than `maxDataLoss`." => "scrapctl status",
            Disarmed: "Automatic failover is switched off.",
        }
        Info {
            Assigned: "It has a node.",
            Pending: "No node has been chosen yet.",
            Starting: "Its node starts it.",
            Running: "It runs.",
            Stopping: "Its node stops it.",
            Stopped: "It is stopped on request.",
            Moving: "It moves to another node.",
            Trashed: "It is in the trash.",
            NotRunning: "It does not run, so nothing is checked.",
            NotTheLeader: "Only the leader has the reports for this condition.",
            NotHeardYet: "Its node has not reported yet.",
            NotCheckedYet: "Its node has not checked this yet.",
            CheckPassed: "Its health check passes.",
            ProgramRuns: "Its program runs, and it has no health check.",
            NoData: "It has no data yet.",
            UpToDate: "Its copies meet its policy.",
            NoneWanted: "Its policy requires no copies.",
            TooFewNodes: "Its policy requires more copies than the nodes can keep." => "add a node that stores data",
            NotCopied: "It has a dataset that SCRAP does not copy.",
            NoOtherNodeCanRun: "It has copies, but no other node can run it.",
            NeedsAPerson: "A failover can need an operator.",
            FailsOver: "It fails over automatically.",
        }
    }
}
