//! Quantities with units, such as `256MiB`, `30s` and `1.5` cores.
//!
//! **Invariant:** texts are checked when they are parsed, so every value is valid.
//!
//! **Never:** accept a size or a time span without a unit.

use std::fmt;
use std::str::FromStr;

use serde::{Serialize, Serializer, de};

use crate::text::InvalidText;

fn bad_quantity(text: &str, what: &'static str, reason: impl Into<String>) -> InvalidText {
    InvalidText::new(text.chars().take(40).collect(), what, reason)
}

/// Splits `12.5MiB` into its number in thousandths and its unit. All calculations use integers: 12.5 becomes 12500.
fn split<'a>(text: &'a str, what: &'static str) -> Result<(u128, &'a str), InvalidText> {
    if text.contains(char::is_whitespace) {
        return Err(bad_quantity(text, what, "write number and unit without a space"));
    }
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let (integer, fraction) = number.split_once('.').unwrap_or((number, ""));
    if integer.is_empty() {
        return Err(bad_quantity(text, what, "it must begin with a digit"));
    }
    if number.contains('.') && fraction.is_empty() {
        return Err(bad_quantity(text, what, "a digit must follow the point"));
    }
    if fraction.len() > 3 || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(bad_quantity(text, what, "at most three digits may follow the point"));
    }
    let too_large = || bad_quantity(text, what, "it is too large");
    let integer: u128 = integer.parse().map_err(|_| too_large())?;
    let thousandths: u128 = format!("{fraction:0<3}").parse().map_err(|_| too_large())?;
    let value = integer.checked_mul(1000).and_then(|value| value.checked_add(thousandths));
    Ok((value.ok_or_else(too_large)?, unit))
}

/// Parses a number with one of these units, which are sorted from the largest to the smallest.
fn parse_quantity(
    text: &str,
    what: &'static str,
    units: &[(&str, u64)],
    examples: [&str; 2],
) -> Result<u64, InvalidText> {
    let (thousandths, unit) = split(text, what)?;
    let Some((_, size)) = units.iter().find(|(name, _)| *name == unit) else {
        return Err(bad_quantity(text, what, unit_error(text, unit, units, examples)));
    };
    if *size == 1 && !thousandths.is_multiple_of(1000) {
        let reason = format!("`{unit}` is the smallest unit, so the number must be whole");
        return Err(bad_quantity(text, what, reason));
    }
    let value = thousandths.checked_mul(u128::from(*size)).map(|value| value / 1000);
    let value = value.and_then(|value| u64::try_from(value).ok());
    value.ok_or_else(|| bad_quantity(text, what, "it is too large"))
}

/// Formats a value in the largest unit that divides it.
fn exact_text(value: u64, units: &[(&str, u64)], unit_of_zero: &str) -> String {
    let unit = units.iter().find(|(_, size)| value >= *size && value.is_multiple_of(*size));
    unit.map_or_else(
        || format!("0{unit_of_zero}"),
        |(name, size)| format!("{}{name}", value / size),
    )
}

/// Returns why a unit is rejected, and what to write instead.
fn unit_error(text: &str, unit: &str, units: &[(&str, u64)], examples: [&str; 2]) -> String {
    let number = text.strip_suffix(unit).unwrap_or_default();
    let same_letter = |name: &str| {
        let character =
            |text: &str| text.chars().next().map(|character| character.to_ascii_lowercase());
        character(name) == character(unit)
    };
    if unit.is_empty() {
        let [first, second] = examples;
        return format!("it has no unit; write `{number}{first}` or `{number}{second}`");
    }
    if unit.contains(|c: char| c.is_ascii_digit()) {
        return "use only one number with one unit".to_owned();
    }
    if unit.contains("bit") || unit.ends_with("bps") {
        return format!("`{unit}` is not a unit; divide bits by 8, and use KiB or MiB");
    }
    match units.iter().find(|(name, _)| same_letter(name)) {
        Some((meant, _)) => format!("`{unit}` is not a unit; did you mean `{number}{meant}`?"),
        None => {
            let names: Vec<&str> = units.iter().rev().map(|(name, _)| *name).collect();
            format!("`{unit}` is not a unit; use {}", names.join(", "))
        }
    }
}

/// A size in bytes. Written `512B`, `64KiB`, `256MiB`, `4GiB`, `2TiB` (powers of 1024).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, utoipa::ToSchema)]
#[schema(value_type = String, pattern = r"^[0-9]+(\.[0-9]{1,3})?(B|KiB|MiB|GiB|TiB)$", example = "256MiB")]
pub struct Bytes(pub u64);

const SIZES: [(&str, u64); 5] =
    [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];

impl Bytes {
    /// Returns the number of bytes.
    #[must_use]
    pub fn get(self) -> u64 {
        self.0
    }

    /// Formats the size for display: `1.2 GiB`. The value is rounded; `Display` is exact.
    #[must_use]
    pub fn rounded(self) -> String {
        for (unit, size) in SIZES {
            // A size that would be rounded to 1024.0 of the smaller unit is shown as 1.0 of this one.
            if self.0 >= size - size / 1024 / 20 && size > 1 {
                let tenths = (u128::from(self.0) * 10 + u128::from(size) / 2) / u128::from(size);
                return format!("{}.{} {unit}", tenths / 10, tenths % 10);
            }
        }
        format!("{} B", self.0)
    }
}

impl fmt::Display for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&exact_text(self.0, &SIZES, "B"))
    }
}

impl FromStr for Bytes {
    type Err = InvalidText;
    fn from_str(text: &str) -> Result<Self, InvalidText> {
        parse_quantity(text, "a size", &SIZES, ["MiB", "GiB"]).map(Self)
    }
}

