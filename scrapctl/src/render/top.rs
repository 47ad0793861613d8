//! Formats the resource usage of nodes and grains.

use scrap_schema::api::{GrainView, NodeView};

use super::text::Theme;
use super::{grains, nodes};
use crate::cli::ListArgs;
use crate::failure::Result;

const NODE_COLUMNS: [&str; 5] = ["name", "state", "cpu_cores", "memory_bytes", "disk_bytes"];
const GRAIN_COLUMNS: [&str; 7] =
    ["name", "state", "node", "cpu_cores", "memory_bytes", "disk_bytes", "restarts"];

/// Returns the options for a table, with the highest processor usage first unless the user has chosen another order.
pub(crate) fn by_usage(list: &ListArgs, columns: &[&str]) -> ListArgs {
    let mut list = list.clone();
    if list.columns.is_empty() {
        list.columns = columns.iter().map(|column| (*column).to_owned()).collect();
    }
    list.sort.get_or_insert_with(|| "-cpu_cores".to_owned());
    list
}

/// Returns a table of the nodes and one of the grains. The options of the user apply to the grains.
pub(crate) fn text(
    nodes: &[NodeView],
    grains: &[GrainView],
    list: &ListArgs,
    wide: bool,
    old: bool,
    theme: Theme,
) -> Result<String> {
    let of_nodes = by_usage(&ListArgs::default(), &NODE_COLUMNS);
    let nodes = nodes::grid(nodes, theme).with_states(old).table(&of_nodes, false, theme)?;
    if grains.is_empty() {
        return Ok(nodes);
    }
    let of_grains = by_usage(list, if wide { &[] } else { &GRAIN_COLUMNS });
    let grains = grains::grid(grains, theme).with_states(old).table(&of_grains, wide, theme)?;
    Ok(format!("{nodes}\n{grains}"))
}

/// Returns the text that replaces the previous one on a terminal with this number of lines. What does not fit is left
/// out.
pub(crate) fn screen(text: &str, rows: usize) -> String {
    let lines = text.lines().take(rows.saturating_sub(1));
    let lines: Vec<String> = lines.map(|line| format!("{line}\x1b[K\n")).collect();
    format!("\x1b[H{}\x1b[J", lines.concat())
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use scrap_schema::unit::MilliCpu;

    use super::*;
    use crate::values;

    #[test]
    fn busy_grains_come_first() {
        let mut busy = values::grain("wiki");
        if let Some(usage) = &mut busy.status.usage {
            usage.cpu = MilliCpu(1500);
        }
        let grains = [values::grain("blog"), busy];
        let theme = Theme { color: false, utf8: true };
        let list = ListArgs::default();
        let text = text(&[values::node("ada")], &grains, &list, false, false, theme).unwrap();
        expect![[r#"
            NAME  STATE   CPU   MEM     DISK
            ada   online   8%  2/8G  41/500G

            NAME  STATE    NODE   CPU      MEM     DISK  RESTARTS
            wiki  running  ada   150%  38/256M  120M/1G         0
            blog  running  ada     1%  38/256M  120M/1G         0
        "#]]
        .assert_eq(&text);
    }

    #[test]
    fn screen_leaves_out_what_does_not_fit() {
        assert_eq!(screen("a\nb\nc\n", 3), "\x1b[Ha\x1b[K\nb\x1b[K\n\x1b[J");
    }
}
