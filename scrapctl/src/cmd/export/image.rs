//! Reads and extends the archive of an image. It begins with the configuration, and ends with `manifest.json`.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek as _, SeekFrom, Write as _};
use std::path::Path;

use ring::digest::{Context, SHA256};
use serde_json::{Value, json};

const MANIFEST: &str = "manifest.json";

/// Returns the configuration of the image.
pub(super) fn configuration(path: &Path) -> io::Result<Value> {
    let mut archive = tar::Archive::new(BufReader::new(File::open(path)?));
    Ok(serde_json::from_reader(archive.entries()?.next().ok_or(io::ErrorKind::UnexpectedEof)??)?)
}

/// Adds an image with this tag, which is the first one with a further layer.
pub(super) fn derive(path: &Path, tag: &str, mut layer: &File) -> io::Result<()> {
    let (position, mut images) = manifest(path)?;
    layer.rewind()?;
    let layer_name = sha256(layer)?;
    let mut config = configuration(path)?;
    push(&mut config, "/rootfs/diff_ids", json!(format!("sha256:{layer_name}")));
    push(&mut config, "/history", json!({"created_by": "scrapctl export"}));
    let config = config.to_string();
    let config_name = sha256(config.as_bytes())?;
    let mut image =
        json!({"Config": config_name, "Layers": images[0]["Layers"], "RepoTags": [tag]});
    push(&mut image, "/Layers", json!(layer_name));
    push(&mut images, "", image);

    let mut file = File::options().write(true).open(path)?;
    file.set_len(position)?;
    file.seek(SeekFrom::End(0))?;
    let mut archive = tar::Builder::new(BufWriter::new(file));
    let mut append = |name: &str, size: u64, content: &mut dyn Read| {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o644);
        header.set_size(size);
        archive.append_data(&mut header, name, content)
    };
    layer.rewind()?;
    append(&layer_name, layer.metadata()?.len(), &mut layer)?;
    for (name, text) in [(config_name.as_str(), config), (MANIFEST, images.to_string())] {
        append(name, text.len() as u64, &mut text.as_bytes())?;
    }
    archive.into_inner()?.flush()
}

/// Returns the position and the content of the list of images.
fn manifest(path: &Path) -> io::Result<(u64, Value)> {
    let mut archive = tar::Archive::new(File::open(path)?);
    for entry in archive.entries_with_seek()? {
        let entry = entry?;
        if entry.path()? == Path::new(MANIFEST) {
            return Ok((entry.raw_header_position(), serde_json::from_reader(entry)?));
        }
    }
    Err(io::ErrorKind::UnexpectedEof.into())
}

/// Appends an item to a list, if the document has this list.
fn push(document: &mut Value, pointer: &str, item: Value) {
    if let Some(list) = document.pointer_mut(pointer).and_then(Value::as_array_mut) {
        list.push(item);
    }
}

fn sha256(mut content: impl Read) -> io::Result<String> {
    let (mut hash, mut piece) = (Context::new(&SHA256), vec![0; 64 << 10]);
    while let length @ 1.. = content.read(&mut piece)? {
        hash.update(piece.get(..length).unwrap_or_default());
    }
    Ok(hash.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect())
}
