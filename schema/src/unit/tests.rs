//! A written quantity reads back as the same value, and errors explain what to write instead.

use std::fmt::{Debug, Display};

use proptest::prelude::*;

use super::*;

fn good<T: FromStr<Err: Debug> + PartialEq + Debug>(text: &str, expected: T) {
    assert_eq!(text.parse::<T>().unwrap(), expected, "{text}");
}

fn assert_rejected<T: FromStr<Err = InvalidText> + Debug>(text: &str, expected: &str) {
    assert_eq!(text.parse::<T>().unwrap_err().to_string(), expected);
}

fn assert_text(value: impl Display, expected: &str) {
    assert_eq!(value.to_string(), expected);
}

#[test]
fn sizes_are_parsed() {
    good("0B", Bytes(0));
    good("1B", Bytes(1));
    good("256MiB", Bytes(256 << 20));
    good("1.5GiB", Bytes(3 << 29));
    good("0.001KiB", Bytes(1));
    good("18446744073709551615B", Bytes(u64::MAX));
    assert_text(Bytes(0), "0B");
    assert_text(Bytes(1023), "1023B");
    assert_text(Bytes(1024), "1KiB");
    assert_text(Bytes(3 << 29), "1536MiB");
    assert_text(Bytes(u64::MAX), "18446744073709551615B");
}

#[test]
fn invalid_sizes_are_rejected() {
    assert_rejected::<Bytes>(
        "256",
        "`256` is not a size: it has no unit; write `256MiB` or `256GiB`",
    );
    assert_rejected::<Bytes>("0", "`0` is not a size: it has no unit; write `0MiB` or `0GiB`");
    assert_rejected::<Bytes>(
        "4GB",
        "`4GB` is not a size: `GB` is not a unit; did you mean `4GiB`?",
    );
    assert_rejected::<Bytes>(
        "64mib",
        "`64mib` is not a size: `mib` is not a unit; did you mean `64MiB`?",
    );
    assert_rejected::<Bytes>(
        "1Pi",
        "`1Pi` is not a size: `Pi` is not a unit; use B, KiB, MiB, GiB, TiB",
    );
    assert_rejected::<Bytes>(
        "4 GiB",
        "`4 GiB` is not a size: write number and unit without a space",
    );
    assert_rejected::<Bytes>("", "`` is not a size: it must begin with a digit");
    assert_rejected::<Bytes>("GiB", "`GiB` is not a size: it must begin with a digit");
    assert_rejected::<Bytes>("-1GiB", "`-1GiB` is not a size: it must begin with a digit");
    assert_rejected::<Bytes>("1.GiB", "`1.GiB` is not a size: a digit must follow the point");
    assert_rejected::<Bytes>(
        "1.2345GiB",
        "`1.2345GiB` is not a size: at most three digits may follow the point",
    );
    assert_rejected::<Bytes>(
        "1.2.3GiB",
        "`1.2.3GiB` is not a size: at most three digits may follow the point",
    );
    assert_rejected::<Bytes>(
        "0.5B",
        "`0.5B` is not a size: `B` is the smallest unit, so the number must be whole",
    );
    assert_rejected::<Bytes>(
        "18446744073709551616B",
        "`18446744073709551616B` is not a size: it is too large",
    );
    assert_rejected::<Bytes>("99999999TiB", "`99999999TiB` is not a size: it is too large");
    assert_rejected::<Bytes>(
        "9999999999999999999999999999999999999999999B",
        "`9999999999999999999999999999999999999999` is not a size: it is too large",
    );
}

#[test]
fn spans_are_parsed() {
    good("0s", Span::ZERO);
    good("250ms", Span::from_ms(250));
    good("1.5s", Span::from_ms(1500));
    good("2h", Span::from_secs(7200));
    good("0.5d", Span::from_secs(43_200));
    assert_text(Span::ZERO, "0s");
    assert_text(Span::from_ms(1), "1ms");
    assert_text(Span::from_ms(1500), "1500ms");
    assert_text(Span::from_secs(90), "90s");
    assert_text(Span::from_secs(120), "2m");
    assert_text(Span::from_ms(u64::MAX), "18446744073709551615ms");
}

