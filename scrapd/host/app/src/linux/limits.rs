//! Gives services cgroups below that of the grain: all of them with cgroup v2, and with v1 those that have a limit.

use std::path::{Path, PathBuf};
use std::{fs, io};

use scrap_host_os::cgroups::limits::limit_files;
use scrap_host_os::cgroups::programs::count_oom_kills;
use scrap_host_os::cgroups::{Hierarchy, hierarchies};
use scrap_schema::spec::Limits;
use scrap_schema::spec::app::ServiceProcess;

use super::output::log;
use super::{Context as _, Result};

fn cgroup_of(hierarchy: &Hierarchy, service: &str) -> PathBuf {
    hierarchy.base.join(format!("service-{service}"))
}

/// Creates the cgroups of a service. Logs each limit that cannot be applied.
pub(super) fn create(service: &str, process: &ServiceProcess) {
    let none = Limits::default();
    let all = [
        ("memory", process.memory.map(|memory| Limits { memory, ..none })),
        ("cpu", process.cpu.map(|cpu| Limits { cpu, ..none })),
        ("pids", process.pids.map(|pids| Limits { pids, ..none })),
    ];
    for (controller, limits) in all {
        // With cgroup v2, a cgroup has either processes or children with controllers.
        if limits.is_none() && hierarchy_of(controller).is_ok_and(|it| it.unified) {
            let _stays_in_the_grain = limit(service, controller, none);
        }
        if let Some(Err(error)) = limits.map(|limits| limit(service, controller, limits)) {
            log(format_args!("{service} has only the {controller} limit of the grain: {error}"));
        }
    }
}

/// Removes the cgroups of a service that does not run. One that is still busy keeps its limits until they are set again.
pub(super) fn remove(service: &str) {
    reset(service);
    for hierarchy in hierarchies().unwrap_or_default() {
        let _ = fs::remove_dir(cgroup_of(&hierarchy, service));
    }
}

/// Removes what a privileged service has created in its cgroups, such as those of its own containers. It does not run.
pub(super) fn reset(service: &str) {
    for hierarchy in hierarchies().unwrap_or_default() {
        let own = cgroup_of(&hierarchy, service);
        remove_children(&own);
        let file = own.join("cgroup.subtree_control");
        for controller in fs::read_to_string(&file).unwrap_or_default().split_whitespace() {
            let _is_still_in_use = fs::write(&file, format!("-{controller}"));
        }
    }
}

/// The maximum length of a path limits the depth.
fn remove_children(cgroup: &Path) {
    let entries = fs::read_dir(cgroup).into_iter().flatten().flatten();
    for child in entries.map(|it| it.path()).filter(|it| it.is_dir()) {
        remove_children(&child);
        let _is_still_in_use = fs::remove_dir(child);
    }
}

fn hierarchy_of(controller: &str) -> io::Result<Hierarchy> {
    let found = hierarchies()?.into_iter().find(|it| it.controllers.contains(controller));
    found.ok_or_else(|| io::Error::other("the grain has no such controller"))
}

/// Returns the files of cgroup v2 in which the grain has a lower limit than a service. The service gets them in place of
/// its own, because it cannot see the cgroups above. They also show later changes of the grain's limits.
pub(super) fn files_of_grain(service: &str) -> Vec<String> {
    let Some(hierarchy) = hierarchy_of("memory").ok().filter(|it| it.unified) else {
        return Vec::new();
    };
    let limit_in = |folder: &Path, name: &str| {
        let text = fs::read_to_string(folder.join(name)).ok()?;
        Some(text.split_whitespace().next()?.parse().unwrap_or(u64::MAX))
    };
    let own = cgroup_of(&hierarchy, service);
    let is_lower = |name: &&str| {
        limit_in(&hierarchy.base, name)
            .zip(limit_in(&own, name))
            .is_some_and(|(grain, own)| grain < own || own == u64::MAX)
    };
    let names = ["memory.max", "cpu.max", "pids.max"].into_iter().filter(is_lower);
    names.map(|name| hierarchy.base.join(name).to_string_lossy().into_owned()).collect()
}

fn limit(service: &str, controller: &str, limits: Limits) -> io::Result<()> {
    let hierarchy = hierarchy_of(controller)?;
    if hierarchy.unified {
        delegate(&hierarchy.base, controller)?;
    }
    let folder = cgroup_of(&hierarchy, service);
    fs::create_dir_all(&folder)?;
    for file in limit_files(limits, true, |_| io::Result::Ok(hierarchy.unified))? {
        // Only some kernels limit swap space.
        let path = folder.join(file.name);
        if path.exists() {
            fs::write(path, file.value)?;
        }
    }
    Ok(())
}

/// Enables a controller of cgroup v2 for the cgroups below `base`, which must not contain processes for this.
fn delegate(base: &Path, controller: &str) -> io::Result<()> {
    let leaf = base.join("init.scope");
    fs::create_dir_all(&leaf)?;
    for pid in fs::read_to_string(base.join("cgroup.procs"))?.lines() {
        // The process may have ended.
        let _ = fs::write(leaf.join("cgroup.procs"), pid);
    }
    fs::write(base.join("cgroup.subtree_control"), format!("+{controller}"))
}

/// Returns how many processes the kernel has killed for lack of memory in the cgroup of a service. With cgroup v1, a
/// service without limits is in that of the grain.
pub(super) fn oom_kills(service: &str) -> u64 {
    let all = hierarchies().unwrap_or_default().into_iter();
    let group = |it: Hierarchy| {
        Some(cgroup_of(&it, service))
            .filter(|own| own.join("memory.stat").exists())
            .unwrap_or(it.base)
    };
    let groups: Vec<_> = all.filter(|it| it.controllers.contains("memory")).map(group).collect();
    count_oom_kills(&groups)
}

/// Moves this process into the cgroups of a service. The programs of crun stay in the cgroups of their caller.
pub(super) fn enter(service: &str) -> Result<()> {
    for hierarchy in hierarchies().cannot("find the cgroups of the grain")? {
        let own = cgroup_of(&hierarchy, service);
        // A privileged service can enable controllers for children. Then only these can have processes.
        let has_children =
            fs::read(own.join("cgroup.subtree_control")).is_ok_and(|it| it.len() > 1);
        let cgroup = if has_children { own.join("exec.scope") } else { own.clone() };
        if own.exists() {
            fs::create_dir_all(&cgroup)
                .and_then(|()| fs::write(cgroup.join("cgroup.procs"), "0"))
                .cannot(format_args!("enter the cgroup {}", cgroup.display()))?;
        }
    }
    Ok(())
}
