//! Chooses the images of a change.
//!
//! **Invariant:** only `scrapctl update` gives the data of an image to an older one.

use std::collections::BTreeMap;

use scrap_schema::api::MergeMode;
use scrap_schema::id::Name;
use scrap_schema::image::ImageReference;
use scrap_schema::spec::app::{App, Service};

use super::{Change, Refused, app_of};

type Services = BTreeMap<String, Service>;

/// Returns the image for each service of the project. The running one stays while the files name the same one as
/// before, also for a service that is renamed or added.
pub(super) fn choose(change: &Change<'_>) -> Result<BTreeMap<String, String>, Refused> {
    let Some((present, running)) = change.present.and_then(|it| Some((it, it.app()?))) else {
        return Ok(BTreeMap::new());
    };
    let (mut new, base) = (app_of(change.definition), change.base.map(app_of).unwrap_or_default());
    let mut changed = App::default();
    for (name, service) in &mut new.services {
        let is_new = !running.services.contains_key(name);
        let mut unchanged = base.services.iter().filter(|(other, it)| {
            (is_new || *other == name) && reference(&it.image) == reference(&service.image)
        });
        let Some((other, kept)) = unchanged.find_map(|(it, _)| running.services.get_key_value(it))
        else {
            changed.services.insert(name.clone(), service.clone());
            continue;
        };
        let stays = change.mode != MergeMode::Update
            || is_older(&service.image, (other, &kept.image), &change.earlier);
        if stays && reference(&kept.image) != reference(&service.image) {
            service.image.clone_from(&kept.image);
        }
    }
    if change.mode != MergeMode::Update {
        require_no_older_image(&present.metadata.name, &changed, running, &change.earlier)?;
    }
    Ok(new.services.into_iter().map(|(name, it)| (name, it.image)).collect())
}

/// Checks that no service gets the data of a newer image. `earlier` has had the data before, oldest first.
///
/// # Errors
/// Refuses the first service with an older image.
pub fn require_no_older_image(
    grain: &Name,
    new: &App,
    running: &App,
    earlier: &[&Services],
) -> Result<(), Refused> {
    for (name, Service { image, .. }) in &new.services {
        // A service that is gone can have been renamed to this one.
        let is_predecessor = |other: &String| {
            other == name
                || !running.services.contains_key(name) && !new.services.contains_key(other)
        };
        let mut predecessors = running.services.iter().filter(|(other, _)| is_predecessor(other));
        let Some((other, newer)) =
            predecessors.find(|(other, it)| is_older(image, (other, &it.image), earlier))
        else {
            continue;
        };
        let command = match reference(image).filter(|it| it.digest.is_none()).and_then(|it| it.tag)
        {
            Some(tag) => format!("`scrapctl update {grain} --service {other} --to {tag}`"),
            None => format!("`scrapctl update {grain} -f FILE`"),
        };
        return Err(Refused {
            message: format!(
                "service {name} of grain {grain} would run {image} with the data of the newer {}",
                newer.image
            ),
            hint: format!(
                "write the newer image into the file, or first go back: together with the data by \
                 `scrapctl update {grain} --undo`, or with the present data by {command}"
            ),
        });
    }
    Ok(())
}

fn reference(image: &str) -> Option<ImageReference> {
    image.parse().ok()
}

/// Returns the last part of the repository of an image, which stays when it moves to another registry.
pub(super) fn program(image: &str) -> String {
    let repository = reference(image).map(|it| it.repository).unwrap_or_default();
    repository.rsplit('/').next().unwrap_or_default().to_owned()
}

/// Returns the version with which a tag begins, such as 1, 2 for `v1.2-alpine`. `latest` has an empty one.
fn version(image: &str) -> Option<Vec<u64>> {
    let ImageReference { tag, digest, .. } = reference(image)?;
    let tag = tag?;
    if tag == "latest" && digest.is_none() {
        return Some(Vec::new());
    }
    let numbers = tag.trim_start_matches('v').split(['-', '_']).next()?.split('.');
    numbers.map(|it| it.parse().ok()).collect()
}

/// Returns whether an image is older than the one that a service runs: by its tag, or else because it ran first.
fn is_older(image: &str, (service, running): (&String, &str), earlier: &[&Services]) -> bool {
    if program(image) != program(running) {
        return false;
    }
    if let Some((new, old)) = version(image).zip(version(running)) {
        match new.iter().zip(&old).find(|(new, old)| new != old) {
            Some((new, old)) => return new < old,
            // A tag such as `16` has the newest image of `16.x`.
            None if new.len() < old.len() => return false,
            None => (),
        }
    }
    let first_run = |image: &str| {
        let has_it = |it: &Service| reference(&it.image) == reference(image);
        let position = earlier.iter().position(|it| it.get(service).is_some_and(has_it));
        position.unwrap_or(earlier.len())
    };
    first_run(image) < first_run(running)
}
