//! Tests the frames with which a node announces an address and checks whether it is in use.

use std::io;
use std::time::Duration;

use super::*;
use crate::frames::Arp;

/// The LAN of the model.
#[derive(Debug)]
pub(super) struct Wire {
    pub(super) model: Model,
    pub(super) interface: String,
}

impl FrameDevice for Wire {
    fn send(&mut self, frame: &[u8]) -> io::Result<()> {
        self.model.0.lock().unwrap().sent.push((self.interface.clone(), frame.to_vec()));
        Ok(())
    }

    fn receive(&mut self, timeout: Duration) -> io::Result<Vec<Vec<u8>>> {
        let frames = std::mem::take(&mut self.model.0.lock().unwrap().arriving);
        if frames.is_empty() {
            std::thread::park_timeout(timeout);
        }
        Ok(frames)
    }
}

/// The advertisement of `fd00:60::41` by the node. The checksums here were computed with another implementation.
const ADVERTISEMENT: &str = "333300000001 589cfc000011 86dd 6000000000203aff \
    fe800000000000000000000000000011 ff020000000000000000000000000001 \
    880085bda0000000 fd000060000000000000000000000041 0201589cfc000011";
const SOLICITATION: &str = "3333ff000041 589cfc000011 86dd 6000000000203aff \
    fe800000000000000000000000000011 ff0200000000000000000001ff000041 \
    8700287c00000000 fd000060000000000000000000000041 0101589cfc000011";

fn bytes(text: &str) -> Vec<u8> {
    let text = text.replace(' ', "");
    (0..text.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap())
        .collect()
}

#[tokio::test]
async fn each_address_is_announced_in_its_network() {
    let node = Node::new().await;
    node.net.announce(&with_second_network(grain(41, vec![], vec![]))).await.unwrap();
    let arp = |interface: &str, address: [u8; 4]| {
        Arp::announcements(address.into(), UPLINK_MAC).map(|frame| (interface.to_owned(), frame))
    };
    let mut expected = [arp("em0", [192, 168, 60, 41]), arp("em0.20", [10, 0, 20, 41])].concat();
    expected.push(("em0".to_owned(), bytes(ADVERTISEMENT)));
    assert_eq!(node.kernel().sent, expected);
}

#[tokio::test]
async fn address_is_in_use_only_if_another_machine_claims_it() {
    let arp = |last, mac| Arp::announcements([192, 168, 60, last].into(), mac)[1].clone();
    let foreign = bytes(&ADVERTISEMENT.replace("589cfc000011", "020000000099"));
    let node = Node::new().await;
    for (address, frames, expected) in [
        (lan(NODE, true), vec![], true),
        (lan(41, true), vec![arp(42, [2; 6]), arp(41, [2; 6])], true),
        (lan(41, true), vec![arp(42, [2; 6]), arp(41, UPLINK_MAC), vec![1]], false),
        (lan(41, false), vec![foreign.clone()], true),
        (lan(42, false), vec![foreign], false),
        (lan(41, false), vec![bytes(ADVERTISEMENT), bytes(SOLICITATION), vec![1]], false),
    ] {
        node.kernel().arriving = frames;
        let in_use = node.net.in_use(&grain(41, vec![], vec![]), address).await.unwrap();
        assert_eq!(in_use, expected, "{address}");
    }
    assert_eq!(node.kernel().sent.last().unwrap().1, bytes(SOLICITATION));
}
