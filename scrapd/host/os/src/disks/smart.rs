//! Reads what a disk reports about itself, with `smartctl` 7.0 or later.

use std::io::ErrorKind;
use std::process::Stdio;

use scrap_schema::node::Smart;
use scrap_schema::time::Timestamp;
use serde_json::Value;

use super::printable;
use crate::{clock, run};

/// The bits of the critical warning of NVMe.
const NVME_WARNINGS: [&str; 6] = [
    "too few spare blocks",
    "a temperature outside of its limits (check its cooling first)",
    "degraded reliability",
    "read-only media",
    "a failed protection against power loss",
    "read-only persistent memory",
];
const NVME_RELIABILITY: u64 = 1 << 2;
/// The attributes of ATA disks whose normalised value is the remaining endurance in percent.
const REMAINING_LIFE: [&str; 2] = ["SSD_Life_Left", "Wear_Leveling"];

/// Queries a disk, unless it `rotates` and is in standby. Call it only for a disk that has just been in use. Has no
/// time limit, because a process that waits for a disk cannot be killed.
///
/// # Errors
/// Returns why there is no result.
pub async fn read(device: String, rotates: bool) -> Result<Option<Smart>, String> {
    query(rotates, |options| smartctl(options, &device)).await
}

async fn query<F: Future<Output = Result<Value, String>>>(
    rotates: bool,
    smartctl: impl Fn(&'static [&'static str]) -> F,
) -> Result<Option<Smart>, String> {
    // Some SSDs always report standby.
    let mut report = smartctl(if rotates { &["--nocheck=standby"] } else { &[] }).await?;
    if report.pointer("/device/protocol").is_some_and(|it| it == "SCSI")
        && report.get("smart_status").is_some()
    {
        // Only this log has the errors of SAS disks. Other disks do not need it, and some USB adapters fail on it.
        report = smartctl(&["--log=error"]).await?;
    }
    match parse(&report, clock::wall()) {
        Err(why) if why.contains("STANDBY") => Ok(None),
        // `smartctl` assumes this mode if the query for the mode fails, as with some USB adapters.
        Err(why) if why.contains("SLEEP") => parse(&smartctl(&[]).await?, clock::wall()).map(Some),
        result => result.map(Some),
    }
}

async fn smartctl(options: &[&str], device: &str) -> Result<Value, String> {
    let arguments =
        [&["--json", "--info", "--health", "--attributes"], options, &[device]].concat();
    let arguments = Vec::from_iter(arguments.into_iter().map(str::to_owned));
    // The exit status is a bit mask, which is not zero for many good disks.
    match run::command("smartctl".as_ref(), &arguments).stdout(Stdio::piped()).output().await {
        Ok(ended) => serde_json::from_str(&String::from_utf8_lossy(&ended.stdout))
            .map_err(|error| format!("cannot parse the output of `smartctl`: {error}")),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Err("the package smartmontools is not installed".to_owned())
        }
        Err(error) => Err(format!("cannot run `smartctl`: {error}")),
    }
}

fn parse(report: &Value, checked: Timestamp) -> Result<Smart, String> {
    let text = |path| report.pointer(path)?.as_str().and_then(printable);
    let number = |path: &str| report.pointer(path)?.as_u64();
    let nvme = |key| number(&format!("/nvme_smart_health_information_log/{key}"));
    let Some(has_passed) = report.pointer("/smart_status/passed").and_then(Value::as_bool) else {
        let message = text("/smartctl/messages/0/string");
        return Err(message
            .unwrap_or_else(|| "the disk does not support it, or has it disabled".to_owned()));
    };
    let wear_percent = nvme("percentage_used")
        .or(number("/endurance_used/current_percent"))
        .or(number("/scsi_percentage_used_endurance_indicator"))
        .or(wear_of_ata(report));
    let scsi_errors = ["read", "write", "verify"].into_iter().filter_map(|kind| {
        number(&format!("/scsi_error_counter_log/{kind}/total_uncorrected_errors"))
    });
    let warnings = match nvme("critical_warning") {
        // Many SSDs set this bit at the end of their rated endurance, although they have no defect.
        Some(NVME_RELIABILITY) if wear_percent >= Some(100) => Vec::new(),
        Some(bits @ 1..64) => {
            let set = NVME_WARNINGS.iter().enumerate().filter(|(bit, _)| (bits >> bit) & 1 == 1);
            set.map(|(_, warning)| (*warning).to_owned()).collect()
        }
        _ => Vec::from_iter((!has_passed).then(|| "a failed self-assessment".to_owned())),
    };
    Ok(Smart {
        checked,
        model: text("/model_name").or(text("/scsi_model_name")),
        serial: text("/serial_number"),
        warnings,
        reallocated: attribute(report, 5, &["Realloc", "Retired", "Bad_Bl"])
            .or(number("/scsi_grown_defect_list")),
        pending: attribute(report, 197, &["Current_Pending_Sector", "Pending_Sector_C"])
            .or(number("/scsi_pending_defects/count")),
        uncorrectable: attribute(report, 198, &["Unc", "_UE"])
            .max(attribute(report, 187, &["Unc", "_UE"]))
            .or(nvme("media_errors"))
            .or(scsi_errors.reduce(u64::saturating_add)),
        grown: None,
        wear_percent,
    })
}

