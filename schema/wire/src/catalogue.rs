//! Reads the files of a catalogue of applications from a web server or a directory.
//!
//! **Never:** follow a redirect, or a symbolic link inside of the directory.

use std::error::Error;
use std::fmt;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use reqwest::Url;
use scrap_schema::strict::decode_text;

/// The catalogue that is read unless the user names another one.
pub const DEFAULT_SOURCE: &str = "https://templates.dokploy.com";
const FILE_BYTES_MAX: usize = 4 << 20;
const TIME_LIMIT: Duration = Duration::from_secs(15);

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// The location of a catalogue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// A web server, which has the list of all entries in `meta.json`.
    Server(Url),
    /// A directory, in which each entry has its own `meta.json`.
    Directory(PathBuf),
}

impl FromStr for Source {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if !text.contains("://") {
            return Ok(Self::Directory(text.into()));
        }
        // Messages and projects contain the URL.
        let is_plain = |url: &Url| {
            ["https", "http"].contains(&url.scheme())
                && !url.authority().contains('@')
                && url.query().or(url.fragment()).is_none()
        };
        let url = Url::parse(text).ok().filter(is_plain);
        url.map(Self::Server).ok_or("the URL must use HTTPS or HTTP, without a login or a query")
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(url) => f.write_str(url.as_str().trim_end_matches('/')),
            Self::Directory(path) => path.display().fmt(f),
        }
    }
}

impl Source {
    /// Returns the path and the text of each file that describes entries.
    ///
    /// # Errors
    /// Returns which file cannot be read, and why.
    pub async fn index(&self) -> Result<Vec<(String, String)>, String> {
        let paths = match self.clone() {
            Self::Server(_) => Ok(vec!["meta.json".to_owned()]),
            Self::Directory(root) => blocking(move || descriptions(&root)).await,
        };
        let mut files = Vec::new();
        for path in paths.map_err(|error| self.failure("blueprints", &*error))? {
            let text = self.read(&path).await?;
            files.push((path, text));
        }
        Ok(files)
    }

    /// Returns the compose file and the `template.toml` of an entry of the index.
    ///
    /// # Errors
    /// Returns which file cannot be read, and why.
    pub async fn entry(&self, id: &str) -> Result<[String; 2], String> {
        let compose = self.read(&format!("blueprints/{id}/docker-compose.yml")).await?;
        Ok([compose, self.read(&format!("blueprints/{id}/template.toml")).await?])
    }

    async fn read(&self, path: &str) -> Result<String, String> {
        let bytes = match (self.clone(), path.to_owned()) {
            (Self::Server(_), path) => download(&format!("{self}/{path}")).await,
            (Self::Directory(root), path) => blocking(move || read_below(&root, &path)).await,
        };
        let text = bytes.and_then(|bytes| match bytes.len() > FILE_BYTES_MAX {
            true => Err("it is larger than 4 MiB".into()),
            false => Ok(decode_text(&bytes)?.replace("\r\n", "\n")),
        });
        text.map_err(|error| self.failure(path, &*error))
    }

    fn failure(&self, path: &str, error: &dyn Error) -> String {
        let causes = std::iter::successors(error.source(), |&it| it.source());
        format!(
            "cannot read `{path}` of the catalogue `{self}`: {}",
            causes.last().unwrap_or(error)
        )
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Outcome<T> + Send + 'static,
) -> Outcome<T> {
    tokio::task::spawn_blocking(work).await?
}

fn descriptions(root: &Path) -> Outcome<Vec<String>> {
    let entries = std::fs::read_dir(root.join("blueprints"))?.flatten();
    let paths = entries.map(|it| format!("blueprints/{}/meta.json", it.file_name().display()));
    Ok(paths.filter(|path| root.join(path).exists()).collect())
}

fn read_below(root: &Path, path: &str) -> Outcome<Vec<u8>> {
    let path = root.canonicalize()?.join(path);
    if path.canonicalize()? != path || !path.is_file() {
        return Err("it is behind a symbolic link, or no regular file".into());
    }
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

async fn download(url: &str) -> Outcome<Vec<u8>> {
    let client = match url.starts_with("https:") {
        true => blocking(|| Ok(crate::external_client(None)?)).await?,
        false => crate::plain_client(),
    };
    let client = client.redirect(reqwest::redirect::Policy::none()).timeout(TIME_LIMIT);
    let mut response = client.user_agent("scrap").build()?.get(url).send().await?;
    if !response.status().is_success() {
        return Err(format!("the server returns {}", response.status()).into());
    }
    let mut bytes = Vec::new();
    while bytes.len() <= FILE_BYTES_MAX
        && let Some(chunk) = response.chunk().await?
    {
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}
