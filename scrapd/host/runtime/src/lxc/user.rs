//! Gives a program in a container the groups and the variables of its user, as a login does.

use std::collections::BTreeMap;
use std::fs;

use scrap_host_os::processes::Process;
use scrap_schema::id::GrainId;

use super::{Containers, rootfs};
use crate::keepers::blocking_step;
use crate::keepers::exec::{self, ANSWER, Account, login_env, passwd_entry};
use crate::{CauseResult, Exec};

/// Executes a program as the user `$1` with the name `$2`, the group `$3` and the groups `$4`. `lxc-attach` cannot set
/// supplementary groups. The `setpriv` of BusyBox cannot either, but its `su` can.
const BECOME: &str = r#"user=$1 name=$2 group=$3 groups=$4; shift 4
[ ! -t 0 ] || chown "$user" /proc/self/fd/0 2>/dev/null
if setpriv --reuid "$user" --regid "$group" --groups "$groups" true 2>/dev/null; then
  exec setpriv --reuid "$user" --regid "$group" --groups "$groups" -- "$@"
fi
exec su -m -s /bin/sh -- "$name" -c 'exec "$0" "$@"' "$@""#;

impl Containers {
    /// Returns the order with the variables of its user, and the ids with which `lxc-attach` has to start it.
    pub(super) async fn with_user(
        &self,
        order: &Exec,
        init: Process,
    ) -> CauseResult<(Exec, Option<(u32, u32)>)> {
        let (grain, mut order) = (order.grain, order.clone());
        let config = self.lxc_folder().join(grain.to_string()).join("config");
        let read = blocking_step("cannot read its configuration", move || {
            let has = |program| rootfs::find_program(init, program).is_ok();
            let can_become = has("/bin/sh") && (has("su") || has("setpriv"));
            // A container needs no users, so each error counts as an empty file.
            let users = rootfs::read_text(init, "/etc/passwd").unwrap_or_default();
            Ok((users, fs::read_to_string(config)?, can_become))
        });
        let (users, config, can_become) = read.await?;
        let run_id = async |user: String| {
            // The `id` of BusyBox accepts no numbers.
            let entry = user.parse().ok().and_then(|id| passwd_entry(&users, id, None));
            let name = entry.map_or(user.as_str(), |(name, _)| name);
            self.run_within(ANSWER, grain, &["id", "--", name]).await
        };
        let account = exec::resolve_user(order.user.as_deref(), run_id).await?;
        let mut env = self.variables(grain, &users, account.as_ref()).await;
        // The variables of the grain are those of its default user.
        env.retain(|name, _| account.is_some() || !config.contains(&format!("= \"{name}=")));
        env.append(&mut order.env);
        order.env = env;
        match account {
            Some(Account { user, group, groups, name: Some(name) })
                if can_become && groups.iter().any(|other| *other != group) =>
            {
                let groups = groups.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
                let shell = ["/bin/sh", "-c", BECOME, "sh"].map(str::to_owned).into_iter();
                let words = shell.chain([user.to_string(), name, group.to_string(), groups]);
                order.command = words.chain(order.command).collect();
                Ok((order, None))
            }
            account => Ok((order, account.map(|account| (account.user, account.group)))),
        }
    }

    async fn variables(
        &self,
        grain: GrainId,
        users: &str,
        account: Option<&Account>,
    ) -> BTreeMap<String, String> {
        let env = login_env(users, account);
        // Users can also come from a directory service.
        match account.and_then(|account| account.name.as_deref()).filter(|_| env.is_empty()) {
            Some(name) => match self.run_within(ANSWER, grain, &["getent", "passwd", name]).await {
                Ok((true, entry)) => login_env(&entry, account),
                Ok((false, _)) | Err(_) => env,
            },
            None => env,
        }
    }
}
