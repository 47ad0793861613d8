//! Reads the devices of the pool from the table of `zpool status`. Only OpenZFS 2.3 has output for programs.

use scrap_schema::node::{MemberRole, PoolMember};

use super::{Result, ZfsBackend};
use crate::datasets::Cause;

impl ZfsBackend {
    /// Returns the devices of any imported pool. Does not access them.
    pub(super) async fn members(&self, pool: &str) -> Result<Vec<PoolMember>> {
        let tools = &self.tools;
        let (paths, guids) = if self.capabilities.pool {
            (
                tools.zpool(&["status", "-P", pool]).await?,
                tools.zpool(&["status", "-g", pool]).await?,
            )
        } else {
            let names = tools.zpool(&["status", pool]).await?;
            (names.clone(), names)
        };
        parse_members(pool, &paths, &guids)
            .ok_or_else(|| Cause::program("zpool status", "the devices have changed".to_owned()))
    }
}

const STATES: [&str; 8] =
    ["ONLINE", "DEGRADED", "FAULTED", "OFFLINE", "REMOVED", "UNAVAIL", "AVAIL", "INUSE"];

/// The pool, a class of devices such as `logs`, a group such as `mirror-0`, or a device.
struct Row<'a> {
    indent: usize,
    parent: Option<usize>,
    name: String,
    /// The state, the three counters, and a remark.
    columns: Vec<&'a str>,
}

impl Row<'_> {
    fn is_complete(&self) -> bool {
        let is_filling = self.columns.iter().any(|it| ["(resilvering)", "(awaiting"].contains(it));
        self.columns.first() == Some(&"ONLINE") && !is_filling
    }
}

fn parse_rows(text: &str) -> Vec<Row<'_>> {
    let table = text.lines().skip_while(|line| !line.trim_start().starts_with("NAME ")).skip(1);
    let mut rows: Vec<Row<'_>> = Vec::new();
    for line in table.take_while(|line| !line.trim().is_empty()) {
        let indent = line.len() - line.trim_start().len();
        let mut words: Vec<&str> = line.split_whitespace().collect();
        // A path can contain spaces.
        let state_at = words.iter().position(|word| STATES.contains(word));
        let columns = words.split_off(state_at.unwrap_or(words.len()));
        let parent = rows.iter().rposition(|row| row.indent < indent);
        rows.push(Row { indent, parent, name: words.join(" "), columns });
    }
    rows
}

/// Combines the table with paths and the one with guids. Returns `None` if they have different shapes.
pub(super) fn parse_members(pool: &str, paths: &str, guids: &str) -> Option<Vec<PoolMember>> {
    let (rows, guids) = (parse_rows(paths), parse_rows(guids));
    if !rows.iter().map(|row| row.parent).eq(guids.iter().map(|row| row.parent)) {
        return None;
    }
    let members = rows.iter().zip(guids).enumerate().filter_map(|(at, (row, guid))| {
        let is_leaf = row.parent.is_some() && rows.iter().all(|other| other.parent != Some(at));
        let is_device =
            is_leaf && !["draid", "indirect-"].iter().any(|it| row.name.starts_with(it));
        // A spare in use also has a row in its group.
        let state = row.columns.first().filter(|state| is_device && **state != "INUSE")?;
        let counter = |at| row.columns.get(at).copied().and_then(parse_counter).unwrap_or(0);
        let former = row.columns.iter().skip_while(|word| **word != "was").nth(1);
        Some(PoolMember {
            pool: pool.to_owned(),
            guid: guid.name,
            path: former.map_or_else(|| row.name.clone(), |path| (*path).to_owned()),
            state: (*state).to_owned(),
            role: role(&rows, at),
            read_errors: counter(1),
            write_errors: counter(2),
            checksum_errors: counter(3),
        })
    });
    Some(members.collect())
}

