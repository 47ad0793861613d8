//! Lists the devices and directories of this machine that grains can request. Reads `/sys` and `/dev`; FreeBSD has only
//! the latter.
//!
//! **Invariant:** a device that gives access to the disks, the input, the network or the console of the node is refused,
//! also if the configuration names it.
//!
//! **Never:** open a device.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{major, minor};
use scrap_schema::id::Name;
use scrap_schema::node::{DeviceKind, NodeDevice};
use scrap_schema::spec::{GPUS, UsbId, is_plain_path};

/// The classes of the kernel whose devices the configuration may name.
const HARMLESS_CLASSES: [&str; 10] =
    ["accel", "apex", "drm", "dvb", "gpio", "kfd", "sound", "spidev", "tty", "video4linux"];
/// The beginnings of the names of further such devices: those without a class of their own, and those of FreeBSD.
const HARMLESS_NAMES: [&str; 9] =
    ["pts/", "kvm", "net/tun", "fuse", "nvidia", "cua", "dsp", "video", "dri/"];

/// ALSA needs several files of this folder, so the configuration can name it as a whole.
pub const SOUND: &str = "/dev/snd";
/// The numbers of a Coral accelerator, before and after a program has loaded its firmware.
const CORAL: [(u16, u16); 2] = [(0x1a6e, 0x089a), (0x18d1, 0x9302)];

/// A machine, by the folders in which its kernel describes the devices.
#[derive(Debug, Clone)]
pub struct DeviceTree {
    /// Usually `/sys`.
    pub sys: PathBuf,
    /// Usually `/dev`.
    pub dev: PathBuf,
}

impl Default for DeviceTree {
    fn default() -> Self {
        Self { sys: "/sys".into(), dev: "/dev".into() }
    }
}

/// Returns the names in a folder, in order. A missing folder has none.
fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut names: Vec<String> =
        entries.filter_map(|it| it.file_name().into_string().ok()).collect();
    names.sort();
    names
}

/// Returns an attribute without control characters, because a device chooses its own texts.
fn read(folder: &Path, name: &str) -> String {
    let text = fs::read_to_string(folder.join(name)).unwrap_or_default();
    text.trim().chars().filter(|it| !it.is_control()).take(64).collect()
}

fn device(kind: DeviceKind, files: Vec<String>) -> NodeDevice {
    NodeDevice { kind, files, usb: None, name: None, description: String::new(), refused: None }
}

/// Lists a USB device that changes its numbers under each of them, so that its grain keeps it.
fn with_all_numbers(device: NodeDevice) -> Vec<NodeDevice> {
    let Some(id) = device.usb.as_ref().filter(|it| CORAL.contains(&(it.vendor, it.product))) else {
        return vec![device];
    };
    let id = |(vendor, product)| Some(UsbId { vendor, product, ..id.clone() });
    CORAL.map(|numbers| NodeDevice { usb: id(numbers), ..device.clone() }).into()
}

impl DeviceTree {
    /// Returns the devices, with those that the configuration names.
    #[must_use]
    pub fn scan(&self, named: &BTreeMap<Name, PathBuf>) -> Vec<NodeDevice> {
        let usb = names(&self.sys.join("bus/usb/devices")).into_iter();
        let mut all: Vec<NodeDevice> =
            usb.filter_map(|port| self.usb(&port)).flat_map(with_all_numbers).collect();
        for name in names(&self.dev).into_iter().filter(|name| self.is_port(name)) {
            let path = format!("/dev/{name}");
            if all.iter().all(|it| !it.files.contains(&path)) {
                all.push(NodeDevice {
                    refused: self.refusal(&name),
                    ..device(DeviceKind::Serial, vec![path])
                });
            }
        }
        for name in names(&self.dev.join("serial/by-id")) {
            let link = format!("/dev/serial/by-id/{name}");
            if let Some(found) =
                self.find_or_add(&mut all, &self.dev.join("serial/by-id").join(name))
            {
                found.files.extend(is_plain_path(&link).then_some(link));
            }
        }
        let gpus = names(&self.dev.join("dri")).into_iter();
        let gpus = gpus.filter(|name| name.starts_with("card") || name.starts_with("render"));
        let gpus: Vec<String> = gpus.map(|name| format!("{GPUS}/{name}")).collect();
        all.extend(
            (!gpus.is_empty())
                .then(|| device(DeviceKind::Gpu, [vec![GPUS.to_owned()], gpus].concat())),
        );
        for name in ["net/tun", "fuse"].into_iter().filter(|name| self.dev.join(name).exists()) {
            all.push(device(DeviceKind::Other, vec![format!("/dev/{name}")]));
        }
        self.add_named(&mut all, named);
        all
    }

