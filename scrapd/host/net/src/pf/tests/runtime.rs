//! Tests the backend together with the commands that the runtime runs for a jail. The daemon and the launcher of the
//! jail are separate processes, so a check of the daemon or a failure can come between any two commands.

use super::*;

const JAIL: &str = "jail41";

fn web() -> Attachment {
    let ingress = vec![allow(FirewallProtocol::Tcp, Some(80), FirewallPeers::Anywhere)];
    with_second_network(grain(41, ingress, vec![]))
}

/// Returns a node that is prepared for the start of [`web`] and has its empty jail, and the commands of the launcher.
async fn prepare_start() -> (Node, Vec<String>) {
    let mut node = Node::new().await;
    node.grains.insert(GrainId(41), web());
    node.net.apply_for(GrainId(41), &node.grains).await.unwrap();
    node.kernel().jails.insert(JAIL.to_owned());
    let commands = jail_connect_commands(&node.interface(41), JAIL);
    (node, commands.iter().map(|command| command.join(" ")).collect())
}

fn assert_grain_is_removed(node: &Node, case: &str) {
    let (kernel, new) = (node.kernel(), Kernel::new());
    assert!(kernel.links.iter().all(|link| link.pair.is_none()), "{case}");
    assert_eq!((&kernel.routes, &kernel.neighbours), (&new.routes, &new.neighbours), "{case}");
    assert!(!kernel.loaded.contains("pass") && !kernel.loaded.contains(&host_end(41)), "{case}");
}

#[tokio::test]
async fn jail_gets_its_interface_after_the_rules_and_before_its_addresses() {
    let (node, commands) = prepare_start().await;
    commands.iter().for_each(|command| node.run(command));
    let (changes, inner) = (node.changes(), node.interface(41).guest);
    let steps = [
        "pfctl -a scrap -o none -f -".to_owned(),
        "ifconfig epair create".to_owned(),
        "arp -s 192.168.60.41".to_owned(),
        format!("ifconfig {} description", host_end(41)),
        format!("ifconfig {inner} vnet {JAIL}"),
        format!("ifconfig -j {JAIL} {inner} ether"),
        format!("ifconfig -j {JAIL} {inner} up"),
        format!("ifconfig -j {JAIL} {inner} inet 192.168.60.41/32"),
        format!("route -j {JAIL} -n add -inet default"),
    ];
    let order = steps.map(|step| changes.iter().position(|it| it.starts_with(&step)).unwrap());
    assert!(order.is_sorted(), "{order:?} in {changes:#?}");
    assert!(node.serves(41), "the jail needs no further step of the daemon");
}

#[tokio::test]
async fn check_of_the_daemon_changes_nothing_while_the_launcher_connects_the_jail() {
    let (node, commands) = prepare_start().await;
    for command in commands {
        node.run(&command);
        node.changes();
        node.apply().await;
        assert_eq!(node.changes(), [""; 0], "after {command}");
        for v4 in [true, false] {
            let (jail, client) = (End::Jail(JAIL.to_owned()), End::Behind("em0".to_owned()));
            let (inside, outside) = (lan(41, v4), lan(CLIENT, v4));
            assert_eq!(node.kernel().send(&jail, Packet::tcp(inside, outside, 80)), None);
            assert_eq!(node.kernel().send(&client, Packet::tcp(outside, inside, 22)), None);
        }
    }
    assert!(node.serves(41));
}

#[tokio::test]
async fn grain_starts_again_or_is_removed_after_a_failure_of_each_command_of_the_launcher() {
    for count in 0..=prepare_start().await.1.len() {
        for starts_again in [true, false] {
            let (mut node, commands) = prepare_start().await;
            commands.iter().take(count).for_each(|command| node.run(command));
            node.kernel().kill_jail(JAIL);
            if starts_again {
                node.start(web()).await;
                assert!(node.serves(41), "after {count} commands");
                node.remove_jail(41);
            }
            node.grains.clear();
            node.apply().await;
            assert_grain_is_removed(&node, &format!("after {count} commands"));
        }
    }
}

#[tokio::test]
async fn anchor_is_empty_after_the_stop_of_the_last_jail_and_the_removal_of_the_node() {
    let node = Node::with([web()]).await;
    node.remove_jail(41);
    node.net.restore_host().await.unwrap();
    assert_grain_is_removed(&node, "restore_host");
    assert_eq!(node.kernel().loaded, "");
}
