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

/// Queries a disk, unless it `rotates` and is in standby. Has no time limit, because a process that waits for a disk
/// cannot be killed.
///
/// # Errors
/// Returns why there is no result.
pub async fn read(device: String, rotates: bool) -> Result<Option<Smart>, String> {
    // Some SSDs always report standby.
    let standby = if rotates { "--nocheck=standby" } else { "--nocheck=never" };
    let arguments =
        ["--json", "--info", "--health", "--attributes", standby, &device].map(str::to_owned);
    // The exit status is a bit mask, which is not zero for many good disks.
    match run::command("smartctl".as_ref(), &arguments).stdout(Stdio::piped()).output().await {
        Ok(ended) => match parse(&String::from_utf8_lossy(&ended.stdout), clock::wall()) {
            Err(why) if why.contains("STANDBY") => Ok(None),
            result => result.map(Some),
        },
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Err("the package smartmontools is not installed".to_owned())
        }
        Err(error) => Err(format!("cannot run `smartctl`: {error}")),
    }
}

fn parse(json: &str, checked: Timestamp) -> Result<Smart, String> {
    let report: Value = serde_json::from_str(json)
        .map_err(|error| format!("cannot parse the output of `smartctl`: {error}"))?;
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
        .or(number("/scsi_percentage_used_endurance_indicator"));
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
        reallocated: attribute(&report, 5, &["Realloc", "Retired", "Bad_Bl"])
            .or(number("/scsi_grown_defect_list")),
        pending: attribute(&report, 197, &["Current_Pending_Sector", "Pending_Sector_C"]),
        uncorrectable: attribute(&report, 198, &["Unc", "_UE"])
            .max(attribute(&report, 187, &["Unc", "_UE"]))
            .or(nvme("media_errors")),
        grown: None,
        wear_percent,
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
            let smart = parse(&report.to_string(), Timestamp(0)).unwrap();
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
            assert_eq!(
                parse(&report.to_string(), Timestamp(0)).unwrap().warnings.join(", "),
                expected
            );
        }
    }

    #[test]
    fn output_without_an_assessment_is_no_result() {
        let asleep = json!({"smartctl": {"messages": [{"string": "in STANDBY mode"}]}}).to_string();
        for (output, why) in
            [("", "cannot parse"), ("{}", "does not support"), (&asleep, "STANDBY")]
        {
            assert!(parse(output, Timestamp(0)).unwrap_err().contains(why), "{output}");
        }
    }
}