    /// Adds the devices that the configuration names, as far as they exist.
    pub fn add_named(&self, all: &mut Vec<NodeDevice>, named: &BTreeMap<Name, PathBuf>) {
        let sound = self.dev.join("snd");
        for (name, path) in named {
            if *path == sound && sound.is_dir() {
                let files = names(&sound).into_iter().filter(|it| !sound.join(it).is_dir());
                let files = files.filter(|it| self.refusal(&format!("snd/{it}")).is_none());
                let files =
                    [SOUND.to_owned()].into_iter().chain(files.map(|it| format!("{SOUND}/{it}")));
                all.push(NodeDevice {
                    name: Some(name.clone()),
                    ..device(DeviceKind::Other, files.collect())
                });
            } else if let Some(found) = self.find_or_add(all, path) {
                found.name = Some(name.clone());
            }
        }
    }

    /// Returns the device to which a path leads, and adds it if it is new.
    fn find_or_add<'a>(
        &self,
        all: &'a mut Vec<NodeDevice>,
        path: &Path,
    ) -> Option<&'a mut NodeDevice> {
        let real = fs::canonicalize(path).ok()?;
        let name = real.strip_prefix(&self.dev).ok()?.to_str()?;
        let path = format!("/dev/{name}");
        let is_folder = |it: &NodeDevice| it.files.iter().any(|file| file == GPUS || file == SOUND);
        let is_it = |it: &NodeDevice| !is_folder(it) && it.files.contains(&path);
        if !all.iter().any(is_it) {
            let is_port = ["pts/", "tty", "cua"].iter().any(|it| name.starts_with(it));
            let kind = if is_port { DeviceKind::Serial } else { DeviceKind::Other };
            all.push(NodeDevice {
                refused: self.refusal(name),
                ..device(kind, vec![path.clone()])
            });
        }
        all.iter_mut().find(|it| is_it(it))
    }

    /// Returns whether an entry of `/dev` is a serial port with hardware behind it.
    fn is_port(&self, name: &str) -> bool {
        let is_named =
            |it| name.strip_prefix(it).is_some_and(|it: &str| it.starts_with(char::is_alphabetic));
        let class = || self.sys.join("class/tty").join(name);
        is_named("cua") && !name.ends_with(".init") && !name.ends_with(".lock")
            || is_named("tty") && class().join("device").exists() && read(&class(), "type") != "0"
    }

    /// Returns why no grain may have the device with this path below `/dev`.
    fn refusal(&self, name: &str) -> Option<String> {
        let Ok(about) = fs::metadata(self.dev.join(name)) else { return None };
        if about.file_type().is_block_device() {
            return Some("it is a disk".to_owned());
        }
        let consoles = read(&self.sys.join("class/tty/console"), "active");
        let is_terminal =
            name.strip_prefix("tty").is_some_and(|it| !it.starts_with(char::is_alphabetic));
        if is_terminal
            || ["console", "ptmx", "pts/ptmx"].contains(&name)
            || consoles.split(' ').any(|it| it == name)
        {
            return Some("it is a console of the node".to_owned());
        }
        // The names in `/sys/class` can differ from those in `/dev`, as for GPIO and DVB.
        let number = format!("{}:{}", major(about.rdev()), minor(about.rdev()));
        let class = fs::read_link(self.sys.join(format!("dev/char/{number}/subsystem")));
        let last = name.rsplit('/').next().unwrap_or(name);
        let has_name = |class: &&str| {
            self.sys.join("class").join(class).join(last).exists()
                || name.starts_with(&format!("{class}/"))
        };
        let is_harmless = HARMLESS_NAMES.iter().any(|it| name.starts_with(it))
            || class.is_ok_and(|class| HARMLESS_CLASSES.iter().any(|it| class.ends_with(it)))
            || HARMLESS_CLASSES.iter().any(has_name);
        (!is_harmless).then(|| "it could give control of the node".to_owned())
    }

    /// Describes the USB device at a port. Hubs are left out.
    fn usb(&self, port: &str) -> Option<NodeDevice> {
        let folder = self.sys.join("bus/usb/devices").join(port);
        if port.contains(':') || read(&folder, "bDeviceClass") == "09" {
            return None;
        }
        let plain = format!("usb:{}:{}", read(&folder, "idVendor"), read(&folder, "idProduct"));
        let serial = read(&folder, "serial").replace([' ', '/'], "_");
        let id: UsbId = format!("{plain}:{serial}").parse().or_else(|_| plain.parse()).ok()?;
        let (mut ports, mut refused) = (Vec::new(), None);
        let interfaces: Vec<String> =
            names(&folder).into_iter().filter(|it| it.contains(':')).collect();
        for interface in interfaces.iter().map(|it| folder.join(it)) {
            let found = [names(&interface), names(&interface.join("tty"))].concat();
            ports.extend(found.into_iter().filter(|name| name.starts_with("tty") && name != "tty"));
            let class = ["bInterfaceClass", "bInterfaceSubClass"].map(|it| read(&interface, it));
            refused = refused.or(match class.each_ref().map(String::as_str) {
                ["08", _] => Some("it is a disk"),
                ["03", "01"] => Some("it is a keyboard or a mouse"),
                _ => interface.join("net").exists().then_some("it is a network adapter"),
            });
        }
        let number = |name| read(&folder, name).parse::<u16>().ok();
        let raw = format!("/dev/bus/usb/{:03}/{:03}", number("busnum")?, number("devnum")?);
        // A grain gets only the serial port of a device that has one, and so cannot reach its other functions.
        let (kind, files, refused) = match ports.first() {
            Some(first) => {
                let refused = self.refusal(first);
                (DeviceKind::Serial, ports.iter().map(|it| format!("/dev/{it}")).collect(), refused)
            }
            None if interfaces.is_empty() => return None,
            None => (DeviceKind::Usb, vec![raw], refused.map(str::to_owned)),
        };
        let description = format!("{} {}", read(&folder, "manufacturer"), read(&folder, "product"));
        Some(NodeDevice {
            usb: Some(id),
            description: description.trim().to_owned(),
            refused,
            ..device(kind, files)
        })
    }
}

