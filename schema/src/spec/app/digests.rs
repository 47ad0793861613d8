//! Carries the digests of images over to a new spec.

use super::{App, Service};
use crate::image::ImageReference;

impl App {
    /// Gives each service the digest that it has in `present` while it names the same image, so that a tag such as
    /// `latest` never changes by itself. A service that names another image loses this digest.
    pub fn keep_digests(&mut self, present: &Self) {
        self.architecture = self.architecture.take().or_else(|| present.architecture.clone());
        if self.architecture != present.architecture {
            return;
        }
        // `scrapctl update` writes the full name of an image.
        let parse = |it: &Service| it.image.parse::<ImageReference>().ok();
        for (name, service) in &mut self.services {
            let Some(before) = present.services.get(name) else { continue };
            if parse(before) == parse(service)
                && (service.digest.is_none() || service.digest == before.digest)
            {
                service.image.clone_from(&before.image);
                service.digest.clone_from(&before.digest);
                service.architectures.clone_from(&before.architectures);
            } else if parse(before).map(|it| it.as_uploaded()) == parse(service)
                && service.digest.is_none()
            {
                // The project builds this image, so its tag is not pulled any more.
                service.digest.clone_from(&before.digest);
                service.architectures.clone_from(&before.architectures);
            } else if service.digest == before.digest {
                // The user has changed the tag in a manifest that `scrapctl get` has printed.
                service.digest = None;
            }
        }
    }
}
