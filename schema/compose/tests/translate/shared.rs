//! Tests shared volumes and devices.

use serde_json::{Value, json};

use super::{accepted, field, run, text, with};

fn spec(keys: &str, key: &str) -> Value {
    let document = accepted(run(with(keys), &[])).document(None, None);
    scrap_schema::manifest::parse("-", &document.to_string())
        .map(|_| document["spec"][key].clone())
        .unwrap_or_else(|it| panic!("{it:?}"))
}

#[test]
fn only_mapped_binds_and_volumes_are_shared() {
    let keys = "volumes: ['/mnt/photos/2026:/a:ro', '/mnt/photos2:/b', 'media:/c', './in:/d', 'in:/e']\n\
        |volumes: {media: {external: true}, in: }\n\
        x-scrap: {volumes: [{name: photos, replaces: /mnt/photos/, user: 33}, {directory: media}, {name: inbox, replaces: ./in}]}";
    let mounts = field(&accepted(run(with(keys), &[])), "/mounts");
    let mounts = mounts
        .as_array()
        .unwrap()
        .iter()
        .map(|it| format!("{} {}", it["kind"], it["source"]).replace('"', ""));
    assert_eq!(
        Vec::from_iter(mounts),
        [
            "shared photos/2026",
            "folder _host/mnt/photos2",
            "shared media",
            "shared inbox",
            "volume in"
        ]
    );
    let volumes = json!([{"name": "photos", "readOnly": true, "user": 33}, {"directory": "media"}, {"name": "inbox"}]);
    assert_eq!(spec(keys, "volumes"), volumes);
}

#[test]
fn mapping_that_matches_no_mount_is_refused() {
    let keys =
        "volumes: ['/mnt/fotos:/a']\n|x-scrap: {volumes: [{name: photos, replaces: /mnt/photos}]}";
    let errors = text(&run(with(keys), &[]).err().unwrap());
    assert!(errors.contains("no service mounts `photos`"), "{errors}");
}

#[test]
fn devices_of_all_services_are_merged() {
    for (keys, devices) in [
        (
            "devices: ['/dev/ttyUSB0:/dev/zigbee:rwm', '/dev/fuse:rw']",
            json!([{"source": "/dev/ttyUSB0", "path": "/dev/zigbee"}, {"source": "/dev/fuse"}]),
        ),
        (
            "devices: [/dev/dri/renderD128, {source: /dev/dri/}]\nvolumes: ['/dev/dri/card0:/dev/dri/card0']",
            json!([{"source": "/dev/dri"}]),
        ),
        (
            "devices: [/dev/ttyACM0, /dev/bus/usb]\n|x-scrap: {devices: [{source: 'usb:1a86:55d4', path: /dev/ttyACM0}]}",
            json!([{"source": "usb:1a86:55d4", "path": "/dev/ttyACM0"}]),
        ),
    ] {
        assert_eq!(spec(keys, "devices"), devices, "{keys}");
    }
}
