//! Checks the section `[dashboard]`, and the catalogue that the dashboard searches.

use rustls::pki_types::DnsName;
use scrap_wire::catalogue::{DEFAULT_SOURCE, Source};

use super::fault::Faults;
use super::file::DashboardSection;
use super::types::DashboardConfig;

/// Returns the certificate for browsers, or `None` if the section is empty or invalid.
pub(super) fn dashboard(
    section: &DashboardSection,
    faults: &mut Faults<'_>,
) -> Option<DashboardConfig> {
    if *section == DashboardSection::default() {
        return None;
    }
    let hint = "the host name in the certificate, such as \"scrap.example.org\"";
    let name = faults.require("/dashboard/name", section.name.clone(), hint);
    if let Some(name) = name.as_deref().filter(|name| DnsName::try_from(*name).is_err()) {
        faults.add("/dashboard/name", format!("`{name}` is not a host name"), hint);
    }
    let mut file = |key, path: &Option<_>| {
        faults.require_absolute(key, path.as_ref());
        faults.require(key, path.clone(), "the path of a PEM file")
    };
    let certificate = file("/dashboard/certificate", &section.certificate);
    let key = file("/dashboard/key", &section.key);
    Some(DashboardConfig { name: name?, certificate: certificate?, key: key? })
}

/// Returns the location of the catalogue, or `None` if it is invalid.
pub(super) fn catalogue(text: Option<&str>, faults: &mut Faults<'_>) -> Option<Source> {
    let source = text.unwrap_or(DEFAULT_SOURCE).parse::<Source>();
    if let Ok(Source::Directory(path)) = &source {
        faults.require_absolute("/catalogue", Some(path));
    }
    let hint = "such as \"https://apps.example.org\" or \"/srv/catalogue\"";
    source.map_err(|reason| faults.add("/catalogue", reason.to_owned(), hint)).ok()
}
