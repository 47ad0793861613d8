//! Writes an image in the format that `docker load` reads.

use std::io::{self, Read, Write};

use serde_json::json;

use super::{Image, Store};

impl Store {
    /// Writes an image as a tar archive, which begins with its configuration. `tag` is its name in Docker. Blocks.
    ///
    /// # Errors
    /// Returns the error of the file system or of `out`.
    pub fn save(&self, image: &Image, tag: Option<String>, out: impl Write) -> io::Result<()> {
        let mut archive = tar::Builder::new(io::BufWriter::with_capacity(256 << 10, out));
        let mut add = |name: &str, size, content: &mut dyn Read| {
            let mut header = tar::Header::new_gnu();
            header.set_mode(0o644);
            header.set_size(size);
            archive.append_data(&mut header, name, content)
        };
        for digest in [&image.config_digest].into_iter().chain(&image.layers) {
            let mut blob = self.blob(digest)?;
            add(digest.hex(), blob.metadata()?.len(), &mut blob)?;
        }
        let layers: Vec<&str> = image.layers.iter().map(|it| it.hex()).collect();
        let (config, tags) = (image.config_digest.hex(), Vec::from_iter(tag));
        let list = json!([{"Config": config, "Layers": layers, "RepoTags": tags}]).to_string();
        add("manifest.json", list.len() as u64, &mut list.as_bytes())?;
        archive.into_inner()?.flush()
    }
}
