//! Local users of a node have the roles of their groups.

use scrap_tests::platform::{CommandOutput, Lab, LabSpec};

/// Runs `scrapctl` as a user of this machine, without a token. The user has only this main group, or has entries in the
/// databases of users and groups.
async fn ctl_as_user(
    lab: &Lab,
    user: &str,
    group: &str,
    line: &str,
) -> anyhow::Result<CommandOutput> {
    let text = format!(
        "exec env -u SCRAP_PASS SCRAP_SERVER=unix:$(dirname \"$SCRAPD_CONFIG\")/run/scrapd.sock HOME=/nonexistent \
         setpriv --reuid {user} --regid {group} --clear-groups scrapctl {line}"
    );
    lab.exec("ada", &["sh", "-c", &text]).await
}

#[tokio::test]
#[ignore = "needs lab"]
async fn host_groups_map_to_roles() -> anyhow::Result<()> {
    let spec = LabSpec::default().option("--nodes", "1").option("--datasets", "dir");
    let lab = Lab::start(spec.option("--runtime", "process")).await?;
    // The machine has its own versions of these files, mounted over those of the host.
    lab.sh(
        "ada",
        "cd \"$(dirname \"$SCRAPD_CONFIG\")\"
         { cat /etc/group; printf 'scrap:x:4001:\\nscrap-operator:x:4002:\\nscrap-admin:x:4003:ana\\n'; } >group
         { cat /etc/passwd; printf 'ana:x:4100:4100::/nonexistent:/bin/false\\n'; } >passwd
         mount --bind group /etc/group && mount --bind passwd /etc/passwd",
    )
    .await?;
    let lines = [("ls", "scrap"), ("secret ls", "scrap-operator"), ("token ls", "scrap-admin")];
    for (user, group, allowed_count) in [
        ("4200", "4200", 0),
        ("4201", "4001", 1),
        ("4202", "4002", 2),
        ("4203", "4003", 3),
        // This user is in the group by an entry in the database, whatever her main group is.
        ("4100", "4100", 3),
    ] {
        for (number, (line, required_group)) in lines.into_iter().enumerate() {
            let output = ctl_as_user(&lab, user, group, line).await?;
            let all = output.combined();
            assert_eq!(
                output.status.success(),
                number < allowed_count,
                "{user} in {group}, {line}: {all}"
            );
            // The hint names the group with the fewest rights that are sufficient.
            let hint = format!("to the group `{required_group}`");
            assert_eq!(
                output.stderr.contains(&hint),
                number >= allowed_count,
                "{user}, {line}: {all}"
            );
        }
    }
    lab.end().await
}
