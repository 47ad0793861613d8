//! Merges the logs that the owners of a grain have written. A grain never runs on two nodes at once, so the epochs put
//! the lines in order, whatever the clocks of the nodes show.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{Stream, TryStreamExt as _};
use scrap_decide::state::cluster::Cluster;
use scrap_host::runtime::{RuntimeCause, RuntimeError};
use scrap_schema::api::ServiceFilter;
use scrap_schema::id::{Epoch, GrainId, NodeId};
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _};
use tokio_util::io::StreamReader;

use super::{PIECE, find_range, stamped_lines};
use crate::local::LocalNode;
use crate::logging::chain;

/// Time limit for the answer of an earlier owner.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// The lines of a log that a client requests.
#[derive(Debug, Clone, Default)]
pub(crate) struct LogSelection {
    /// Only the last lines.
    pub(crate) tail: Option<u32>,
    /// The service whose lines `tail` counts.
    pub(crate) service: Option<String>,
    /// Only lines of later epochs.
    pub(crate) after: Option<Epoch>,
    /// Only lines on this node from this offset on.
    pub(crate) from: Option<u64>,
}

/// The past output of a grain on all nodes that have owned it.
pub(crate) struct MergedLog {
    sources: Vec<Source>,
    selection: LogSelection,
    /// Lines that were read already.
    ready: VecDeque<Line>,
    /// Whether the last line had no newline at its end.
    pub(crate) is_inside_line: bool,
    /// Offset on this node at which the output continues.
    pub(crate) next: u64,
    /// Names of earlier owners that do not answer.
    pub(crate) missing: Vec<String>,
}

struct Line {
    epoch: Epoch,
    /// The time, a space, and the text of the line.
    text: Vec<u8>,
}

impl Line {
    /// Parses a line of [`stamped_lines`].
    fn parse(mut text: Vec<u8>) -> Self {
        let end = text.iter().position(|byte| *byte == b' ').unwrap_or_default();
        let epoch = std::str::from_utf8(text.get(..end).unwrap_or_default());
        let epoch = Epoch(epoch.ok().and_then(|epoch| epoch.parse().ok()).unwrap_or_default());
        text.drain(..=end);
        Self { epoch, text }
    }

    /// Returns the text without the time.
    fn without_time(&self) -> &[u8] {
        let end = self.text.iter().position(|byte| *byte == b' ').unwrap_or_default();
        self.text.get(end.saturating_add(1)..).unwrap_or_default()
    }
}

/// The log on one node.
struct Source {
    /// `None` at the end.
    reader: Option<Pin<Box<dyn AsyncBufRead + Send>>>,
    next: Option<Line>,
}

impl Source {
    fn new(lines: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Self {
        Self { reader: Some(Box::pin(StreamReader::new(lines))), next: None }
    }

    async fn read_line(&mut self) -> io::Result<Option<Line>> {
        let Some(reader) = &mut self.reader else { return Ok(None) };
        let mut line = Vec::new();
        reader.read_until(b'\n', &mut line).await?;
        if line.is_empty() {
            self.reader = None;
            return Ok(None);
        }
        Ok(Some(Line::parse(line)))
    }
}

impl MergedLog {
    /// Opens the log of a grain that this node owns.
    ///
    /// # Errors
    /// Returns the error of the runtime if there is no log on this node and the grain had no other owner.
    pub(crate) async fn open(
        local: &LocalNode,
        grain: GrainId,
        selection: LogSelection,
    ) -> Result<Self, RuntimeError> {
        let earlier = match selection.from {
            Some(_) => BTreeSet::new(),
            None => earlier_owners(local, grain, selection.after),
        };
        let may_lack_log = !earlier.is_empty() || selection.from.is_some();
        // The last lines of a service can be anywhere.
        let tail = selection.tail.filter(|tail| *tail == 0 || selection.service.is_none());
        let mut own = match find_range(&local.host, grain, tail).await {
            // The grain has not started here yet.
            Err(error) if may_lack_log && matches!(error.cause, RuntimeCause::NotRunning) => 0..0,
            found => found?,
        };
        own.start = own.start.max(selection.from.unwrap_or(0)).min(own.end);
        let next = own.end;
        let open = |node: &NodeId| open_remote(local, *node, grain, tail);
        let requests: Vec<_> = earlier.iter().map(open).collect();
        let answers = join_all(requests).await;
        let (mut sources, mut missing) = (Vec::new(), Vec::new());
        for (node, answer) in earlier.iter().zip(answers) {
            match answer {
                Some(source) => sources.push(source),
                None => missing.push(local.consensus.read(|cluster| cluster.node_name(*node))),
            }
        }
        // Of lines whose epoch is unknown, those of the present owner come last.
        sources.push(Source::new(stamped_lines(local.host.clone(), grain, own)));
        let ready = VecDeque::new();
        Ok(Self { sources, selection, ready, is_inside_line: false, next, missing })
    }

