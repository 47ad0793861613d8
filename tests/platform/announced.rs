//! A grain that has moved to another node announces its addresses on the LAN, so that clients with an old entry reach
//! it at once.

use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::Context;
use scrap_schema::api::GrainState;
use scrap_tests::cluster::wait_for;
use scrap_tests::platform::web_site::{WebServer, WebSite};
use scrap_tests::platform::wire::{FrameRecorder, Mac, announced_address, mac};
use scrap_tests::platform::{Lab, LabSpec, SOON};

use crate::{launch, start_prepared_lab};

/// Announcements of the addresses of a grain, in the order in which the client received them.
struct AnnouncementRecorder {
    receiver: FrameRecorder,
    addresses: BTreeSet<IpAddr>,
    all: Vec<(IpAddr, Mac)>,
}

impl AnnouncementRecorder {
    /// Records the announcements since the last call.
    fn listen(&mut self) {
        let output = self.receiver.take_frames();
        let output = output.iter().filter_map(|frame| announced_address(frame));
        self.all.extend(output.filter(|(address, _)| self.addresses.contains(address)));
    }

    /// Waits until each address was announced with the MAC address of this node, after this number of earlier owners.
    /// Returns the MAC address.
    async fn wait_for_announcement(
        &mut self,
        lab: &Lab,
        node: &str,
        before: usize,
    ) -> anyhow::Result<Mac> {
        let text = lab.sh(node, "cat /sys/class/net/eth0/address").await?;
        let hardware: Mac = mac(&text).context("the node has no MAC address")?;
        wait_for(SOON, &format!("node {node} announces {:?}", self.addresses), async || {
            self.listen();
            let reported = |address: &IpAddr| {
                let announcers = self.announcers(address);
                announcers.len() == before + 1 && announcers.last() == Some(&hardware)
            };
            Ok(self.addresses.iter().all(reported).then_some(()))
        })
        .await?;
        // An entry of the client for this address must have changed.
        for address in &self.addresses {
            let neighbour = lab.sh("client", &format!("ip neigh show {address}")).await?;
            assert!(
                neighbour.is_empty() || neighbour.contains(text.trim()),
                "the client has an outdated neighbour entry, expected node {node}: {neighbour}"
            );
        }
        Ok(hardware)
    }

    /// Returns the MAC addresses with which an address was announced, one after another.
    fn announcers(&self, address: &IpAddr) -> Vec<Mac> {
        let mut senders: Vec<Mac> =
            self.all.iter().filter(|it| it.0 == *address).map(|it| it.1).collect();
        senders.dedup();
        senders
    }
}

#[tokio::test]
#[ignore = "needs lab"]
async fn moved_address_is_announced_on_lan() -> anyhow::Result<()> {
    let lab = start_prepared_lab(LabSpec::default(), WebServer::Busybox, 2).await?;
    let web = WebSite::new("web", WebServer::Busybox, 74)?.prefer_node("ada");
    let receiver = FrameRecorder::for_machine(&lab, "client")?;
    launch(&lab, &web, 2).await?;
    let status = lab.api.grain("web").await?.status;
    let v4 = status.address.context("grain web has no IPv4 address")?;
    let v6 = status.address6.context("grain web has no IPv6 address")?;
    let addresses = BTreeSet::from([IpAddr::V4(v4), IpAddr::V6(v6)]);
    let mut recorder = AnnouncementRecorder { receiver, addresses, all: Vec::new() };
    let first = recorder.wait_for_announcement(&lab, "ada", 0).await?;
    lab.sh("client", &format!("ping -c 1 -W 5 {v4} || true; ping -6 -c 1 -W 5 {v6} || true"))
        .await?;

    lab.ctl(&["migrate", "web", "--to", "ben"]).await?;
    let second = recorder.wait_for_announcement(&lab, "ben", 1).await?;
    assert_eq!(web.front_page_within(SOON).await?, "a grain of the busybox template\n");

    lab.wait_for_copies("web", 2).await?;
    lab.run_command(&["kill", "ben"]).await?;
    let grain = lab.wait_for_grain("web", "runs on another node", |grain| {
        let node = grain.status.node.as_ref().map(|node| node.as_str());
        grain.status.state == GrainState::Running && node != Some("ben")
    });
    let node = grain.await?.status.node.context("grain web has no owner")?.to_string();
    let third = recorder.wait_for_announcement(&lab, &node, 2).await?;
    assert_eq!(web.front_page_within(SOON).await?, "a grain of the busybox template\n");
    recorder.listen();
    // An owner repeats its announcement for some seconds. It must stop when it does not own the grain any more.
    for address in &recorder.addresses {
        let announcers = recorder.announcers(address);
        assert_eq!(announcers, [first, second, third], "{address}: {announcers:x?}");
    }
    lab.end().await
}
