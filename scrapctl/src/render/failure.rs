//! Formats the failure of a command: what failed, why, and how the user can solve it.

use scrap_schema::problem::{Code, FieldError, Problem};
use scrap_schema::strict::manifest_pointer;

use super::operations::end;
use super::text::{LocalClock, Theme, Tone, clean, hint};
use crate::failure::{CommandFailure, LogEnd, NodeAttempt, lower_first_letter};

/// Returns the line `error: …`, indented details, and the hint. `verbose` adds the request id and the status code.
pub(crate) fn text(
    failure: &CommandFailure,
    verbose: bool,
    clock: &LocalClock,
    theme: Theme,
) -> String {
    if let CommandFailure::Operations { operations, logs, hints } = failure {
        let results: String =
            operations.iter().map(|operation| end(operation, clock, theme)).collect();
        let logs: String = logs.iter().map(log_end).collect();
        let hints: String = hints.iter().map(|text| hint(text, theme)).collect();
        return format!("{}: {results}{logs}{hints}", theme.paint(Tone::Bad, "error"));
    }
    let headline = escape_lines(&headline(failure), clock);
    let mut text = format!("{}: {headline}\n", theme.paint(Tone::Bad, "error"));
    add_details(&mut text, failure, verbose, clock);
    if let Some(advice) = advice(failure) {
        text.push_str(&hint(&clock.localize(&advice), theme));
    }
    text
}

/// Returns what the program of a grain that does not run has written since its last start.
fn log_end(log: &LogEnd) -> String {
    let grain = clean(&log.grain);
    if log.lines.is_empty() {
        return format!("  the program of {grain} has printed nothing since this start\n");
    }
    let lines: String = log.lines.iter().map(|line| format!("    {}\n", clean(line))).collect();
    let place = log.of;
    format!("  the log of {grain}{place} ends with:\n{lines}")
}

/// Escapes each line of a message, converts its times, and indents all lines except the first.
fn escape_lines(text: &str, clock: &LocalClock) -> String {
    text.lines().map(|line| clock.localize(line)).collect::<Vec<_>>().join("\n  ")
}

fn headline(failure: &CommandFailure) -> String {
    let CommandFailure::Unreachable { tried, .. } = failure else { return failure.to_string() };
    match first_problem(tried) {
        Some(problem) => lower_first_letter(&problem.title),
        None if tried.is_empty() => "no server is configured".to_owned(),
        None => failure.to_string(),
    }
}

/// Returns the problem of the first node that reported one.
fn first_problem(tried: &[NodeAttempt]) -> Option<&Problem> {
    tried.iter().find_map(|attempt| attempt.problem.as_deref())
}

fn add_details(text: &mut String, failure: &CommandFailure, verbose: bool, clock: &LocalClock) {
    match failure {
        CommandFailure::Manifests { faults } => {
            for (file, fault) in faults {
                add_fault(text, Some(file), fault);
            }
        }
        CommandFailure::Problem { problem, server, repeated } => {
            for candidate in &problem.candidates {
                let reasons = candidate.reasons.iter().map(|reason| clock.localize(reason));
                let reasons: Vec<String> = reasons.collect();
                text.push_str(&format!("  {}: {}\n", candidate.node, reasons.join("; ")));
            }
            let is_in_headline = |fault: &FieldError| fault.detail == problem.detail;
            for fault in problem.errors.iter().filter(|fault| !is_in_headline(fault)) {
                add_fault(text, None, fault);
            }
            if let Some(operation) = &problem.operation {
                text.push_str(&format!("  operation {operation}\n"));
            }
            if *repeated {
                text.push_str("  an earlier attempt got no response; it may have been executed\n");
            }
            if verbose {
                let id = problem.request_id.as_deref().unwrap_or("unknown");
                let (code, status) = (problem.code.name(), problem.status);
                text.push_str(&format!(
                    "  {server} answered {status} {code}, request {}\n",
                    clean(id)
                ));
            }
        }
        CommandFailure::Unreachable { tried, sent } => {
            for attempt in tried {
                let mut outcome = clock.localize(&attempt.outcome);
                if *sent {
                    // A node reports only on the attempt that it has rejected.
                    outcome = outcome.replace("nothing was changed", "a retry was rejected");
                }
                text.push_str(&format!("  {}: {outcome}\n", attempt.server));
            }
        }
        CommandFailure::Timeout { operations, .. } | CommandFailure::Interrupted { operations } => {
            for operation in operations {
                text.push_str(&format!(
                    "  operation {operation} continues; follow it with: scrapctl op attach {operation}\n"
                ));
            }
        }
        CommandFailure::Usage { .. }
        | CommandFailure::Missing { .. }
        | CommandFailure::Strange { .. }
        | CommandFailure::Operations { .. }
        | CommandFailure::File { .. }
        | CommandFailure::Local { .. }
        | CommandFailure::Stdout(_)
        | CommandFailure::Status(_) => (),
    }
}

/// Adds an error with its position: file, line and column if they are known, otherwise the field.
fn add_fault(text: &mut String, file: Option<&str>, fault: &FieldError) {
    let mut place = file.map(clean).unwrap_or_default();
    for number in [fault.line, fault.column].into_iter().flatten() {
        let colon = if place.is_empty() { "" } else { ":" };
        place.push_str(&format!("{colon}{number}"));
    }
    if place.is_empty() {
        place = clean(&manifest_pointer(&fault.pointer));
    }
    let colon = if place.is_empty() { "" } else { ": " };
    text.push_str(&format!("  {place}{colon}{}\n", clean(&fault.detail)));
    if let Some(hint) = &fault.hint {
        text.push_str(&format!("    {}\n", clean(hint)));
    }
}

/// Returns the hint for a failure.
fn advice(failure: &CommandFailure) -> Option<String> {
    match failure {
        CommandFailure::Usage { hint, .. } | CommandFailure::Local { hint, .. } => hint.clone(),
        CommandFailure::Missing { hint, .. } => Some(hint.clone()),
        CommandFailure::Problem { problem, .. } => match (&problem.hint, problem.code) {
            (Some(hint), _) => Some(hint.clone()),
            (None, Code::Internal) => {
                Some("report this as a bug, with the log of the node from this time".to_owned())
            }
            (None, _) => None,
        },
        CommandFailure::Unreachable { sent: true, .. } => Some(
            "the request may have been executed; check before you repeat it: scrapctl op ls"
                .to_owned(),
        ),
        CommandFailure::Unreachable { tried, .. } => Some(match first_problem(tried) {
            Some(Problem { hint: Some(hint), .. }) => hint.clone(),
            problem if problem.is_some() || tried.iter().any(|attempt| attempt.connected) => {
                "use --stale to read the state of one node, which may be outdated".to_owned()
            }
            _ => "check that scrapd is running, or use other nodes with --server or \
                     `scrapctl context add NAME ADDRESS`"
                .to_owned(),
        }),
        CommandFailure::Strange { .. } => Some(
            "check that the address belongs to a SCRAP node with the same version as scrapctl"
                .to_owned(),
        ),
        CommandFailure::File { source, .. } if source.kind() == std::io::ErrorKind::NotFound => {
            Some("check the path".to_owned())
        }
        CommandFailure::Manifests { .. }
        | CommandFailure::Operations { .. }
        | CommandFailure::Timeout { .. }
        | CommandFailure::Interrupted { .. }
        | CommandFailure::File { .. }
        | CommandFailure::Stdout(_)
        | CommandFailure::Status(_) => None,
    }
}
