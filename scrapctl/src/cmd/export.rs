//! Implements `export`: writes an application as a compose project for Docker, with its images and its data.
//!
//! **Invariant:** the directory appears only when it is complete, and only its owner can enter it. It contains
//! passwords, and can contain setuid programs.
//!
//! **Never:** write or bind a path through a link of the grain.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufReader, BufWriter, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use scrap_archive::layer::to_image_layer;
use scrap_compose::export::{self, SECRETS, SHARED, VOLUMES};
use scrap_schema::api::GrainView;
use scrap_schema::problem::Code;
use scrap_schema::spec::app::{
    App, LAYERS, MountKind, PrivateValues, Version, is_service_name, is_volume_path,
};
use serde_json::json;

use super::data::waiting;
use super::{Ctx, files, operation, show, snapshots, update};
use crate::cli::ExportArgs;
use crate::client::call::ApiCall;
use crate::failure::{CommandFailure, Result};

mod image;

/// The files that each container runtime creates in a writable layer.
const FILES_OF_RUNTIME: [&str; 5] =
    ["/.dockerenv", "/etc/hostname", "/etc/hosts", "/etc/mtab", "/etc/resolv.conf"];

pub(super) async fn export(ctx: &Ctx, args: &ExportArgs) -> Result<()> {
    let grain = update::application(ctx, &args.grain.grain).await?;
    let (name, shown) = (&grain.metadata.name, args.directory.display());
    let unwritable = |error| CommandFailure::unwritable(&args.directory, error);
    let target = std::path::absolute(&args.directory).map_err(unwritable)?;
    if target.exists() && !target.read_dir().is_ok_and(|mut it| it.next().is_none()) {
        return Err(CommandFailure::local_with_hint(
            format!("`{shown}` exists already"),
            "name a new directory",
        ));
    }
    let mut partial = tempfile::Builder::new();
    partial.prefix(".scrap-export.").permissions(fs::Permissions::from_mode(0o700));
    let partial = partial.tempdir_in(target.parent().unwrap_or(&target)).map_err(unwritable)?;
    let work = Export { ctx, grain: &grain, folder: partial.path(), snapshot: OnceLock::new() };
    let written = tokio::select! {
        written = work.write(args.stop) => written,
        () = operation::wait_for_interrupt() => Err(CommandFailure::Interrupted { operations: Vec::new() }),
    };
    if let Some(snapshot) = work.snapshot.get() {
        waiting::remove_snapshot(ctx, name, snapshot).await;
    }
    if written.is_err() && args.stop {
        ctx.print.note(&format!("note: grain {name} may be stopped: scrapctl start {name}"));
    }
    written?;
    rustix::fs::sync();
    fs::rename(partial.path(), &target).map_err(unwritable)?;
    show::text(ctx, &json!({"grain": name, "directory": target.to_string_lossy()}), |_| {
        format!("grain {name} is exported to {shown}\n")
    })?;
    work.note_rest(args.stop);
    ctx.print.note(r#"hint: in this directory: for it in images/*; do docker load -i "$it"; done && docker compose up -d"#);
    Ok(())
}

struct Export<'a> {
    ctx: &'a Ctx,
    grain: &'a GrainView,
    folder: &'a Path,
    /// The snapshot to remove, also after an interrupt.
    snapshot: OnceLock<String>,
}

