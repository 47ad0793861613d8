//! Keeps the certificate of this node valid, and the CA key on the nodes that must be able to sign certificates
//! (`docs/decisions/0035-node-certificates.md`).
//!
//! Starts before the host backends are open, because a node whose storage needs an operator still votes. Open
//! connections are not affected by a new certificate.
//!
//! **Invariant:** a new voter gets the CA key before it votes. The last node with the CA key does not delete it. A
//! member that has its own key can renew its certificate even after the certificate has expired.
//!
//! **Never:** send a private key to another machine, except the CA key to nodes that must be able to sign.

use std::collections::BTreeSet;
use std::future::ready;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use scrap_decide::leader::voters::needs_ca_key;
use scrap_host::os::clock;
use scrap_schema::id::{ClusterId, NodeId};
use scrap_schema::time::Timestamp;
use scrap_schema::unit::Span;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::consensus::Consensus;
use crate::logging::chain;
use crate::peer::client::PeerClient;
use crate::peer::messages::{CertificateRequest, MembershipStatus};
use crate::trust::{
    AUTHORITY_KEY, CertificateSigningRequest, CertificateSubject, Files, TrustError, ip_addresses,
    since_1970,
};

/// Interval of the checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Pause after a check that failed.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Interval in which this node checks whether it must be able to sign certificates, while no log entry is applied.
const ROLE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Interval in which the node records the time. A machine without a clock battery uses this time after its next start.
const TIME_NOTE_INTERVAL: Span = Span::from_secs(3_600);

/// Manages the certificate and the CA key of this node. Cloning is cheap.
#[derive(Clone)]
pub struct CertificateManager {
    /// The id of this node.
    pub me: NodeId,
    /// The cluster.
    pub cluster: ClusterId,
    /// The keys and certificates of this node.
    pub files: Files,
    /// The voters and members.
    pub consensus: Consensus,
    /// The client for calls to other nodes.
    pub peers: PeerClient,
}

fn error_chain(error: TrustError) -> String {
    chain(&error)
}

impl CertificateManager {
    /// Checks the certificate and the CA key regularly, until `shutdown` is cancelled.
    pub async fn run(self, shutdown: CancellationToken) {
        let (mut recorded_at, mut last_error) = (Timestamp::default(), <[String; 3]>::default());
        loop {
            // Read before the checks, so that the wait below detects a change that happens meanwhile.
            let part = self.duties();
            let authority = self.update_ca_key().await;
            let certificate = self.certificate().await;
            let mut pause = CHECK_INTERVAL;
            let slot = self.update_recovery_slot().await;
            let results =
                [("authority", authority), ("certificate", certificate), ("recovery slot", slot)];
            for ((what, done), last_error) in results.into_iter().zip(&mut last_error) {
                // An error that follows a success is logged again.
                let before = std::mem::replace(last_error, done.err().unwrap_or_default());
                if last_error.is_empty() {
                    continue;
                }
                pause = RETRY_DELAY;
                if *last_error != before {
                    warn!(
                        what,
                        why = *last_error,
                        "cannot update the certificate or a key of this node; retrying"
                    );
                }
            }
            let now = clock::wall();
            // A time that is too early must not be recorded, because the next start would use it.
            let is_right =
                self.consensus.trust().validity().is_some_and(|it| it.0 <= since_1970(now));
            if is_right && now.since(recorded_at) > TIME_NOTE_INTERVAL {
                recorded_at = now;
                if let Err(error) = self.files.record_time(now) {
                    warn!(error = chain(&error), "cannot record the time");
                }
            }
            tokio::select! {
                () = tokio::time::sleep(pause) => (),
                () = self.duties_changed(part) => (),
                () = shutdown.cancelled() => return,
            }
        }
    }

    /// Returns all other nodes that can sign certificates.
    pub(crate) fn signers(&self) -> Vec<NodeId> {
        let members = self.consensus.members();
        let all = members.voters.iter().chain(&members.learners).copied();
        all.filter(|node| *node != self.me && self.must_sign(*node)).collect()
    }

    /// Returns whether a member must be able to sign certificates.
    pub(crate) fn must_sign(&self, node: NodeId) -> bool {
        let voters = self.consensus.members().voters;
        voters.contains(&node) || self.consensus.read(|it| needs_ca_key(it, voters.len(), node))
    }

