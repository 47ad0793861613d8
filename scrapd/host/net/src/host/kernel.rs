//! Changes network settings below `/proc/sys`. Changes only those of single interfaces, and the global IPv6 switches
//! that have no alternative. Writes the original values to a file first.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use scrap_host_os::files::{ignore_not_found, read_json};

use crate::error::{NetError, NetProblem};
use crate::interfaces::Interfaces;
use crate::is_grain_interface;

/// Directory of the settings.
const ROOT: &str = "/proc/sys/net";
/// IPv6 packets are forwarded only if this is on. Changing it changes every interface.
const FORWARD6: &str = "ipv6/conf/all/forwarding";
/// Follows [`FORWARD6`], except when SCRAP sets that.
const DEFAULT_FORWARD6: &str = "ipv6/conf/default/forwarding";
/// Turns on IPv4 forwarding for all interfaces. SCRAP never changes it.
const FORWARD4: &str = "ipv4/conf/all/forwarding";

/// The settings, and the file with the original values.
#[derive(Debug)]
pub(super) struct Kernel {
    root: PathBuf,
    backup: PathBuf,
}

/// Path below [`ROOT`], and value.
pub(super) type Setting = (String, &'static str);

impl Kernel {
    /// Uses the settings in the network namespace of this process. `memory` is the file for the original values.
    pub(super) fn new(backup: &Path) -> Self {
        Self { root: ROOT.into(), backup: backup.to_owned() }
    }

    /// Returns whether this machine supports IPv6.
    pub(super) fn has_v6(&self) -> bool {
        self.root.join("ipv6/conf/all").is_dir()
    }

    /// Returns whether this machine also forwards IPv4 packets that do not belong to grains: another program has turned
    /// on forwarding, for all interfaces or for one.
    pub(super) fn is_router4(&self, interfaces: &Interfaces) -> Result<bool, NetError> {
        let set_by_scrap = self.original_values()?;
        let others = interfaces.all.keys().filter(|name| !is_grain_interface(name));
        let mut paths = others.map(|name| format!("ipv4/conf/{name}/forwarding"));
        Ok(self.is_on(FORWARD4)
            || paths.any(|path| self.is_on(&path) && !set_by_scrap.contains_key(&path)))
    }

    /// Returns whether this machine also forwards IPv6 packets that do not belong to grains. The global switch is on
    /// for grains anyway. But an operator who turns it on also changes the default for new interfaces, which SCRAP
    /// resets.
    pub(super) fn is_router6(&self) -> Result<bool, NetError> {
        let set_by_scrap = self.original_values()?.contains_key(FORWARD6);
        Ok(self.is_on(DEFAULT_FORWARD6) || (self.is_on(FORWARD6) && !set_by_scrap))
    }

    fn is_on(&self, path: &str) -> bool {
        self.get(path).is_some_and(|value| value != "0")
    }

    fn get(&self, path: &str) -> Option<String> {
        fs::read_to_string(self.root.join(path)).ok().map(|text| text.trim().to_owned())
    }

    fn set(&self, path: &str, value: &str) -> Result<(), NetError> {
        let path = self.root.join(path);
        fs::write(&path, value).map_err(|source| NetError::Kernel {
            path,
            value: value.to_owned(),
            source,
        })
    }

    /// Sets all settings that differ. Ignores those of interfaces that do not exist any more.
    pub(super) fn apply(&self, required: &[Setting]) -> Result<(), NetError> {
        if required.iter().any(|(path, _)| path == FORWARD6) {
            self.keep_learned_routes()?;
            if self.get(FORWARD6).as_deref() == Some("0") {
                self.enable_forwarding6(required)?;
            }
        }
        let different: Vec<&Setting> = required
            .iter()
            .filter(|(path, value)| self.get(path).is_some_and(|is| is != *value))
            .collect();
        self.save_original_values(different.iter().map(|(path, _)| path.as_str()))?;
        different.into_iter().try_for_each(|(path, value)| self.set(path, value))
    }

    /// Returns all settings that differ.
    pub(super) fn find_problems(&self, required: &[Setting]) -> Vec<NetProblem> {
        let different = required.iter().filter_map(|(path, value)| {
            let is = self.get(path).filter(|is| is != value)?;
            let path = format!("net/{path}");
            Some(NetProblem::Kernel { path, is, should: (*value).to_owned() })
        });
        different.collect()
    }

    /// Returns whether no interface would lose routes that it has learned. See [`Self::keep_learned_routes`].
    pub(super) fn keeps_learned_routes(&self) -> bool {
        !self.has_v6() || self.learning_interfaces().is_ok_and(|learning| learning.is_empty())
    }

    /// Lets all interfaces that learn routes accept router advertisements even while they forward. Otherwise the kernel
    /// deletes their default routes when a program turns on forwarding for any interface. LXC does this at every start
    /// of a grain.
    fn keep_learned_routes(&self) -> Result<(), NetError> {
        let learning = self.learning_interfaces()?;
        self.save_original_values(learning.iter().map(String::as_str))?;
        for path in &learning {
            match self.set(path, "2") {
                Err(error) if self.get(path).is_some() => return Err(error),
                // The interface has disappeared meanwhile.
                Ok(()) | Err(_) => (),
            }
        }
        Ok(())
    }

    /// Returns the settings `accept_ra` of the interfaces that learn routes only while they do not forward.
    fn learning_interfaces(&self) -> Result<Vec<String>, NetError> {
        let before = self.original_values()?;
        let mut learning = Vec::new();
        // The interfaces of grains must not inherit the changed value.
        for name in self.interfaces6()?.iter().filter(|name| name.as_str() != "default") {
            let (accepts, forwards) = (accept_ra(name), forwarding(name));
            // The uplink learned routes until SCRAP turned on forwarding for it.
            let original = before.get(&forwards).cloned().or_else(|| self.get(&forwards));
            if self.get(&accepts).as_deref() == Some("1") && original.as_deref() == Some("0") {
                learning.push(accepts);
            }
        }
        Ok(learning)
    }

    /// Turns on the global forwarding switch, and restores the settings of other interfaces that this changes.
    fn enable_forwarding6(&self, required: &[Setting]) -> Result<(), NetError> {
        let paths: Vec<String> = self.interfaces6()?.iter().map(|name| forwarding(name)).collect();
        let present: Vec<(&String, String)> =
            paths.iter().filter_map(|path| Some((path, self.get(path)?))).collect();
        self.save_original_values(paths.iter().map(String::as_str).chain([FORWARD6]))?;
        self.set(FORWARD6, "1")?;
        let is_required = |path: &String| required.iter().any(|(other, _)| other == path);
        let mut others = present.iter().filter(|(path, _)| !is_required(path));
        others.try_for_each(|(path, value)| self.set(path, value))
    }

    /// Returns the names below `conf`, except for `all` and the interfaces of grains.
    fn interfaces6(&self) -> Result<BTreeSet<String>, NetError> {
        let path = self.root.join("ipv6/conf");
        let failed =
            |source| NetError::Kernel { path: path.clone(), value: "1".to_owned(), source };
        let entries = fs::read_dir(&path).map_err(failed)?;
        let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        Ok(names.filter(|name| name != "all" && !is_grain_interface(name)).collect())
    }

    /// Restores the original values, except for those that another program has changed or needs by now.
    pub(super) fn restore(&self) -> Result<(), NetError> {
        let mut values = self.original_values()?;
        let (router4, router6) = (self.is_on(FORWARD4), self.is_on(DEFAULT_FORWARD6));
        values.retain(|path, _| match path.rsplit('/').next() {
            Some("forwarding") if path.starts_with("ipv4/") => !router4,
            Some("forwarding") => !router6,
            Some("accept_ra") => !router6 && self.get(path).as_deref() == Some("2"),
            Some("proxy_delay") => !self.is_on(path),
            _ => true,
        });
        if values.contains_key(FORWARD6) {
            // The global switch also changes interfaces that other programs have created since.
            for path in self.interfaces6()?.iter().map(|name| forwarding(name)) {
                if let Some(present) = self.get(&path) {
                    values.entry(path).or_insert(present);
                }
            }
        }
        let mut ordered: Vec<(&String, &String)> = values.iter().collect();
        ordered.sort_by_key(|(path, _)| match path.as_str() {
            // Changes the other ones.
            FORWARD6 => 0,
            // Protects learned routes until all other values are restored.
            path if path.ends_with("/accept_ra") => 2,
            _ => 1,
        });
        for (path, value) in ordered {
            if self.get(path).is_some_and(|is| is != *value) {
                self.set(path, value)?;
            }
        }
        ignore_not_found(fs::remove_file(&self.backup)).map_err(|error| self.backup_error(error))
    }

    fn backup_error(&self, source: io::Error) -> NetError {
        NetError::Memory { path: self.backup.clone(), source }
    }

    /// Saves the present values, unless the original ones are known already. Skips the interfaces of grains, which are
    /// temporary.
    fn save_original_values<'a>(
        &self,
        paths: impl Iterator<Item = &'a str>,
    ) -> Result<(), NetError> {
        let mut before = self.original_values()?;
        let saved_count = before.len();
        for path in paths.filter(|path| !path.split('/').any(is_grain_interface)) {
            if !before.contains_key(path)
                && let Some(value) = self.get(path)
            {
                before.insert(path.to_owned(), value);
            }
        }
        if before.len() == saved_count {
            return Ok(());
        }
        // An interface that is created again has the default settings.
        before.retain(|path, _| self.root.join(path).exists());
        let text = serde_json::to_vec_pretty(&before).map_err(io::Error::from);
        let new = self.backup.with_extension("new");
        text.and_then(|text| fs::write(&new, text))
            .and_then(|()| fs::rename(&new, &self.backup))
            .map_err(|error| self.backup_error(error))
    }

    fn original_values(&self) -> Result<BTreeMap<String, String>, NetError> {
        let stored = read_json(&self.backup).map_err(|error| self.backup_error(error))?;
        Ok(stored.unwrap_or_default())
    }
}

