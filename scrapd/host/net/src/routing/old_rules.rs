//! Removes the routing rules with which versions up to 0.1.5 isolated grains. They had the priorities 1 to 10, with the
//! rule for the table `local` among them. Never removes a rule of another program, even if it has such a priority.

use serde::Deserialize;

use crate::rules::MARK;

/// Routing table that these rules used.
pub(super) const TABLE: u32 = 7272;

/// The priorities in an order of removal in which no allowed packet is dropped.
const REMOVAL_ORDER: [u32; 10] = [9, 8, 4, 7, 6, 3, 2, 1, 5, 10];

/// A rule as `ip -details -json rule` prints it.
#[derive(Debug, Deserialize)]
pub(super) struct Rule {
    priority: u32,
    protocol: Option<String>,
    fwmark: Option<String>,
    iif: Option<String>,
    goto: Option<u32>,
    action: Option<String>,
    table: Option<String>,
}

impl Rule {
    fn is_local(&self) -> bool {
        self.table.as_deref() == Some("local")
    }

    /// Returns the words that select the rule, if SCRAP has created it. It gave its rules the protocol `kernel`.
    fn own_words(&self) -> Option<String> {
        let mark = format!("{MARK:#x}");
        let has_mark = self.fwmark.as_ref() == Some(&mark);
        let drops = self.action.as_deref() == Some("blackhole");
        let words = match (self.priority, &self.iif, self.goto) {
            (1 | 2, Some(name), Some(to @ 5)) | (6, Some(name), Some(to @ 10)) => {
                format!("iif {name} goto {to}")
            }
            (3, None, Some(to @ 5)) | (7, None, Some(to @ 10)) if has_mark => {
                format!("fwmark {mark}/{mark} goto {to}")
            }
            (4, Some(name), None) if drops => format!("iif {name} blackhole"),
            (5, None, None) if self.is_local() => "lookup local".to_owned(),
            (8, None, None) if self.table == Some(TABLE.to_string()) => format!("lookup {TABLE}"),
            (9, None, None) if drops => "blackhole".to_owned(),
            (10, None, None) if self.table.is_none() && self.action.is_none() => "nop".to_owned(),
            _ => return None,
        };
        let is_own = self.protocol.as_deref() == Some("kernel");
        is_own.then(|| format!("pref {} {words} protocol kernel", self.priority))
    }
}

/// Returns the `ip` commands that remove the rules of SCRAP. The first one puts the rule for `local` back, so the
/// machine stays reachable all the time.
pub(super) fn removal_commands(rules: &[Rule]) -> Vec<String> {
    let at = |priority| rules.iter().filter(move |rule| rule.priority == priority);
    let is_moved = at(5).any(|rule| rule.own_words().is_some()) && !at(0).any(Rule::is_local);
    let add = is_moved.then(|| "rule add pref 0 lookup local protocol kernel".to_owned());
    let own = REMOVAL_ORDER.into_iter().flat_map(at).filter_map(Rule::own_words);
    add.into_iter().chain(own.map(|words| format!("rule del {words}"))).collect()
}

/// Returns whether a rule of another program has the priority 0 and precedes the rule for `local`. The kernel gave this
/// priority to new rules while those of SCRAP existed.
pub(super) fn is_local_outranked(rules: &[Rule]) -> bool {
    let first: Vec<&Rule> = rules.iter().filter(|rule| rule.priority == 0).collect();
    first.iter().position(|rule| rule.is_local()).is_some_and(|place| place > 0)
}
