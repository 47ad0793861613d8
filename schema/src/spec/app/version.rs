//! The part of a spec that an update changes, and that goes back together with the data.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{App, AppNetwork, Incoming, RestartPolicy, Service};
use crate::api::ImageView;
use crate::id::Name;
use crate::image::ImageReference;
use crate::spec::{Cidr, GrainSpec, Health, Ingress, Program, Protocol, Workload};

/// A version of an application.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// The services with their images.
    pub services: BTreeMap<String, Service>,
    /// The secret with their variables and files.
    pub secret: Option<Name>,
    /// Their network.
    pub subnet: Option<Cidr>,
    /// Their separate networks.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub networks: BTreeMap<String, AppNetwork>,
    /// The data that it waits for. A snapshot with a part of them has this version, so it starts no service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incoming: Option<Incoming>,
    /// The rules for its ports. They replace those of a version that publishes other ports.
    pub ingress: Vec<Ingress>,
    /// Its health check, under the same condition.
    pub health: Option<Health>,
}

impl Version {
    /// Returns the version in a spec, if it is that of an application.
    #[must_use]
    pub fn of(spec: &GrainSpec) -> Option<Self> {
        let App { services, secret, subnet, networks, incoming, .. } = spec.app().cloned()?;
        let Program { ingress, health, .. } = spec.program().clone();
        Some(Self { services, secret, subnet, networks, incoming, ingress, health })
    }

    /// Returns whether a spec runs this version.
    #[must_use]
    pub fn is_in(&self, spec: &GrainSpec) -> bool {
        spec.app().is_some_and(|app| {
            (&app.services, &app.secret, app.subnet) == (&self.services, &self.secret, self.subnet)
                && (&app.networks, &app.incoming) == (&self.networks, &self.incoming)
        })
    }

    /// Returns the spec with this version, and with all its other settings.
    #[must_use]
    pub fn applied_to(&self, mut spec: GrainSpec) -> GrainSpec {
        let Workload::Application { app, program } = &mut spec.workload else { return spec };
        if published(&app.services) != published(&self.services) {
            program.health.clone_from(&self.health);
            if program.network.is_some() {
                program.ingress.clone_from(&self.ingress);
            }
        }
        let (before, named) = (named_secrets(&app.services), named_secrets(&self.services));
        if app.secret != self.secret || before != named {
            let replaced = [&app.secret, &self.secret].map(Option::as_ref);
            program.secrets.retain(|name| {
                !replaced.contains(&Some(name)) && !before.contains(name) && !named.contains(name)
            });
            program.secrets.extend(named.into_iter().chain(self.secret.clone()));
        }
        app.services.clone_from(&self.services);
        app.networks.clone_from(&self.networks);
        app.incoming.clone_from(&self.incoming);
        (app.secret, app.subnet) = (self.secret.clone(), self.subnet);
        spec
    }

    /// Returns the digests of its images.
    #[must_use]
    pub fn digests(&self) -> BTreeSet<String> {
        self.services.values().filter_map(|service| service.digest.clone()).collect()
    }
}

impl App {
    /// Returns the registries of its images. An uploaded image has none.
    #[must_use]
    pub fn registries(&self) -> BTreeSet<String> {
        let images = self.services.values().filter_map(|it| it.image.parse().ok());
        images.map(|it: ImageReference| it.registry).filter(|it| it != "localhost").collect()
    }
}

impl GrainSpec {
    /// Returns the data for which the services of an application wait.
    #[must_use]
    pub fn incoming(&self) -> Option<&Incoming> {
        self.app()?.incoming.as_ref()
    }
}

impl Service {
    /// Returns whether its exit status, a TCP port or a health check of the spec shows that it works.
    #[must_use]
    pub fn is_checked(&self) -> bool {
        self.restart == RestartPolicy::Never
            || self.ports.iter().any(|it| it.protocol == Protocol::Tcp)
            || self.health.iter().flat_map(|it| &it.command).any(|it| !it.is_empty())
    }

    /// Returns the tag from which a newer image can come. `None`: the image was uploaded, or is named by its digest.
    #[must_use]
    pub fn moving_tag(&self) -> Option<ImageReference> {
        let image: ImageReference = self.image.parse().ok()?;
        (image.digest.is_none() && image.registry != "localhost").then_some(image)
    }

    /// Lets the service run an image that a node has pulled.
    pub fn pin(&mut self, image: ImageView) {
        let digest = Some(image.digest.to_string());
        if self.digest != digest {
            (self.digest, self.architectures) = (digest, image.architectures);
        }
    }
}

pub(super) fn published(services: &BTreeMap<String, Service>) -> BTreeSet<(Protocol, u16)> {
    services.values().flat_map(|it| &it.ports).map(|it| (it.protocol, it.port)).collect()
}

/// Returns the secrets of the cluster that services name. They enter and leave the spec together with their version.
#[must_use]
pub fn named_secrets(services: &BTreeMap<String, Service>) -> BTreeSet<Name> {
    services.values().flat_map(|it| &it.secrets).cloned().collect()
}