#[test]
fn invalid_spans_are_rejected() {
    assert_rejected::<Span>("30", "`30` is not a time span: it has no unit; write `30s` or `30m`");
    assert_rejected::<Span>(
        "5min",
        "`5min` is not a time span: `min` is not a unit; did you mean `5m`?",
    );
    assert_rejected::<Span>(
        "5sec",
        "`5sec` is not a time span: `sec` is not a unit; did you mean `5s`?",
    );
    assert_rejected::<Span>("2w", "`2w` is not a time span: `w` is not a unit; use ms, s, m, h, d");
    assert_rejected::<Span>(
        "1h30m",
        "`1h30m` is not a time span: use only one number with one unit",
    );
    assert_rejected::<Span>(
        "0.5ms",
        "`0.5ms` is not a time span: `ms` is the smallest unit, so the number must be whole",
    );
    assert_rejected::<Span>(
        "9999999999999999d",
        "`9999999999999999d` is not a time span: it is too large",
    );
}

#[test]
fn cores_are_parsed() {
    good("2", MilliCpu(2000));
    good("1.5", MilliCpu(1500));
    good("0.001", MilliCpu(1));
    assert_text(MilliCpu(0), "0");
    assert_text(MilliCpu(1500), "1.5");
    assert_text(MilliCpu(1), "0.001");
    assert_rejected::<MilliCpu>(
        "500m",
        "`500m` is not a number of cores: write cores without a unit: `0.5`",
    );
    assert_rejected::<MilliCpu>(
        "2cores",
        "`2cores` is not a number of cores: write cores without a unit, such as `1.5`",
    );
    assert_rejected::<MilliCpu>(
        "0.0001",
        "`0.0001` is not a number of cores: at most three digits may follow the point",
    );
}

#[test]
fn sizes_and_spans_are_rounded_for_display() {
    assert_eq!(Bytes(1023).rounded(), "1023 B");
    assert_eq!(Bytes((6 << 30) / 5).rounded(), "1.2 GiB");
    assert_eq!(Bytes((1 << 30) - 1).rounded(), "1.0 GiB");
    assert_eq!(Span::from_ms(999).rounded(), "999 ms");
    assert_eq!(Span::from_ms(1_449).rounded(), "1.4 s");
    assert_eq!(Span::from_secs(12).rounded(), "12 s");
    assert_eq!(Span::from_secs(180).rounded(), "3 min");
    assert_eq!(Span::from_secs(7200).rounded(), "2 h");
    assert_eq!(Span::from_secs(5 * 86_400).rounded(), "5 d");
}

#[test]
fn json_numbers_are_refused_where_a_unit_is_meant() {
    let error = serde_json::from_str::<Bytes>("256").unwrap_err().to_string();
    assert!(error.starts_with("`256` is not a size: it has no unit"), "{error}");
    assert!(serde_json::from_str::<Span>("1.5").is_err());
    assert!(serde_json::from_str::<MilliCpu>("-1").is_err());
    assert_eq!(serde_json::from_str::<MilliCpu>("1.5").unwrap(), MilliCpu(1500));
    assert_eq!(serde_json::from_str::<MilliCpu>("\"1.5\"").unwrap(), MilliCpu(1500));
    assert_eq!(serde_json::to_string(&MilliCpu(1500)).unwrap(), "1.5");
    assert_eq!(serde_json::to_string(&MilliCpu(2000)).unwrap(), "2");
}

fn round_trip<T>(value: T) -> Result<(), TestCaseError>
where
    T: FromStr<Err: Debug> + Display + Serialize + serde::de::DeserializeOwned + PartialEq + Debug,
{
    let text = value.to_string();
    prop_assert_eq!(&text.parse::<T>().unwrap(), &value, "{}", text);
    let json = serde_json::to_string(&value).unwrap();
    prop_assert_eq!(serde_json::from_str::<T>(&json).ok(), Some(value), "{}", json);
    Ok(())
}

proptest! {
    #[test]
    fn units_round_trip(value: u64, shift in 0_u32..64) {
        // Shifted, because most uniformly distributed numbers are very large.
        let value = value >> shift;
        round_trip(Bytes(value))?;
        round_trip(Span::from_ms(value))?;
        round_trip(MilliCpu(value))?;
    }

    #[test]
    fn unit_parsers_never_panic(text: String, number in "[0-9]{0,25}(\\.[0-9]{0,4})?[a-zA-Z]{0,4}") {
        for text in [text, number] {
            let _ = (text.parse::<Bytes>(), text.parse::<Span>(), text.parse::<MilliCpu>());
        }
    }
}
