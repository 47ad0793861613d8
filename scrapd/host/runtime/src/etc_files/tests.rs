//! Tests of the files in `/etc` of a container.

use std::os::unix::fs::symlink;

use scrap_host_net::{Attachment, Interface, interface};
use scrap_host_os::ids::IdRange;

use super::*;

const SERVERS: [&str; 2] = ["192.168.1.1", "fd00::1"];

/// Returns the data of a grain with the `/etc` of a small Debian system.
fn container() -> tempfile::TempDir {
    let data = tempfile::tempdir().unwrap();
    fs::create_dir_all(data.path().join("rootfs/etc")).unwrap();
    write(&data, HOSTS, "127.0.0.1 localhost\n");
    write(&data, RESOLVER, "");
    data
}

fn write(data: &tempfile::TempDir, name: &str, text: &str) {
    fs::write(data.path().join("rootfs/etc").join(name), text).unwrap();
}

/// Returns the text of a file, or an empty text if it does not exist.
fn read(data: &tempfile::TempDir, name: &str) -> String {
    fs::read_to_string(data.path().join("rootfs/etc").join(name)).unwrap_or_default()
}

/// Updates the files as before a start.
fn start(data: &tempfile::TempDir, hostname: &str, servers: &[&str]) {
    let attachment = Attachment {
        grain: scrap_schema::id::GrainId(5),
        mac: [2, 0, 0, 0, 0, 5],
        v4: None,
        v6: None,
        second: None,
        ingress: Vec::new(),
        egress: Vec::new(),
        links: Default::default(),
        exceptions: Default::default(),
    };
    let name_servers = servers.iter().map(|server| server.parse().unwrap()).collect();
    let system = System {
        hostname: hostname.to_owned(),
        ids: IdRange { base: 1_000_000, count: 65_536 },
        pids: 0,
        interface: Some(Interface { name_servers, ..interface(&attachment) }),
        mounts: Vec::new(),
        devices: Vec::new(),
    };
    update_files(data.path(), &system).unwrap();
}

#[test]
fn new_container_gets_host_name_and_name_servers() {
    let data = container();
    start(&data, "web", &SERVERS);
    assert_eq!(read(&data, HOSTNAME), "web\n");
    assert_eq!(read(&data, HOSTS), "127.0.0.1 localhost\n127.0.1.1\tweb\n");
    let expected = format!("{RESOLVER_NOTE}nameserver 192.168.1.1\nnameserver fd00::1\n");
    assert_eq!(read(&data, RESOLVER), expected);
    let names = fs::read_dir(data.path().join("rootfs/etc")).unwrap();
    assert_eq!(names.count(), 3, "there must be no temporary file");
}

#[test]
fn name_servers_follow_the_node_until_the_file_is_changed() {
    let data = container();
    start(&data, "web", &[]);
    assert!(read(&data, RESOLVER).contains("egress"));
    start(&data, "web", &SERVERS);
    start(&data, "web", &["9.9.9.9"]);
    assert!(read(&data, RESOLVER).ends_with("change it.\nnameserver 9.9.9.9\n"));
    // A node without name servers does not remove those that the container has.
    start(&data, "web", &[]);
    assert!(read(&data, RESOLVER).ends_with("nameserver 9.9.9.9\n"));
    for changed in ["nameserver 192.168.1.7\n", ""] {
        write(&data, RESOLVER, changed);
        start(&data, "web", &SERVERS);
        assert_eq!(read(&data, RESOLVER), changed);
    }
}