fn role(rows: &[Row<'_>], at: usize) -> MemberRole {
    let parent_at = rows.get(at).and_then(|row| row.parent);
    let Some((parent_at, parent)) = parent_at.and_then(|it| Some((it, rows.get(it)?))) else {
        return MemberRole::Essential;
    };
    // The first row is the pool, which can have the name of a class.
    let kind = parent.name.split(['-', ':']).next().filter(|_| parent_at > 0).unwrap_or_default();
    let others =
        rows.iter().enumerate().filter(|(it, row)| *it != at && row.parent == Some(parent_at));
    let failed = others.clone().filter(|(_, row)| !row.is_complete()).count();
    let tolerated = match kind {
        "replacing" => return MemberRole::Replacing,
        "cache" | "spares" => return MemberRole::Optional,
        "logs" => return MemberRole::Redundant,
        "mirror" | "spare" => others.count(),
        "raidz" | "raidz1" | "draid1" => 1,
        "raidz2" | "draid2" => 2,
        "raidz3" | "draid3" => 3,
        _ => 0,
    };
    if failed < tolerated { MemberRole::Redundant } else { role(rows, parent_at) }
}

/// Parses a number such as `12` or `1.49K`.
fn parse_counter(text: &str) -> Option<u64> {
    let mut units = [('K', 10), ('M', 20), ('G', 30), ('T', 40)].into_iter();
    let scaled = units.find_map(|(unit, shift)| Some((text.strip_suffix(unit)?, 1_u64 << shift)));
    let (number, factor) = scaled.unwrap_or((text, 1));
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let hundredths: u64 = format!("{whole}{fraction:0<2.2}").parse().ok()?;
    Some(hundredths.saturating_mul(factor) / 100)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "config:

\tNAME               STATE     READ WRITE CKSUM
\tcache              DEGRADED     0     0     0
\t  /my disk         ONLINE       0     0 1.50K
\t  mirror-1         DEGRADED     0     0     0
\t    /dev/a         ONLINE       1     2     3
\t    4711           UNAVAIL      0     0     0  was /dev/b
\t  raidz2-2         DEGRADED     0     0     0
\t    /dev/c         ONLINE       0     0     0
\t    spare-1        DEGRADED     0     0     0
\t      replacing-0  DEGRADED     0     0     0
\t        /dev/d     FAULTED      9     0     0  too many errors
\t        /dev/e     ONLINE       0     0     0  (resilvering)
\t      /dev/f       ONLINE       0     0     0
\tspecial\t
\t  /dev/g           ONLINE       0     0     0
\tlogs\t
\t  /dev/h           ONLINE       0     0     0
\tspares
\t  /dev/f           INUSE     currently in use
\t  /dev/i           AVAIL

errors: No known data errors
";

    #[test]
    fn parser_finds_each_device_and_what_its_loss_means() {
        let members = parse_members("cache", TABLE, &TABLE.replace("/dev/", "#")).unwrap();
        let line = |it: &PoolMember| {
            format!(
                "{} {} {} {:?} {:?}",
                it.guid,
                it.path,
                it.state,
                it.role,
                it.errors().map(|it| it.1)
            )
        };
        let expected = [
            "/my disk /my disk ONLINE Essential [0, 0, 1536]",
            "#a /dev/a ONLINE Essential [1, 2, 3]",
            "4711 /dev/b UNAVAIL Redundant [0, 0, 0]",
            "#c /dev/c ONLINE Redundant [0, 0, 0]",
            "#d /dev/d FAULTED Replacing [9, 0, 0]",
            "#e /dev/e ONLINE Replacing [0, 0, 0]",
            "#f /dev/f ONLINE Redundant [0, 0, 0]",
            "#g /dev/g ONLINE Essential [0, 0, 0]",
            "#h /dev/h ONLINE Redundant [0, 0, 0]",
            "#i /dev/i AVAIL Optional [0, 0, 0]",
        ];
        assert_eq!(Vec::from_iter(members.iter().map(line)), expected);
    }

    #[test]
    fn disk_that_is_being_resilvered_is_no_redundancy() {
        for (remark, role) in
            [("", MemberRole::Redundant), ("(resilvering)", MemberRole::Essential)]
        {
            let table = TABLE.replace("UNAVAIL", "ONLINE").replace("was /dev/b", remark);
            assert_eq!(parse_members("cache", &table, &table).unwrap()[1].role, role);
        }
    }

    #[test]
    fn guids_of_another_table_are_rejected() {
        assert_eq!(parse_members("cache", TABLE, &TABLE.replace("\tlogs\t\n", "")), None);
    }
}
