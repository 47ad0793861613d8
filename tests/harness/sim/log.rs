//! Writes the log of a simulation: one line for each event that an operator would see.

use scrap_decide::leader::{Blocked, Subject};

use super::Sim;

/// A reason for waiting is logged after it has lasted this long.
const LOG_AFTER_MS: u64 = 1_500;

impl Sim {
    /// Adds a line to the log.
    pub fn log_line(&mut self, source: &str, message: &str) {
        if self.verbose {
            let seconds = (self.now - self.log_start) / 1000;
            let line = format!("{seconds:>6}  {source:<10} {message}");
            self.lines.push(line.trim_end().to_owned());
        }
    }

    /// Returns the whole log.
    #[must_use]
    pub fn log(&self) -> String {
        let mut log = self.lines.join("\n");
        log.push('\n');
        log
    }

    /// Logs each reason for waiting once, after it has lasted for a moment.
    pub(super) fn log_blocked_reasons(&mut self, at: usize, waiting: &[Blocked]) {
        let now = self.now;
        let mut lines = Vec::new();
        let machine = &mut self.machines[at];
        let Some(leader_state) = machine.leader_state.as_mut() else { return };
        let key = |waiting: &Blocked| {
            let reason = format!("{:?}", waiting.reason);
            (waiting.subject, reason.split([' ', '{']).next().unwrap_or_default().to_owned())
        };
        let present: Vec<_> = waiting.iter().map(key).collect();
        leader_state.waiting.retain(|key, _| present.contains(key));
        for waiting in waiting {
            let (since, reported) =
                leader_state.waiting.entry(key(waiting)).or_insert((now, false));
            if *reported || now < *since + LOG_AFTER_MS {
                continue;
            }
            *reported = true;
            let cluster = &machine.cluster;
            let subject = match waiting.subject {
                Subject::Cluster => "cluster".to_owned(),
                Subject::Node(node) => format!("node {}", cluster.node_name(node)),
                Subject::Grain(grain) => format!("grain {}", cluster.grain_name(grain)),
                // The grain has the same reason.
                Subject::Operation(id) => match cluster.operations.get(&id) {
                    Some(operation) if operation.work.grain().is_none() => {
                        format!("{} {}", operation.work.word(), operation.target)
                    }
                    Some(_) | None => continue,
                },
            };
            lines.push(format!("waiting: {subject}: {}", waiting.reason));
            if let Some(hint) = waiting.hint(cluster) {
                lines.push(format!("   hint: {hint}"));
            }
        }
        let source = format!("{}/lead", self.machines[at].name);
        for line in lines {
            self.log_line(&source, &line);
        }
    }
}