    /// Returns what decides which keys this node needs: whether it must sign, and the encrypted recovery key.
    pub(super) fn duties(&self) -> (bool, Option<String>) {
        let sealed = self.consensus.read(|cluster| cluster.identity.as_ref()?.recovery_key.clone());
        (self.must_sign(self.me), sealed)
    }

    /// Returns when [`Self::duties`] no longer returns `part`.
    async fn duties_changed(&self, part: (bool, Option<String>)) {
        let mut changes = self.consensus.changes();
        while self.duties() == part {
            // Members and voters change with log entries.
            let _ = tokio::time::timeout(ROLE_CHECK_INTERVAL, changes.changed()).await;
        }
    }

    async fn update_ca_key(&self) -> Result<(), String> {
        let has = self.files.authority_key().map_err(error_chain)?.is_some();
        match (self.must_sign(self.me), has) {
            (true, false) => self.request_ca_key().await,
            (false, true) => self.delete_ca_key().await,
            (true, true) | (false, false) => Ok(()),
        }
    }

    async fn request_ca_key(&self) -> Result<(), String> {
        let mut last = "no other node has the CA key".to_owned();
        for node in self.signers() {
            match self.peers.authority(node).await {
                Ok(Some(key)) => {
                    self.files.keep_authority(&key).map_err(error_chain)?;
                    info!("this node has received the CA key and can sign certificates");
                    return Ok(());
                }
                Ok(None) => (),
                Err(error) => last = chain(&error),
            }
        }
        Err(last)
    }

    /// Deletes the CA key on a node that must not have it any more. Does this only after every voter has confirmed that
    /// it has the key, because the last copy must not be deleted.
    async fn delete_ca_key(&self) -> Result<(), String> {
        let voters = self.consensus.members().voters;
        if voters.is_empty() {
            return Err("the voters are not known yet".to_owned());
        }
        // At the start of the daemon, the voters become known between the caller's check and this one. A single voter
        // would then confirm its own key, and delete the last copy.
        if self.must_sign(self.me) {
            return Ok(());
        }
        for node in voters {
            let standing = self.peers.membership_status(node).await;
            if !standing.map_err(|error| chain(&error))?.authority {
                let name = self.consensus.read(|cluster| cluster.node_name(node));
                return Err(format!("voter {name} does not have the CA key yet"));
            }
        }
        self.files.forget_authority().map_err(error_chain)?;
        info!("deleted the CA key, because this node does not sign certificates any more");
        Ok(())
    }

    /// Returns the membership status of another node.
    ///
    /// # Errors
    /// Returns an error if the keys of this node cannot be read.
    pub fn membership_status(&self, of: NodeId) -> Result<MembershipStatus, TrustError> {
        let has = self.files.authority_key()?.is_some();
        let stays = !self.consensus.read(|cluster| cluster.was_removed(self.me));
        Ok(MembershipStatus { removed: self.consensus.is_removed(of), authority: has && stays })
    }

    /// Returns whether another node reports that this one was removed and that its vote is no longer needed.
    pub async fn is_removed(&self) -> bool {
        let voters = self.consensus.members().voters.into_iter();
        let others = voters.filter(|node| *node != self.me);
        let answers: FuturesUnordered<_> =
            others.map(|node| self.peers.membership_status(node)).collect();
        answers.any(|answer| ready(answer.is_ok_and(|standing| standing.removed))).await
    }

    /// Deletes the CA key after this node was removed, if a remaining node has the key. Otherwise the key stays here.
    pub async fn release_ca_key(&self) {
        if matches!(self.files.authority_key(), Ok(None)) {
            return;
        }
        let mut elsewhere = false;
        for node in self.signers() {
            elsewhere |=
                self.peers.membership_status(node).await.is_ok_and(|standing| standing.authority);
        }
        let gone = match elsewhere {
            true => self.files.forget_authority().map_err(error_chain),
            false => Err(format!(
                "no other node has confirmed that it has the key; if machines cannot join the cluster any more, copy `{AUTHORITY_KEY}` from here to the data folder of a voter"
            )),
        };
        if let Err(why) = gone {
            warn!(
                why,
                "the CA key stays on this removed node: delete it when the cluster does not need it"
            );
        }
    }

