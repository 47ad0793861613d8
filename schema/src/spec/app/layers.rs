//! The places of what services write outside of their volumes (`docs/decisions/0055-writable-layers.md`).

/// The directory of a grain with the writable layer of each service, by the name of the service.
pub const LAYERS: &str = "/layers";

/// The directories of a layer that can have its files: the upper directory of an overlay, or a copy of the image.
pub const LAYER_FILES: [&str; 2] = ["upper", "copy"];

/// The directory below `/volumes` to which `import` copies the writable layers of Docker, each as `SERVICE.tar`. The
/// first start unpacks and removes them.
pub const IMPORTED_LAYERS: &str = ".layers";

/// The directories for caches and temporary files. Their content stays on the node, and is not imported.
pub const TEMPORARY_DIRECTORIES: [&str; 7] =
    ["/cache", "/run", "/tmp", "/transcode", "/var/cache", "/var/run", "/var/tmp"];
