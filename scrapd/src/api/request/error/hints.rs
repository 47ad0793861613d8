//! Hints for objects that are missing, or that an operation or another object is using.

use scrap_decide::state::refusal::{HOST, ORPHANS, UNCOPIED_DATA};

/// Returns the command that lists objects of this kind.
pub(super) fn list_hint(kind: &str) -> &'static str {
    match kind {
        "grain" => "`scrapctl ls` lists grains, `scrapctl ls --trashed` those in the trash",
        "volume" => "`scrapctl volume ls` lists volumes",
        "notifier" => "`scrapctl notify ls` lists notifiers",
        "node" => "`scrapctl node ls` lists nodes",
        "policy" => "`scrapctl policy ls` lists policies",
        "network" => "`scrapctl network ls` lists networks",
        "template" => "`scrapctl template ls` lists templates",
        "token" => "`scrapctl token ls` lists tokens",
        "secret" => "`scrapctl secret ls` lists secrets, `scrapctl secret set NAME` creates one",
        "operation" => {
            "`scrapctl op ls` lists operations; old ones are removed after they have ended"
        }
        "orphan" => "`scrapctl orphan ls` lists orphans",
        "snapshot" => "`scrapctl snapshots GRAIN` lists the snapshots of a grain",
        "target" => "`scrapctl target ls` lists backup targets",
        "backup" => "`scrapctl backup ls` lists backups",
        _ => "`scrapctl status` shows the state of the cluster",
    }
}

/// Returns a hint for an object that is still in use.
pub(super) fn in_use_hint(kind: &str, name: &str, user: &str) -> String {
    if user.ends_with(", which is in the trash") {
        // Another grain can have its name by now.
        let list = if user.starts_with("volume ") {
            "scrapctl volume ls --trashed"
        } else {
            "scrapctl ls --trashed"
        };
        return format!(
            "delete it permanently with `scrapctl rm ID --purge`, or restore it with `scrapctl undelete ID`; `{list}` shows its id"
        );
    }
    if user.starts_with(ORPHANS) {
        return format!(
            "`scrapctl orphan ls` shows them; `scrapctl node rm {name} --leave-orphans` leaves them on its disks"
        );
    }
    if user.starts_with(UNCOPIED_DATA) {
        return format!(
            "move it to another machine (docs/storage.md#datasets-of-your-own); `scrapctl node rm {name} --leave-orphans` leaves it on its disks"
        );
    }
    match kind {
        "node" => format!("empty it first: `scrapctl node drain {name}`"),
        "target" if user.starts_with("policy ") => {
            format!("remove it from `backup.targets` of each policy: scrapctl edit {user}")
        }
        HOST => "choose another name, or first remove it from `ingress` of that grain".to_owned(),
        "secret"
            if ["compose-source-", "compose-hashed-"].iter().any(|it| name.starts_with(it)) =>
        {
            format!("keep it: it contains the compose files of {user}, and is removed with it")
        }
        "name" => "choose another name".to_owned(),
        _ => "change or remove the objects that use it first".to_owned(),
    }
}

/// Returns the hint for an object that an operation blocks. The only operation on a node is a drain, which can be
/// cancelled. Most operations on grains cannot.
pub(super) fn busy_hint(kind: &str, operation: &str) -> String {
    match kind == "node" {
        true => format!(
            "wait until its drain ends: `scrapctl op attach {operation}`, or cancel it: `scrapctl op cancel {operation}`"
        ),
        false => format!("wait until it ends: `scrapctl op attach {operation}`"),
    }
}
