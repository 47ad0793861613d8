//! Collects the errors in the meaning of a value and of its parts.

use crate::problem::FieldError;

/// A type whose values can be invalid even if each field has the correct type.
pub trait Validate {
    /// Adds all errors, each with its JSON pointer inside the value.
    fn find_faults(&self, faults: &mut Faults);

    /// Returns these errors. Empty if the value is valid.
    fn validate(&self) -> Vec<FieldError> {
        Faults::collect(|faults| self.find_faults(faults))
    }
}

impl<T: Validate> Validate for Option<T> {
    fn find_faults(&self, faults: &mut Faults) {
        self.iter().for_each(|value| value.find_faults(faults));
    }
}

impl<T: Validate> Validate for Vec<T> {
    fn find_faults(&self, faults: &mut Faults) {
        for (index, item) in self.iter().enumerate() {
            faults.part(&format!("/{index}"), item);
        }
    }
}

/// The errors of one value, in the order in which they were found.
#[derive(Debug)]
pub struct Faults(Vec<FieldError>);

impl Faults {
    /// Returns the errors that a function adds.
    pub(crate) fn collect(find: impl FnOnce(&mut Self)) -> Vec<FieldError> {
        let mut faults = Self(Vec::new());
        find(&mut faults);
        faults.0
    }

    pub(crate) fn add(&mut self, at: impl Into<String>, detail: impl Into<String>) {
        self.0.push(FieldError::new(at, detail));
    }

    pub(crate) fn add_with_hint(
        &mut self,
        at: impl Into<String>,
        detail: impl Into<String>,
        hint: impl Into<String>,
    ) {
        self.0.push(FieldError::new(at, detail).with_hint(hint));
    }

    /// Adds an error unless a condition holds.
    pub(crate) fn require(&mut self, holds: bool, at: &str, detail: &str, hint: &str) {
        if !holds {
            self.add_with_hint(at, detail, hint);
        }
    }

    /// Adds an error if a list has more than `limit` items.
    pub(crate) fn limit_count(&mut self, at: &str, count: usize, items: &str, limit: usize) {
        if count > limit {
            self.add(at, format!("{count} {items} exceed the limit of {limit}"));
        }
    }

    /// Validates the part of the value at this pointer.
    pub(crate) fn part(&mut self, at: &str, part: &impl Validate) {
        self.add_below(at, part.validate());
    }

    /// Validates the part at this pointer with a function.
    pub(crate) fn part_with(&mut self, at: &str, find: impl FnOnce(&mut Self)) {
        self.add_below(at, Self::collect(find));
    }

    /// Adds errors whose pointers are relative to `at`.
    pub(crate) fn add_below(&mut self, at: &str, faults: impl IntoIterator<Item = FieldError>) {
        for fault in faults {
            self.0.push(FieldError { pointer: format!("{at}{}", fault.pointer), ..fault });
        }
    }
}
