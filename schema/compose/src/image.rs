//! Chooses the image of a service.
//!
//! **Invariant:** an image that the project builds, or must not pull, gets a name that no registry has. A stranger can
//! publish an image under its own name, and would get the project's passwords.

use scrap_schema::image::ImageReference;

use crate::Reader;
use crate::yaml::Node;

const PUSH: &str = "push the image to a registry of your own, name it in `image`, and remove `build` and \
    `pull_policy`. Or run `scrapctl import` on a Docker host that runs the project";

impl Reader<'_> {
    /// Records the names of the images that services and jobs build, because other services can use them, too.
    pub(crate) fn find_built_images(&mut self, root: &Node) {
        let sections = ["services", "jobs"].into_iter().filter_map(|it| root.get(it));
        for (name, node) in sections.flat_map(Node::entries) {
            let Some(build) = node.get("build").filter(|_| self.is_pulled(node) != Some(true))
            else {
                continue;
            };
            let project = self.state.variables.get("COMPOSE_PROJECT_NAME").cloned();
            let defaults = ["-", "_"]
                .map(|it| format!("{}{it}{name}", project.as_deref().unwrap_or_default()));
            let mut names = self.string(node, "image").map_or(defaults.to_vec(), |it| vec![it]);
            names.extend(self.strings(build, "tags").into_iter().map(|it| it.0));
            self.state.built.extend(names.iter().filter_map(|it| it.parse().ok()));
        }
    }

    /// Returns whether `pull_policy` asks for the image of a registry, if the service has this key.
    fn is_pulled(&mut self, node: &Node) -> Option<bool> {
        self.parsed(node.get("pull_policy"), ("a pull policy", "missing"), |it| match it {
            "never" | "build" => Some(false),
            "always" | "missing" | "if_not_present" | "refresh" | "daily" | "weekly" => Some(true),
            _ => it.starts_with("every_").then_some(true),
        })
    }

    pub(crate) fn image(&mut self, node: &Node) -> Option<String> {
        let Some(image) = node.get("image") else {
            let Some(build) = node.get("build") else {
                self.refuse(node, "`image` is missing", "add a line such as `image: redis:7`");
                return None;
            };
            return self.keep_image(build, self.uploaded_image());
        };
        let text = self.text(image)?.plain();
        let parsed = text.parse::<ImageReference>().map_err(|error| {
            let hint = "write for example `docker.io/library/redis:7`";
            self.invalid(image, &error.to_string(), hint);
        });
        let named = parsed.ok()?;
        let is_pulled = self.is_pulled(node).unwrap_or(!self.state.built.contains(&named));
        if is_pulled || named.digest.is_some() {
            self.unused(node, "", "build pull_policy");
            return Some(named.to_string());
        }
        let uploaded = named.as_uploaded();
        let present = self.present.and_then(|app| app.services.get(&self.state.service));
        let has_it = present.is_some_and(|it| match it.digest {
            Some(_) => {
                it.image.parse().is_ok_and(|it: ImageReference| it == named || it == uploaded)
            }
            // `import` uploads the image of the container.
            None => self.uploaded_image().is_some(),
        });
        let at = node.get("build").or(node.get("pull_policy")).unwrap_or(image);
        self.keep_image(at, has_it.then(|| uploaded.to_string()))
    }

    /// Returns the image that the grain has for a service that must not pull one. Refuses the service if there is none.
    fn keep_image(&mut self, at: &Node, image: Option<String>) -> Option<String> {
        match image {
            Some(_) => self.note(at, "keeps its image, which is neither built nor pulled", PUSH),
            None => {
                self.refuse(at, "SCRAP does not build images, and pulls none in their place", PUSH)
            }
        }
        image
    }
}