/// A time span with a resolution of one millisecond. Written `250ms`, `30s`, `5m`, `2h`, `3d`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, utoipa::ToSchema)]
#[schema(value_type = String, pattern = r"^[0-9]+(\.[0-9]{1,3})?(ms|s|m|h|d)$", example = "30s")]
pub struct Span(u64);

const SPANS: [(&str, u64); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

impl Span {
    /// A span of length zero.
    pub const ZERO: Self = Self(0);

    /// Creates a span from milliseconds.
    #[must_use]
    pub const fn from_ms(ms: u64) -> Self {
        Self(ms)
    }

    /// Creates a span from seconds.
    #[must_use]
    pub const fn from_secs(secs: u64) -> Self {
        Self(secs.saturating_mul(1000))
    }

    /// Returns the span in milliseconds.
    #[must_use]
    pub const fn ms(self) -> u64 {
        self.0
    }

    /// Formats the span for display as an upper limit: rounded up, and in seconds up to ten minutes.
    #[must_use]
    pub fn rounded_up(self) -> String {
        match self.0 {
            0..=999 => format!("{} ms", self.0),
            1_000..=9_900 => {
                let tenths = self.0.div_ceil(100);
                format!("{}.{} s", tenths / 10, tenths % 10)
            }
            9_901..=600_000 => format!("{} s", self.0.div_ceil(1000)),
            600_001..=7_200_000 => format!("{} min", self.0.div_ceil(60_000)),
            7_200_001..=172_800_000 => format!("{} h", self.0.div_ceil(3_600_000)),
            _ => format!("{} d", self.0.div_ceil(86_400_000)),
        }
    }

    /// Formats the span for display, rounded down: `1.4 s`, `12 s`, `3 min`, `2 h`, `5 d`.
    #[must_use]
    pub fn rounded(self) -> String {
        match self.0 {
            0..=999 => format!("{} ms", self.0),
            1_000..=9_999 => format!("{}.{} s", self.0 / 1000, self.0 % 1000 / 100),
            10_000..=119_999 => format!("{} s", self.0 / 1000),
            120_000..=7_199_999 => format!("{} min", self.0 / 60_000),
            7_200_000..=172_799_999 => format!("{} h", self.0 / 3_600_000),
            _ => format!("{} d", self.0 / 86_400_000),
        }
    }
}

impl std::ops::Add for Span {
    type Output = Self;
    fn add(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&exact_text(self.0, &SPANS, "s"))
    }
}

impl FromStr for Span {
    type Err = InvalidText;
    fn from_str(text: &str) -> Result<Self, InvalidText> {
        parse_quantity(text, "a time span", &SPANS, ["s", "m"]).map(Self)
    }
}

/// A number of CPU cores with a resolution of one thousandth. Written `2`, `1.5`, `0.25`, without a unit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, utoipa::ToSchema)]
#[schema(value_type = f64, minimum = 0, example = 1.5)]
pub struct MilliCpu(pub u64);

impl fmt::Display for MilliCpu {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let thousandths = format!("{:03}", self.0 % 1000);
        match thousandths.trim_end_matches('0') {
            "" => f.pad(&format!("{}", self.0 / 1000)),
            fraction => f.pad(&format!("{}.{fraction}", self.0 / 1000)),
        }
    }
}

impl FromStr for MilliCpu {
    type Err = InvalidText;
    fn from_str(text: &str) -> Result<Self, InvalidText> {
        let what = "a number of cores";
        let (thousandths, unit) = split(text, what)?;
        let too_large = || bad_quantity(text, what, "it is too large");
        let cores = u64::try_from(thousandths).map(Self).map_err(|_| too_large())?;
        match unit {
            "" => Ok(cores),
            // The notation of Kubernetes.
            "m" => {
                let meant = Self(cores.0 / 1000);
                Err(bad_quantity(text, what, format!("write cores without a unit: `{meant}`")))
            }
            _ => Err(bad_quantity(text, what, "write cores without a unit, such as `1.5`")),
        }
    }
}

/// Serialized as a number, as in manifests.
impl Serialize for MilliCpu {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match (self.0.is_multiple_of(1000), self.to_string().parse::<f64>()) {
            // Below this limit a float keeps all three digits. A larger number is written as text.
            (false, Ok(cores)) if self.0 < 1_000_000_000_000 => serializer.serialize_f64(cores),
            (false, _) => serializer.collect_str(self),
            (true, _) => serializer.serialize_u64(self.0 / 1000),
        }
    }
}

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Serialize for Span {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// A quantity that is parsed from a text.
pub(crate) trait Quantity: FromStr<Err = InvalidText> {
    /// The description of its form for errors.
    const EXPECTED: &str;
}

/// Reads a quantity from a text or a number with this parser.
pub(crate) struct QuantityVisitor<T>(pub(crate) fn(&str) -> Result<T, InvalidText>);

impl<T: Quantity> de::Visitor<'_> for QuantityVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(T::EXPECTED)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
        (self.0)(text).map_err(E::custom)
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<T, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<T, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<T, E> {
        self.visit_str(&number.to_string())
    }
}

/// Implements [`Quantity`], and reads the type from a text or a number.
macro_rules! text_form {
    ($name:ident, $expecting:literal) => {
        impl $crate::unit::Quantity for $name {
            const EXPECTED: &str = $expecting;
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                deserializer.deserialize_any($crate::unit::QuantityVisitor::<Self>(Self::from_str))
            }
        }
    };
}
pub(crate) use text_form;

text_form!(Bytes, "a size with its unit such as `256MiB`");
text_form!(Span, "a time span with its unit such as `30s`");
text_form!(MilliCpu, "a number of cores such as `1.5`");

#[cfg(test)]
mod tests;