/// Returns whether a directory exists, and is not the empty place of a file system that `/etc/fstab` names and that is
/// not mounted. Blocks while a file server does not answer.
#[must_use]
pub fn is_available(directory: &Path) -> bool {
    let table = fs::read_to_string("/etc/fstab").unwrap_or_default();
    let entries = table.lines().filter(|line| !line.trim_start().starts_with('#'));
    let mut points = entries
        .filter_map(|line| line.split_whitespace().nth(1))
        .map(|it| PathBuf::from(it.replace("\\040", " ")));
    let device = |path: &Path| fs::metadata(path).ok().map(|it| it.dev());
    let is_mounted =
        |point: &Path| point.parent().is_none_or(|parent| device(parent) != device(point));
    // Reading the directory triggers an automount.
    fs::read_dir(directory).is_ok()
        && points.all(|point| !directory.starts_with(&point) || is_mounted(&point))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coral_is_listed_equally_before_and_after_it_has_its_firmware() {
        let listed = |id: &str| {
            let found = NodeDevice { usb: id.parse().ok(), ..device(DeviceKind::Usb, Vec::new()) };
            with_all_numbers(found).iter().map(NodeDevice::source).collect::<Vec<_>>()
        };
        let both = ["usb:1a6e:089a", "usb:18d1:9302"];
        both.iter().for_each(|id| assert_eq!(listed(id), both));
    }

    #[test]
    fn usb_devices_are_listed_and_disks_and_consoles_are_refused() {
        let root = tempfile::tempdir().unwrap();
        let root = fs::canonicalize(root.path()).unwrap();
        let put = |path: &str, text: &str| {
            fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
            fs::write(root.join(path), text).unwrap();
        };
        for (port, product, class) in
            [("1-1", "55d4", "ff"), ("1-2", "0002", "08"), ("1-3", "089a", "fe")]
        {
            let interface = format!("{port}:1.0/bInterfaceClass");
            let number = &port[2..];
            for (name, text) in [
                ("idVendor", "1a86"),
                ("idProduct", product),
                ("busnum", "1"),
                ("devnum", number),
                (&interface, class),
            ] {
                put(&format!("sys/bus/usb/devices/{port}/{name}"), text);
            }
        }
        put("sys/bus/usb/devices/1-1/serial", "A 1\u{1b}\n");
        put("sys/bus/usb/devices/1-1/1-1:1.0/ttyUSB0/dev", "");
        put("sys/class/tty/console/active", "tty0 ttyS0");
        for (name, kind) in [("ttyS0", "4"), ("ttyS1", "0"), ("ttyUSB0", "")] {
            put(&format!("sys/class/tty/{name}/type"), kind);
            put(&format!("sys/class/tty/{name}/device"), "");
        }
        for name in
            ["ttyS0", "ttyS1", "ttyUSB0", "tty1", "mem", "dri/renderD128", "serial/by-id/.keep"]
        {
            put(&format!("dev/{name}"), "");
        }
        fs::remove_file(root.join("dev/serial/by-id/.keep")).unwrap();
        std::os::unix::fs::symlink("../../ttyUSB0", root.join("dev/serial/by-id/usb-stick"))
            .unwrap();
        let named = [("memory".parse().unwrap(), root.join("dev/mem"))].into();
        let found = DeviceTree { sys: root.join("sys"), dev: root.join("dev") }.scan(&named);
        let describe =
            |it: &NodeDevice| format!("{} {} {:?}", it.source(), it.files.join(" "), it.refused);
        assert_eq!(
            found.iter().map(describe).collect::<Vec<_>>(),
            [
                "usb:1a86:55d4:A_1 /dev/ttyUSB0 /dev/serial/by-id/usb-stick None",
                "usb:1a86:0002 /dev/bus/usb/001/002 Some(\"it is a disk\")",
                "usb:1a86:089a /dev/bus/usb/001/003 None",
                "/dev/ttyS0 /dev/ttyS0 Some(\"it is a console of the node\")",
                "/dev/dri /dev/dri /dev/dri/renderD128 None",
                "memory /dev/mem Some(\"it could give control of the node\")",
            ]
        );
    }
}
