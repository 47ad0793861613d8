//! Tests containers whose files keep the shared ids of their template, and get their owners from an idmapped mount.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};

use rustix::fs::{StatVfsMountFlags, XattrFlags, getxattr, setxattr, statvfs};
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use scrap_host::os::ids::IdRange;
use scrap_host::runtime::{Exec, Mount, Runtime, Start, System, forbid_setuid};
use scrap_schema::unit::Span;

use crate::bench::{Bench as _, WEB, copy_folder};
use crate::container::{LxcBench, contained, exec, last_ids, make_system};

const GRACE: Span = Span::from_secs(20);
const SHARED: u32 = IdRange::SHARED.base;
/// `CAP_NET_RAW`, permitted and effective.
const NET_RAW: [u8; 20] = [1, 0, 0, 2, 0, 32, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
/// Creates a file of root, and one of `www`.
const WRITE: &str = "mkdir /box; echo x >/box/a; echo x >/box/b; busybox chown www:www /box/b";
const OWNERS: &str = "busybox stat -c '%n %u:%g %a' /bin/busybox /setuid/id /box/a /box/b";

mod contained_tests {
    super::contained! {
        files_keep_the_ids_of_the_template
        owners_are_changed_without_idmapped_mounts
        offered_directory_gets_nosuid_but_not_its_parent
    }
}

/// Returns a bench with the data of a new clone. It has a setuid program, and one with a capability.
async fn clone_of_template() -> LxcBench {
    let bench = LxcBench::new().await;
    fs::remove_dir_all(bench.data()).unwrap();
    make_system(&bench.data());
    let root = bench.rootfs();
    fs::create_dir(root.join("setuid")).unwrap();
    fs::copy("/bin/busybox", root.join("setuid/id")).unwrap();
    fs::set_permissions(root.join("setuid/id"), fs::Permissions::from_mode(0o4755)).unwrap();
    fs::copy("/bin/busybox", root.join("sbin/grep")).unwrap();
    setxattr(root.join("sbin/grep"), "security.capability", &NET_RAW, XattrFlags::empty()).unwrap();
    symlink("busybox", root.join("bin/su")).unwrap();
    bench.runtime.prepare_template(&bench.data(), true).await.unwrap();
    bench
}

async fn offered_directory_gets_nosuid_but_not_its_parent() {
    let bench = LxcBench::new().await;
    let (disk, films) = (bench.data().join("disk"), bench.data().join("disk/films"));
    fs::create_dir(&disk).unwrap();
    mount("disk", &disk, "tmpfs", MountFlags::empty(), None).unwrap();
    fs::create_dir(&films).unwrap();
    let has_nosuid = || {
        [&disk, &films].map(|it| statvfs(it).unwrap().f_flag.contains(StatVfsMountFlags::NOSUID))
    };
    forbid_setuid(&films).unwrap();
    assert_eq!(has_nosuid(), [false, true]);
    forbid_setuid(&disk).unwrap();
    assert_eq!(has_nosuid(), [true, true]);
    unmount(&disk, UnmountFlags::DETACH).unwrap();
}

async fn start(bench: &LxcBench, system: System) {
    bench.runtime.prepare(WEB, &bench.data(), bench.ids).await.unwrap();
    bench.runtime.start(Start { system: Some(system), ..bench.order(1) }).await.unwrap();
}

async fn output_of(bench: &LxcBench, user: &str, script: &str) -> String {
    let order = Exec { user: Some(user.to_owned()), ..exec(&["sh", "-c", script]) };
    let output = bench.runtime.exec(order).await.unwrap().child.wait_with_output().await.unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

async fn assert_rights_inside(bench: &LxcBench) {
    assert_eq!(
        output_of(bench, "root", OWNERS).await,
        "/bin/busybox 0:0 755\n/setuid/id 0:0 4755\n/box/a 0:0 644\n/box/b 33:34 644\n"
    );
    let capabilities = output_of(bench, "www", "/sbin/grep CapEff /proc/self/status").await;
    assert_eq!(capabilities, "CapEff:\t0000000000002000\n");
    let options = output_of(bench, "root", "grep '^[^ ]* / ' /proc/mounts").await;
    assert!(!options.contains("nosuid") && !options.contains("nodev"), "{options}");
}

fn owner_on_disk(bench: &LxcBench, path: &str) -> (u32, u32) {
    let about = fs::metadata(bench.data().join(path)).unwrap();
    (about.uid(), about.gid())
}

async fn files_keep_the_ids_of_the_template() {
    let mut bench = clone_of_template().await;
    bench.ids = IdRange { count: 100_000, ..last_ids(1_100_000) };
    let mounts = vec![Mount::read_only("/usr/share", "/srv/new")];
    start(&bench, System { mounts, ..bench.system() }).await;
    output_of(&bench, "root", WRITE).await;
    assert_rights_inside(&bench).await;
    output_of(&bench, "root", "touch /srv/high; busybox chown 99999:99999 /srv/high").await;
    copy_folder(&bench.runtime, "/box", "/copy").await;
    for (path, (user, group)) in
        [("bin/busybox", (0, 0)), ("copy/box/b", (33, 34)), ("srv/high", (99_999, 99_999))]
    {
        let owner = owner_on_disk(&bench, &format!("rootfs/{path}"));
        assert_eq!(owner, (SHARED + user, SHARED + group), "{path}");
    }
    // No user of the node and of a grain can reach the files, except through the mount.
    assert_eq!(owner_on_disk(&bench, "."), (0, SHARED));
    assert_eq!(fs::metadata(bench.data()).unwrap().mode() & 0o777, 0o710);
    let stated = fs::read(bench.data().join(".scrap-ids")).unwrap();
    let stated: IdRange = serde_json::from_slice(&stated).unwrap();
    assert_eq!(stated, IdRange { base: SHARED, count: 100_000 });

    bench.runtime.stop(WEB, GRACE).await.unwrap();
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
    assert!(!mounts.contains(bench.root.path().to_str().unwrap()), "{mounts}");
}

async fn owners_are_changed_without_idmapped_mounts() {
    const ACL: &str = "system.posix_acl_access";
    // Lets the owner, one more user and the group read.
    let acl = |user: u32| {
        let entries = [(1_u16, 6_u16, !0), (2, 4, user), (4, 4, !0), (0x10, 4, !0), (0x20, 4, !0)];
        let entries = entries.map(|(tag, rights, id): (_, _, u32)| {
            [&tag.to_le_bytes()[..], &rights.to_le_bytes(), &id.to_le_bytes()].concat()
        });
        [2_u32.to_le_bytes().to_vec(), entries.concat()].concat()
    };
    let bench = clone_of_template().await;
    start(&bench, bench.system()).await;
    output_of(&bench, "root", WRITE).await;
    bench.runtime.stop(WEB, GRACE).await.unwrap();
    let listed = bench.rootfs().join("box/a");
    setxattr(&listed, ACL, &acl(SHARED + 33), XattrFlags::empty()).unwrap();

    // The kernel cannot map a tree that contains this file system.
    let obstacle = bench.data().join("proc");
    fs::create_dir(&obstacle).unwrap();
    mount("proc", &obstacle, "proc", MountFlags::empty(), None).unwrap();
    bench.runtime.prepare(WEB, &bench.data(), bench.ids).await.unwrap();
    unmount(&obstacle, UnmountFlags::empty()).unwrap();

    start(&bench, bench.system()).await;
    assert_rights_inside(&bench).await;
    let base = bench.ids.base;
    assert_eq!(owner_on_disk(&bench, "rootfs/box/b"), (base + 33, base + 34));
    let mut found = [0; 44];
    getxattr(&listed, ACL, &mut found).unwrap();
    assert_eq!(found[..], acl(base + 33));
    bench.runtime.stop(WEB, GRACE).await.unwrap();
}
