//! The bodies of calls between nodes. The client, the listener and the modules that handle the calls use them.

use std::collections::{BTreeMap, BTreeSet};

use scrap_decide::leader::backup::FoundData;
use scrap_decide::replication::Offer;
use scrap_host::backup::TargetSecrets;
use scrap_schema::command::SeriesRecord;
use scrap_schema::id::{Epoch, GrainId, Name, NodeId, TemplateId};
use scrap_schema::snapshot::{Guid, Snapshot};
use scrap_schema::spec::{NetworkSpec, Policy};
use scrap_schema::unit::Bytes;
use serde::{Deserialize, Serialize};

/// The request of a node for a new certificate.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CertificateRequest {
    /// The present certificate (PEM). It may have expired.
    pub certificate: String,
    /// A certificate request for the same key (PKCS #10, PEM).
    pub request: String,
}

/// The request of a node that its disk key is encrypted with the recovery key.
#[derive(Serialize, Deserialize)]
pub struct RecoverySlotRequest {
    /// The disk key.
    pub disk_key: String,
    /// The encrypted recovery key in the state of the requesting node. The other node may not have applied it yet.
    pub recovery_key: Option<String>,
}

/// The answer to a node that queries its membership status. Removed nodes receive it, too, before they delete their
/// keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipStatus {
    /// The querying node was removed, and its vote has passed to another node.
    pub removed: bool,
    /// The answering node has the CA key, and remains a member.
    pub authority: bool,
}

/// Decrypted secrets by name. Must never be printed.
pub type DecryptedSecrets = BTreeMap<Name, Vec<u8>>;

/// The header that contains the offer as JSON.
pub const HEADER_OFFER: &str = "x-scrap-offer";

/// The header that contains the id of a stream. The calling node chooses it.
pub const HEADER_STREAM: &str = "x-scrap-stream";

/// The query of a request for a template that no grain of the calling node needs yet.
pub const PREFETCH: &str = "prefetch";

/// The features for streams that the pool of a node has. `None`: they are unknown, or the node does not use ZFS.
pub type PoolFeatures = Option<BTreeSet<String>>;

/// The header of a request for a template that contains the [`PoolFeatures`] of the caller as JSON.
pub const HEADER_FEATURES: &str = "x-scrap-pool-features";

/// The description of a stream that the sender transmits first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferBody {
    /// The sender.
    pub sender: NodeId,
    /// The epoch in which the sender owns the grain, according to its replicated state.
    pub epoch: Epoch,
    /// The snapshot at which the stream starts. `None`: a full stream.
    pub from: Option<Guid>,
    /// The snapshot that the stream transfers.
    pub to: Guid,
    /// The log index that the sender had applied. The receiver waits until it has applied the same index.
    pub index: u64,
    /// The newest snapshots of the sender, newest last.
    pub line: Vec<Guid>,
    /// Whether the stream continues an interrupted one.
    #[serde(default)]
    pub resumed: bool,
}

impl OfferBody {
    /// Returns the part that decides whether the stream is permitted.
    pub(crate) fn to_offer(&self) -> Offer {
        Offer { sender: self.sender, epoch: self.epoch, from: self.from, line: self.line.clone() }
    }
}

/// The query of a request for the log of a grain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub struct LogQuery {
    /// The log index that the owner of the grain had applied. The other node waits until it has applied the same index.
    pub applied: u64,
    /// Only the last lines.
    pub tail: Option<u32>,
}

/// A snapshot of a grain on the answering node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotReport {
    /// The snapshot.
    pub snapshot: Snapshot,
    /// Number of bytes that were written since the previous snapshot. `None`: unknown.
    #[serde(default)]
    pub written: Option<Bytes>,
}

/// The answer of the receiver after the stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamReceipt {
    /// The received snapshot. It is on stable storage and held.
    pub guid: Guid,
    /// Number of bytes in the stream.
    pub bytes: u64,
}

/// What a node needs for its work on a backup target. Must never be printed.
#[derive(Clone, Serialize, Deserialize)]
pub struct TargetKeys {
    /// The secrets that open the target.
    pub secrets: TargetSecrets,
    /// During the maintenance of the target: the secrets of the cluster, which the node cannot decrypt.
    pub of_grains: Option<SealedSecrets>,
}

/// Secrets that are encrypted with the recovery key. Backups contain them in this form.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SealedSecrets {
    /// Identifies the key.
    pub key: String,
    /// The encrypted values by name.
    pub values: BTreeMap<Name, String>,
}

/// What a node has stored before it joined this cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct FoundDatasets {
    /// The datasets of unknown grains.
    pub grains: Vec<FoundGrain>,
    /// All templates, each with its snapshot and its size.
    pub templates: Vec<(TemplateId, Guid, Bytes)>,
}

/// The dataset of an unknown grain.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FoundGrain {
    /// Id of the grain.
    pub id: GrainId,
    /// The age of the data.
    pub data: FoundData,
    /// Its oldest snapshot, which is that of its template.
    pub first: Option<Guid>,
    /// The grain, as the dataset describes it.
    pub description: Option<DatasetDescription>,
}

/// What each dataset stores about its grain. Later versions must be able to read it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DatasetDescription {
    /// The grain and its addresses.
    pub record: SeriesRecord,
    /// Its policy.
    pub policy: Option<Policy>,
    /// Its networks.
    pub networks: BTreeMap<Name, NetworkSpec>,
    /// Its template.
    pub template: Option<TemplateId>,
    /// Whether it is in the trash, or is the copy of a restore test.
    pub is_removed: bool,
}

/// The keys with which a grain connects its tunnel, in Base64. Must never be logged.
#[derive(Serialize, Deserialize)]
pub struct TunnelKeys {
    /// The private key of the grain.
    pub private: String,
    /// The public key of the VPS.
    pub vps: String,
}