/// Returns the path of the setting that makes an interface forward IPv6 packets.
fn forwarding(interface: &str) -> String {
    format!("ipv6/conf/{interface}/forwarding")
}

/// Returns the path of the setting that makes an interface learn from router advertisements: 0 never, 1 unless it
/// forwards, 2 always.
fn accept_ra(interface: &str) -> String {
    format!("ipv6/conf/{interface}/accept_ra")
}

/// Returns the settings with which the node answers for grains on its uplinks and forwards packets to them.
pub(super) fn uplink_settings(uplinks: &[&str], v6: bool) -> Vec<Setting> {
    let mut all = Vec::new();
    if v6 {
        all.extend([
            (FORWARD6.to_owned(), "1"),
            // The node answers only for listed addresses. Without this setting it ignores requests that are sent to the
            // address itself.
            ("ipv6/conf/all/proxy_ndp".to_owned(), "1"),
        ]);
    }
    for uplink in uplinks {
        all.extend([
            (format!("ipv4/conf/{uplink}/forwarding"), "1"),
            // Otherwise answers for other addresses are delayed by up to 0.8 seconds.
            (format!("ipv4/neigh/{uplink}/proxy_delay"), "0"),
        ]);
        if v6 {
            all.extend([
                (format!("ipv6/conf/{uplink}/proxy_ndp"), "1"),
                (forwarding(uplink), "1"),
                (format!("ipv6/neigh/{uplink}/proxy_delay"), "0"),
            ]);
        }
    }
    all
}

