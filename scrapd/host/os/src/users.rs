//! Looks up users and groups in the databases of this machine.
//!
//! **Never:** change anything on the machine.

use std::ffi::CString;

use nix::unistd::{Gid, Group, Uid, User, getgrouplist};

/// Returns whether a user is in a group, either through its primary group or as a member. A user that cannot be looked
/// up is in no other group than its primary one.
#[must_use]
pub fn is_group_member(user: u32, main_group: u32, group: &str) -> bool {
    let Ok(Some(named_group)) = Group::from_name(group) else { return false };
    let main = Gid::from_raw(main_group);
    if named_group.gid == main {
        return true;
    }
    let Ok(Some(user)) = User::from_uid(Uid::from_raw(user)) else { return false };
    let Ok(name) = CString::new(user.name) else { return false };
    getgrouplist(&name, user.gid).is_ok_and(|groups| groups.contains(&named_group.gid))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_is_in_its_group_and_in_no_other() {
        let root = Group::from_gid(Gid::from_raw(0)).unwrap().unwrap().name;
        assert!(is_group_member(0, 0, &root));
        assert!(
            is_group_member(0, 4_242, &root),
            "from the user database, regardless of the primary group"
        );
        assert!(!is_group_member(0, 0, "no-such-group"));
        assert!(!is_group_member(4_242_424, 4_242_424, &root));
    }
}