/// Returns the wear of a SATA SSD, which `smartctl` reports by itself only since version 7.5.
fn wear_of_ata(report: &Value) -> Option<u64> {
    let table = report.pointer("/ata_smart_attributes/table")?.as_array()?;
    table.iter().find_map(|row| {
        let (name, left) = (row.get("name")?.as_str()?, row.get("value")?.as_u64()?);
        let is_life = REMAINING_LIFE.iter().any(|it| name.starts_with(it));
        is_life.then(|| 100_u64.saturating_sub(left))
    })
}

/// Returns a counter of an ATA disk. Some vendors use its id for something else, or add other numbers to the raw
/// value. The name and the text of `smartctl` account for both.
fn attribute(report: &Value, id: u64, names: &[&str]) -> Option<u64> {
    let table = report.pointer("/ata_smart_attributes/table")?.as_array()?;
    let row = table.iter().find(|row| row.get("id").and_then(Value::as_u64) == Some(id))?;
    let name = row.get("name")?.as_str()?;
    let raw = row.pointer("/raw/string")?.as_str()?.split([' ', '/']).next()?;
    raw.parse().ok().filter(|_| names.iter().any(|part| name.contains(part)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn attributes_count_only_with_their_standard_meaning() {
        for (id, name, raw, expected) in [
            (5, "Reallocated_Sector_Ct", "8 (2100 0)", Some(("reallocated", 8))),
            (5, "Retired_Block_Count", "1", Some(("reallocated", 1))),
            (197, "Current_Pending_Sector", "3", Some(("pending", 3))),
            (5, "New_Bad_Blk_Count", "2", Some(("reallocated", 2))),
            (197, "Current_Pending_ECC_Cnt", "1", None),
            (197, "Total_Pending_Sectors", "1", None),
            (187, "Reported_UE_Counts", "4", Some(("uncorrectable", 4))),
            (198, "Uncor_Read_Error_Ct", "5", Some(("uncorrectable", 5))),
            (198, "Uncorrectable_Sector_Ct", "0/1234", Some(("uncorrectable", 0))),
            (198, "Host_Reads_GiB", "9000", None),
        ] {
            let table = [json!({"id": id, "name": name, "raw": {"string": raw}})];
            let report =
                json!({"smart_status": {"passed": true}, "ata_smart_attributes": {"table": table}});
            let smart = parse(&report, Timestamp(0)).unwrap();
            assert_eq!(smart.defects().next(), expected, "{name}");
        }
    }

    #[test]
    fn failed_assessment_is_a_warning_unless_wear_is_its_only_cause() {
        for (bits, wear, expected) in [
            (None, 0, "a failed self-assessment"),
            (Some(128), 0, "a failed self-assessment"),
            (Some(4), 99, "degraded reliability"),
            (Some(4), 100, ""),
            (Some(5), 100, "too few spare blocks, degraded reliability"),
        ] {
            let log = json!({"critical_warning": bits, "percentage_used": wear});
            let report = json!({"smart_status": {"passed": false}, "nvme_smart_health_information_log": log});
            assert_eq!(parse(&report, Timestamp(0)).unwrap().warnings.join(", "), expected);
        }
    }

    #[test]
    fn wear_of_a_sata_ssd_is_read_from_its_attributes() {
        for (name, value, expected) in [
            ("Wear_Leveling_Count", 8, Some(92)),
            ("SSD_Life_Left", 253, Some(0)),
            ("Wear_Range_Delta", 0, None),
        ] {
            let table = [json!({"id": 177, "name": name, "value": value})];
            let report =
                json!({"smart_status": {"passed": true}, "ata_smart_attributes": {"table": table}});
            assert_eq!(parse(&report, Timestamp(0)).unwrap().wear_percent, expected, "{name}");
        }
    }

    #[tokio::test]
    async fn disk_is_queried_again_if_its_adapter_hides_the_power_mode() {
        for (message, expected) in [
            ("Device is in STANDBY mode, exit(2)", Ok(false)),
            ("Device is in SLEEP mode, exit(2)", Ok(true)),
            ("Unknown USB bridge", Err("Unknown USB bridge".to_owned())),
        ] {
            let smartctl = async |options: &[&str]| match options {
                ["--nocheck=standby"] => {
                    Ok(json!({"smartctl": {"messages": [{"string": message}]}}))
                }
                _ => Ok(json!({"smart_status": {"passed": true}})),
            };
            assert_eq!(query(true, smartctl).await.map(|it| it.is_some()), expected);
        }
    }

    #[tokio::test]
    async fn errors_of_a_sas_disk_are_read_from_its_log() {
        let smartctl = async |options: &[&str]| {
            let mut report =
                json!({"device": {"protocol": "SCSI"}, "smart_status": {"passed": true}});
            if options.contains(&"--log=error") {
                let errors = |count| json!({"total_uncorrected_errors": count});
                report["scsi_error_counter_log"] = json!({"read": errors(2), "verify": errors(1)});
                report["scsi_pending_defects"] = json!({"count": 4});
            }
            Ok(report)
        };
        let smart = query(true, smartctl).await.unwrap().unwrap();
        assert_eq!((smart.uncorrectable, smart.pending), (Some(3), Some(4)));
    }
}