/// Returns the settings for a grain's interface on the host. They prevent packets of the grain from changing the
/// configuration of this machine. With `asks_lan`, this node answers the ARP requests of the grain for other
/// machines.
pub(super) fn grain_settings(interface: &str, v6: bool, asks_lan: bool) -> Vec<Setting> {
    let mut all = vec![
        (format!("ipv4/conf/{interface}/rp_filter"), "1"),
        (format!("ipv4/conf/{interface}/accept_redirects"), "0"),
        (format!("ipv4/conf/{interface}/secure_redirects"), "0"),
        (format!("ipv4/conf/{interface}/send_redirects"), "0"),
        (format!("ipv4/conf/{interface}/accept_source_route"), "0"),
        (format!("ipv4/conf/{interface}/forwarding"), "1"),
    ];
    if asks_lan {
        all.extend([
            (format!("ipv4/conf/{interface}/proxy_arp"), "1"),
            (format!("ipv4/neigh/{interface}/proxy_delay"), "0"),
        ]);
    }
    if v6 {
        all.extend([
            (accept_ra(interface), "0"),
            (format!("ipv6/conf/{interface}/accept_redirects"), "0"),
            (format!("ipv6/conf/{interface}/accept_source_route"), "-1"),
            (forwarding(interface), "1"),
            (format!("ipv6/neigh/{interface}/proxy_delay"), "0"),
        ]);
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates the settings with files, without the effect of the global switch on the others.
    struct Bench {
        _folder: tempfile::TempDir,
        kernel: Kernel,
    }

    fn bench(settings: &[(&str, &str)]) -> Bench {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().join("net");
        for (path, value) in settings {
            let path = root.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{value}\n")).unwrap();
        }
        let backup = folder.path().join("memory");
        Bench { _folder: folder, kernel: Kernel { root, backup } }
    }

    const HOST: [(&str, &str); 8] = [
        ("ipv4/conf/eth0/forwarding", "0"),
        ("ipv4/neigh/eth0/proxy_delay", "80"),
        ("ipv6/conf/all/forwarding", "0"),
        ("ipv6/conf/default/forwarding", "0"),
        ("ipv6/conf/eth0/forwarding", "0"),
        ("ipv6/conf/eth0/accept_ra", "1"),
        ("ipv6/conf/eth1/accept_ra", "1"),
        ("ipv6/conf/eth1/forwarding", "0"),
    ];

    #[test]
    fn settings_are_restored_even_after_restart() {
        let bench = bench(&HOST);
        let wanted = uplink_settings(&["eth0"], true);
        bench.kernel.apply(&wanted).unwrap();
        assert_eq!(bench.kernel.find_problems(&wanted).len(), 0);
        assert!(!bench.kernel.is_router6().unwrap(), "the node must forward only for grains");
        let again = Kernel { root: bench.kernel.root.clone(), backup: bench.kernel.backup.clone() };
        again.apply(&wanted).unwrap();
        again.restore().unwrap();
        for (path, value) in HOST {
            assert_eq!(again.get(path).as_deref(), Some(value), "{path}");
        }
        assert!(!again.backup.exists());
        again.restore().unwrap();
    }

    #[test]
    fn interfaces_that_learn_routes_keep_learning() {
        // Present and original value of `forwarding`, and `accept_ra` before and after.
        for (present, original, before, after) in [
            ("0", None, "1", "2"),
            ("0", None, "2", "2"),
            ("0", None, "0", "0"),
            ("1", None, "1", "1"),
            ("1", Some("0"), "1", "2"),
        ] {
            let (forwards, accepts) = (forwarding("eth1"), accept_ra("eth1"));
            let bench = bench(&[
                (FORWARD6, "1"),
                ("ipv6/conf/default/accept_ra", "1"),
                ("ipv6/conf/default/forwarding", "0"),
                (forwards.as_str(), present),
                (accepts.as_str(), before),
            ]);
            let originals: BTreeMap<&str, &str> =
                original.into_iter().map(|value| (forwards.as_str(), value)).collect();
            fs::write(&bench.kernel.backup, serde_json::to_vec(&originals).unwrap()).unwrap();
            assert_eq!(bench.kernel.keeps_learned_routes(), before == after);
            bench.kernel.apply(&uplink_settings(&["eth0"], true)).unwrap();
            assert_eq!(bench.kernel.get(&accepts).unwrap(), after, "{present} {original:?}");
            assert_eq!(bench.kernel.get("ipv6/conf/default/accept_ra").unwrap(), "1");
            assert!(bench.kernel.keeps_learned_routes());
            bench.kernel.restore().unwrap();
            assert_eq!(bench.kernel.get(&accepts).unwrap(), before);
        }
    }

    #[test]
    fn restore_keeps_forwarding_enabled_on_router() {
        let mut settings = HOST;
        (settings[2].1, settings[3].1) = ("1", "1");
        let bench = bench(&settings);
        bench.kernel.apply(&uplink_settings(&["eth0"], true)).unwrap();
        assert!(bench.kernel.is_router6().unwrap());
        bench.kernel.restore().unwrap();
        assert_eq!(bench.kernel.get(FORWARD6).unwrap(), "1");
    }

    #[test]
    fn interfaces_of_grains_are_not_remembered() {
        let path = "ipv4/conf/scr000000000001/rp_filter";
        let bench = bench(&[(path, "0")]);
        let wanted = grain_settings("scr000000000001", true, true);
        assert_eq!(bench.kernel.find_problems(&wanted).len(), 1);
        bench.kernel.apply(&wanted).unwrap();
        assert_eq!(bench.kernel.get(path).unwrap(), "1");
        assert!(!bench.kernel.backup.exists());
    }

    #[test]
    fn arrange_reports_a_damaged_backup_file() {
        let bench = bench(&HOST);
        fs::write(&bench.kernel.backup, "{").unwrap();
        let error = bench.kernel.apply(&uplink_settings(&["eth0"], true)).unwrap_err();
        assert!(error.to_string().contains("contains the original kernel settings"), "{error}");
        assert_eq!(
            bench.kernel.get("ipv4/conf/eth0/forwarding").unwrap(),
            "0",
            "no setting must be changed"
        );
    }
}