    /// Sends the CA key to nodes that are about to become voters, because this node may be gone directly after that.
    /// Does nothing if this node does not have the key: new voters also request it from other nodes.
    ///
    /// # Errors
    /// Returns an error if one of the nodes did not receive the key.
    pub async fn send_ca_key(
        &self,
        nodes: impl IntoIterator<Item = &NodeId>,
    ) -> Result<(), String> {
        for node in nodes {
            let Some(key) = self.files.authority_key().map_err(error_chain)? else { break };
            self.peers.give_authority(*node, &key).await.map_err(|error| chain(&error))?;
        }
        Ok(())
    }

    /// Sends the CA key to one of the nodes that vote without this one. The others may be off.
    ///
    /// # Errors
    /// Returns an error if no node received the key.
    pub async fn send_ca_key_to_voter(&self, voters: &BTreeSet<NodeId>) -> Result<(), String> {
        let mut passed = Ok(());
        for node in voters {
            passed = self.send_ca_key([node]).await;
            if passed.is_ok() {
                break;
            }
        }
        passed
    }

    /// Renews the certificate of this node when two thirds of its validity are over, when it becomes valid only in the
    /// future, or when the node has another address.
    async fn certificate(&self) -> Result<(), String> {
        let trust = self.consensus.trust();
        let Some((from, until)) = trust.validity() else {
            return Err("this node's certificate cannot be read".to_owned());
        };
        let (formed, ip_addresses) = self.consensus.read(|cluster| {
            let me = cluster.nodes.get(&self.me);
            let formed = cluster.identity.as_ref().map(|it| it.formed);
            (formed, me.map(|me| ip_addresses(&me.addresses)).unwrap_or_default())
        });
        let now = clock::wall();
        if let Some(formed) = formed.filter(|formed| now < *formed) {
            // With this clock, this machine cannot check certificates.
            return Err(format!(
                "the clock of this machine shows a time before {formed}, when the cluster was created: set the clock. If it is right, the clock of the first node was wrong: create the cluster again while it is empty"
            ));
        }
        let at = since_1970(now);
        let young = from <= at && at < from + (until.saturating_sub(from)) * 2 / 3;
        if young && trust.has_addresses(&ip_addresses) {
            return Ok(());
        }
        let request = self.files.key().and_then(|key| key.request()).map_err(error_chain)?;
        let certificate = self.files.certificate().map_err(error_chain)?;
        let certificate_request = CertificateRequest { certificate, request };
        let mut last = "no other node can sign it".to_owned();
        let install = |renewed: &str| {
            self.files.renew(trust, renewed, now).map_err(error_chain)?;
            info!("this node has a new certificate");
            Ok(())
        };
        if let Some(renewed) = self.renew_for_member(&certificate_request)? {
            return install(&renewed);
        }
        for node in self.signers() {
            // The clock of a signing node can be wrong. Then another node signs.
            let worn = match self.peers.certificate(node, &certificate_request).await {
                Ok(Some(renewed)) => install(&renewed),
                Ok(None) => continue,
                Err(error) => Err(chain(&error)),
            };
            match worn {
                Ok(()) => return Ok(()),
                Err(why) => last = why,
            }
        }
        Err(last)
    }

    /// Returns a new certificate for a member that has one, or `None` if this node cannot sign.
    ///
    /// # Errors
    /// Returns why the member gets no certificate.
    pub fn renew_for_member(
        &self,
        certificate_request: &CertificateRequest,
    ) -> Result<Option<String>, String> {
        let request: CertificateSigningRequest =
            certificate_request.request.parse().map_err(error_chain)?;
        let node = self
            .consensus
            .trust()
            .verify_certificate_request(&certificate_request.certificate, &request)
            .map_err(error_chain)?;
        let Some(authority) = self.files.authority().map_err(error_chain)? else { return Ok(None) };
        let subject = self.consensus.read(|cluster| {
            let member =
                cluster.nodes.get(&node).filter(|member| !cluster.is_stale_generation(member));
            member.map(|member| CertificateSubject {
                cluster: self.cluster,
                generation: cluster.generation(),
                node,
                // The host name of a machine stays the same if its node is renamed.
                name: member.joined_name().clone(),
                ip_addresses: ip_addresses(&member.addresses),
            })
        });
        let subject =
            subject.ok_or_else(|| format!("node {node} is not a member of this cluster"))?;
        authority.sign(&request, &subject, clock::wall()).map(Some).map_err(error_chain)
    }
}
