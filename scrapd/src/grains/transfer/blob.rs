//! Sends the parts of images to other nodes. They have no frames: they are compressed already, and their digest proves
//! that they are complete.

use std::fs::File;

use axum::body::Body;
use futures_util::StreamExt as _;
use scrap_schema::id::NodeId;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::ReaderStream;

use super::frames::{FRAME_MAX, IDLE};
use super::send::FRAMES;
use crate::local::LocalNode;
use crate::peer::pacer::Pacer;
use crate::peer::traffic::StreamId;

/// Returns a file as the body of a response to another node.
pub fn offer_blob(local: &LocalNode, file: File, to: (NodeId, StreamId)) -> Body {
    let (out, wire) = mpsc::channel(FRAMES);
    let mut pacer = Pacer::new(&local.peers, to, out, IDLE);
    let mut pieces = ReaderStream::with_capacity(tokio::fs::File::from_std(file), FRAME_MAX);
    // This task ends when the client disconnects.
    tokio::spawn(async move {
        while let Some(piece) = pieces.next().await {
            if let Err(error) = async { pacer.send(piece?).await }.await {
                return pacer.abort(error).await;
            }
        }
    });
    Body::from_stream(ReceiverStream::new(wire))
}