    /// Returns the next lines, or `None` at the end. With `timestamps`, each line begins with its time.
    ///
    /// # Errors
    /// Returns an error if the log cannot be read, or if the connection to another node breaks.
    pub(crate) async fn next_piece(&mut self, timestamps: bool) -> io::Result<Option<Vec<u8>>> {
        if let Some(tail) = self.selection.tail.take() {
            self.read_tail(tail).await?;
        }
        let mut piece = Vec::new();
        while piece.len() < PIECE {
            let line = match self.ready.pop_front() {
                Some(line) => Some(line),
                None => self.next_line().await?,
            };
            let Some(line) = line else { break };
            if self.is_inside_line {
                // The program was killed in the middle of a line, and continued on another node.
                piece.push(b'\n');
            }
            piece.extend_from_slice(match timestamps {
                true => line.text.as_slice(),
                false => line.without_time(),
            });
            self.is_inside_line = !line.text.ends_with(b"\n");
        }
        Ok((!piece.is_empty()).then_some(piece))
    }

    /// Reads everything, and keeps the last lines.
    async fn read_tail(&mut self, tail: u32) -> io::Result<()> {
        let tail = usize::try_from(tail).unwrap_or(usize::MAX);
        let filter = self.selection.service.as_ref().map(|it| ServiceFilter::new(it, true));
        while let Some(line) = self.next_line().await? {
            if filter.as_ref().is_some_and(|filter| !filter.accepts(&line.text)) {
                continue;
            }
            self.ready.push_back(line);
            if self.ready.len() > tail {
                self.ready.pop_front();
            }
        }
        Ok(())
    }

    /// Returns the next line of the lowest epoch.
    async fn next_line(&mut self) -> io::Result<Option<Line>> {
        let after = self.selection.after;
        let is_selected = |line: &Line| after.is_none_or(|after| line.epoch > after);
        for source in &mut self.sources {
            while source.next.is_none() && source.reader.is_some() {
                source.next = source.read_line().await?.filter(is_selected);
            }
        }
        let next = self.sources.iter_mut().filter(|source| source.next.is_some());
        let next = next.min_by_key(|source| source.next.as_ref().map(|line| line.epoch));
        Ok(next.and_then(|source| source.next.take()))
    }
}

/// Returns the other members that have owned a grain, as far as the replicated state shows.
fn earlier_owners(local: &LocalNode, grain: GrainId, after: Option<Epoch>) -> BTreeSet<NodeId> {
    local.consensus.read(|cluster| {
        let grain = cluster.grains.get(&grain);
        let history = grain.map(|grain| grain.epoch_history.as_slice()).unwrap_or_default();
        let selected = history.iter().filter(|it| after.is_none_or(|after| it.epoch > after));
        let nodes = selected.map(|it| it.node).filter(|node| *node != local.me);
        nodes.filter(|node| cluster.nodes.contains_key(node)).collect()
    })
}

/// Requests the log of a grain from another node. Returns `None` if the node does not answer.
async fn open_remote(
    local: &LocalNode,
    node: NodeId,
    grain: GrainId,
    tail: Option<u32>,
) -> Option<Source> {
    let is_offline = |cluster: &Cluster| {
        cluster.nodes.get(&node).is_none_or(|node| node.liveness.went_offline())
    };
    if local.consensus.read(is_offline) {
        return None;
    }
    match tokio::time::timeout(ANSWER_LIMIT, local.peers.log(node, grain, tail)).await {
        Ok(Ok(response)) => Some(Source::new(response.bytes_stream().map_err(io::Error::other))),
        Ok(Err(error)) => {
            tracing::debug!(%grain, error = chain(&error), "cannot read the log on another node");
            None
        }
        Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream::iter;

    use super::*;

    async fn merged(selection: LogSelection, timestamps: bool) -> String {
        let source = |lines: &'static [&'static str]| {
            // Lines and pieces of a stream have different boundaries.
            let bytes = lines.concat().into_bytes();
            let pieces: Vec<_> = bytes.chunks(7).map(Bytes::copy_from_slice).map(Ok).collect();
            Source::new(iter(pieces))
        };
        let mut log = MergedLog {
            sources: vec![
                source(&["0 - old\n", "2 t3 moved\n", "2 t4 cut off"]),
                source(&["1 t1 first\n", "1 t2 \n", "3 t5 back again\n", "3 t6 now"]),
            ],
            selection,
            ready: VecDeque::new(),
            is_inside_line: false,
            next: 0,
            missing: Vec::new(),
        };
        let mut text = Vec::new();
        while let Some(piece) = log.next_piece(timestamps).await.unwrap() {
            text.extend_from_slice(&piece);
        }
        assert!(text.is_empty() || log.is_inside_line);
        String::from_utf8(text).unwrap()
    }

    #[tokio::test]
    async fn lines_are_ordered_by_epoch() {
        let all = LogSelection::default();
        let text = merged(all.clone(), false).await;
        assert_eq!(text, "old\nfirst\n\nmoved\ncut off\nback again\nnow");
        let text = merged(all, true).await;
        assert_eq!(text, "- old\nt1 first\nt2 \nt3 moved\nt4 cut off\nt5 back again\nt6 now");
    }

    #[tokio::test]
    async fn tail_and_epoch_select_lines_of_all_nodes() {
        let tail = |tail| LogSelection { tail: Some(tail), ..LogSelection::default() };
        assert_eq!(merged(tail(3), false).await, "cut off\nback again\nnow");
        assert_eq!(merged(tail(0), false).await, "");
        let after = LogSelection { after: Some(Epoch(1)), ..LogSelection::default() };
        assert_eq!(merged(after, false).await, "moved\ncut off\nback again\nnow");
    }
}