#[test]
fn files_that_the_administrator_has_changed_stay() {
    let data = container();
    write(&data, RESOLVER, "nameserver 192.168.1.7\n");
    write(&data, HOSTNAME, "mail.example.org\n");
    write(&data, HOSTS, "192.168.1.20 web.example.org web # mine\n");
    start(&data, "web", &SERVERS);
    assert_eq!(read(&data, RESOLVER), "nameserver 192.168.1.7\n");
    assert_eq!(read(&data, HOSTNAME), "mail.example.org\n");
    assert_eq!(read(&data, HOSTS), "192.168.1.20 web.example.org web # mine\n");
    // A line that was removed is not added again.
    let data = container();
    start(&data, "web", &SERVERS);
    write(&data, HOSTS, "127.0.0.1 localhost\n");
    start(&data, "web", &SERVERS);
    assert_eq!(read(&data, HOSTS), "127.0.0.1 localhost\n");
}

#[test]
fn clone_gets_its_own_host_name() {
    let data = container();
    start(&data, "web", &SERVERS);
    write(&data, HOSTS, &(read(&data, HOSTS) + "192.168.1.9 printer\n"));
    start(&data, "twin", &SERVERS);
    assert_eq!(read(&data, HOSTNAME), "twin\n");
    let expected = "127.0.0.1 localhost\n127.0.1.1\ttwin\n192.168.1.9 printer\n";
    assert_eq!(read(&data, HOSTS), expected);
}

#[test]
fn links_are_kept_and_never_followed() {
    let data = container();
    let (outside, etc) = (data.path().join("outside"), data.path().join("rootfs/etc"));
    fs::write(&outside, "").unwrap();
    for name in [HOSTNAME, HOSTS, RESOLVER] {
        let _ = fs::remove_file(etc.join(name));
        symlink(&outside, etc.join(name)).unwrap();
    }
    start(&data, "web", &SERVERS);
    assert_eq!(fs::read_to_string(&outside).unwrap(), "");
    assert!(etc.join(RESOLVER).is_symlink() && etc.join(HOSTS).is_symlink());
    // The whole folder can be a link, too.
    let other = tempfile::tempdir().unwrap();
    fs::remove_dir_all(&etc).unwrap();
    symlink(other.path(), &etc).unwrap();
    start(&data, "web", &SERVERS);
    assert_eq!(fs::read_dir(other.path()).unwrap().count(), 0);
}

#[test]
fn systemd_keeps_tmp_on_disk_until_the_setting_is_removed() {
    let data = container();
    let units = data.path().join("rootfs/etc/systemd/system");
    fs::create_dir_all(&units).unwrap();
    start(&data, "web", &SERVERS);
    assert_eq!(read(&data, &format!("systemd/system/tmp.mount.d/{TMP}")), TMP_ON_DISK);
    fs::remove_dir_all(units.join("tmp.mount.d")).unwrap();
    start(&data, "web", &SERVERS);
    assert_eq!(fs::read_dir(&units).unwrap().count(), 0);
}

#[test]
fn setting_for_tmp_is_not_written_through_a_link() {
    for link in ["systemd", "systemd/system", "systemd/system/tmp.mount.d"] {
        let (data, outside) = (container(), tempfile::tempdir().unwrap());
        fs::create_dir(outside.path().join("system")).unwrap();
        let path = data.path().join("rootfs/etc").join(link);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        symlink(outside.path(), path).unwrap();
        start(&data, "web", &SERVERS);
        fs::remove_dir(outside.path().join("system")).unwrap();
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0, "{link}");
    }
}

#[test]
fn names_replace_only_the_marked_lines() {
    let data = container();
    set_names(data.path(), &["10.0.0.1\ta.grain.internal".to_owned()]).unwrap();
    write(&data, HOSTS, &(read(&data, HOSTS) + "10.0.0.9 nas"));
    set_names(data.path(), &["10.0.0.2\tb.grain.internal".to_owned()]).unwrap();
    let own = "127.0.0.1 localhost\n10.0.0.9 nas\n";
    assert_eq!(read(&data, HOSTS), format!("{own}10.0.0.2\tb.grain.internal{NAME_MARK}\n"));
    set_names(data.path(), &[]).unwrap();
    assert_eq!(read(&data, HOSTS), own);
}