impl Export<'_> {
    async fn write(&self, stop: bool) -> Result<()> {
        let mut app = self.grain.spec.app().cloned().unwrap_or_default();
        let values = self.secrets(&app).await?;
        let images = self.images(&mut app).await?;
        if stop {
            let call = ApiCall::post(&["grains", self.name(), "stop"]);
            waiting::succeed(self.ctx, vec![self.ctx.client.send_for_json(&call).await?]).await?;
        }
        self.volumes().await?;
        for mount in app.services.values().flat_map(|it| &it.mounts) {
            let place = export::place_of(&app, mount);
            if matches!(mount.kind, MountKind::Volume | MountKind::Folder | MountKind::Project) {
                self.path(&place)?;
            }
            let files = values.files.iter().filter(|(it, _)| {
                mount.kind == MountKind::Project && Path::new(it).starts_with(&mount.source)
            });
            for (source, file) in files {
                // The dataset has the files that services can write. The others belong to the user of their service.
                let path = source.replacen(&mount.source, &place, 1);
                if !self.path(&path)?.exists() {
                    self.put(&path, &export::content(file).unwrap_or_default(), file.mode | 0o444)?;
                }
            }
        }
        self.put(".env", export::dotenv(&values.variables).as_bytes(), 0o600)?;
        let mut file = export::compose_file(&self.grain.spec, &app);
        for (name, archive) in &images {
            if let Some(tag) = self.layer(&app, name, archive).await? {
                let service = &mut file["services"][name];
                service["x-original-image"] = std::mem::replace(&mut service["image"], tag.into());
            }
        }
        self.put("compose.yaml", show::to_yaml(&file)?.as_bytes(), 0o644)
    }

    fn name(&self) -> &str {
        self.grain.metadata.name.as_str()
    }

    fn download(&self, endpoint: &str) -> ApiCall {
        let call = ApiCall::get(&["grains", self.name(), endpoint]);
        let call = call.header("accept", files::accepted_types("-".as_ref()));
        call.with_limit(snapshots::SLOW)
    }

    /// Returns a path in the project, and creates the directories above it.
    fn path(&self, relative: &str) -> Result<PathBuf> {
        let path = self.folder.join(relative);
        if !is_volume_path(relative)
            || path.ancestors().take_while(|it| *it != self.folder).any(Path::is_symlink)
        {
            let message =
                format!("cannot export `/{relative}`: it is mounted, and leads through a link");
            return Err(CommandFailure::local_with_hint(
                message,
                "remove the link with `scrapctl files rm GRAIN:/PATH`",
            ));
        }
        let created = path.parent().map_or(Ok(()), fs::create_dir_all);
        created.map_err(|error| CommandFailure::unwritable(&path, error)).map(|()| path)
    }

    fn put(&self, relative: &str, content: &[u8], mode: u32) -> Result<()> {
        let path = self.path(relative)?;
        let written = File::create_new(&path).and_then(|mut file| {
            file.write_all(content)?;
            file.set_permissions(fs::Permissions::from_mode(mode & 0o777))
        });
        written.map_err(|error| CommandFailure::unwritable(&path, error))
    }

    /// Writes the secrets of the cluster, and returns that of the application.
    async fn secrets(&self, app: &App) -> Result<PrivateValues> {
        let mut values = PrivateValues::default();
        for secret in &self.grain.spec.program().secrets {
            let call = self.download("download").query("path", format!("/run/secrets/{secret}"));
            let read = self.ctx.client.send(&call).await?;
            match app.secret.as_ref() == Some(secret) {
                true => values = read.json()?,
                false => self.put(&format!("{SECRETS}/{secret}"), &read.body, 0o444)?,
            }
        }
        Ok(values)
    }

    /// Writes the images, and adds all volumes that a service gets without naming them to its mounts. Returns the
    /// archive of each service.
    async fn images(&self, app: &mut App) -> Result<BTreeMap<String, PathBuf>> {
        let (mut saved, mut archives) = (BTreeMap::new(), BTreeMap::new());
        for (name, service) in app.services.iter_mut().filter(|it| is_service_name(it.0)) {
            let own = self.path(&format!("images/{name}.tar"))?;
            let path =
                saved.entry((service.image.clone(), service.digest.clone())).or_insert(own.clone());
            if *path == own {
                self.ctx.print.note(&format!("copying the image of {name}"));
                let response =
                    self.ctx.client.open(&self.download("image").query("service", name)).await?;
                files::save_file(response, &own).await?;
            }
            let config = image::configuration(path)
                .map_err(|error| CommandFailure::unreadable(&*path, error))?;
            let declared =
                config["config"]["Volumes"].as_object().into_iter().flat_map(|it| it.keys());
            service.mounts = service.all_mounts(name, declared, &self.grain.spec.program().volumes);
            archives.insert(name.clone(), path.clone());
        }
        Ok(archives)
    }

    /// Adds an image with the writable layer of a service to an archive. Returns its tag, unless the layer is empty.
    async fn layer(&self, app: &App, service: &str, archive: &Path) -> Result<Option<String>> {
        let call = self.download("download").query("path", format!("{LAYERS}/{service}"));
        let call = call.query("snapshot", self.snapshot.get().map_or("", String::as_str));
        let packed = self.path("layer.tar")?;
        match self.ctx.client.open(&call).await {
            Err(failure) if failure.has_code(Code::NotFound) => return Ok(None),
            response => files::save_file(response?, &packed).await?,
        }
        let mounts = app.services.get(service).into_iter().flat_map(|it| &it.mounts);
        let stubs = Vec::from_iter(mounts.map(|it| it.target.as_str()).chain(FILES_OF_RUNTIME));
        let is_stub =
            |path: &Path| stubs.iter().any(|it| Path::new("/").join(path) == Path::new(it));
        let tag = format!("localhost/{}:{service}", self.name());
        let derive = || {
            let (input, layer) = (File::open(&packed)?, tempfile::tempfile_in(self.folder)?);
            fs::remove_file(&packed)?;
            if !to_image_layer(BufReader::new(input), is_stub, BufWriter::new(&layer))? {
                return Ok(None);
            }
            image::derive(archive, &tag, &layer).map(|()| Some(tag.clone()))
        };
        derive().map_err(|error| CommandFailure::unwritable(archive, error))
    }

    /// Writes all volumes from one snapshot.
    async fn volumes(&self) -> Result<()> {
        let Self { ctx, grain, folder, snapshot } = self;
        let snapshot = snapshot.get_or_init(|| format!("export-{}", ctx.clock().now.0));
        waiting::take_snapshot(ctx, &grain.metadata.name, snapshot).await?;
        let spec = waiting::read(ctx, &grain.metadata.name).await?.spec;
        if spec.incoming().is_some() || !Version::of(&grain.spec).is_some_and(|it| it.is_in(&spec))
        {
            let message = format!("grain {} is being updated, or waits for its data", self.name());
            return Err(CommandFailure::local_with_hint(
                message,
                "repeat the command when its services run",
            ));
        }
        ctx.print.note("copying the volumes");
        let call = self.download("download").query("snapshot", snapshot).query("path", "/volumes");
        files::save_folder(ctx, ctx.client.open(&call).await?, &folder.join(VOLUMES)).await
    }

    /// Prints what the project lacks.
    fn note_rest(&self, is_stopped: bool) {
        let (note, spec) =
            (|text: &str| self.ctx.print.note(&format!("note: {text}")), &self.grain.spec);
        for volume in &spec.program().volumes {
            let name = volume.source();
            note(&match volume.name {
                Some(_) => format!(
                    "copy the shared volume into the directory: mkdir -p {SHARED} && scrapctl pull {name}:/ {SHARED}/{name}"
                ),
                None => {
                    format!("make {SHARED}/{name} a link to the directory `{name}` of the nodes")
                }
            });
        }
        if spec.program().ingress.iter().any(|it| export::address_for(it).is_none()) {
            note(
                "ports that only the proxy or some machines could reach are published only on 127.0.0.1",
            );
        }
        if !rustix::process::geteuid().is_root() {
            note("all files belong to you; export as root to keep their owners");
        }
        if spec.program().running && !is_stopped {
            note(
                "the grain still runs, and the project lacks what it writes from now on; `--stop` prevents this",
            );
        }
    }
}
