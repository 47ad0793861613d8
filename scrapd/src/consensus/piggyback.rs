//! Omits a message that only carries the commit index to a follower, if a message with entries follows soon.

use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use openraft::raft::AppendEntriesRequest;

use super::pace::Pace;
use super::types::Types;

/// How long a message without entries waits for the next one.
const WAIT: Duration = Duration::from_millis(2);

/// Replaces a message without entries by the next one. Both continue the log at the same entry, and the answer to the
/// later one acknowledges both. A heartbeat does not wait, because it is the only message of its stream.
pub(super) fn skip_bare_commits(
    messages: impl Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
) -> impl Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static {
    Box::pin(stream::unfold((messages.fuse(), Pace::new()), |(mut messages, mut pace)| async {
        let mut message = messages.next().await?;
        if message.entries.is_empty()
            && !pace.try_round()
            && let Ok(Some(next)) = tokio::time::timeout(WAIT, messages.next()).await
        {
            message = next;
        }
        Some((message, (messages, pace)))
    }))
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::consensus::types::{LogEntry, LogId, Vote};

    #[tokio::test]
    async fn every_entry_and_the_last_commit_are_sent() {
        let vote = Vote::new_committed(1, 1);
        let id = move |index| LogId::new(vote.leader_id, index);
        let message = move |before, entries| AppendEntriesRequest::<Types> {
            vote,
            prev_log_id: Some(id(before)),
            leader_commit: Some(id(before)),
            entries,
        };
        let entry = move |index| LogEntry { log_id: id(index), payload: EntryPayload::Blank };
        let pairs =
            (1..=1_000).flat_map(move |at| [message(at - 1, vec![entry(at)]), message(at, vec![])]);
        // As with a leader that has nothing more to send.
        let mut sent = skip_bare_commits(stream::iter(pairs).chain(stream::pending()));
        let (mut entries, mut bare) = (Vec::new(), 0);
        while let Some(message) = sent.next().await {
            entries.extend(message.entries.iter().map(|entry| entry.log_id.index));
            bare += usize::from(message.entries.is_empty());
            if message.leader_commit == Some(id(1_000)) {
                break;
            }
        }
        assert_eq!(entries, (1..=1_000).collect::<Vec<_>>());
        assert!(bare < 1_000, "no message was saved");
    }
}
