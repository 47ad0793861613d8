//! Conditions that all backends check before they change a dataset.

use std::collections::BTreeMap;

use scrap_schema::snapshot::{Guid, Snapshot};

use super::{Cause, DatasetRole, invalid_stream, template_name};

/// Checks that a dataset has the role that an operation needs.
pub(crate) fn role(is: DatasetRole, needed: DatasetRole) -> Result<(), Cause> {
    if is == needed { Ok(()) } else { Err(Cause::WrongRole { is }) }
}

/// Checks that a stream begins at the requested snapshot.
pub(crate) fn base(from: Option<Guid>, requested: Option<Guid>) -> Result<(), Cause> {
    if from == requested {
        return Ok(());
    }
    let base = from.map_or("none".to_owned(), |guid| guid.to_string());
    Err(invalid_stream(format!("its base is {base}, which was not requested")))
}

/// Checks that an existing dataset is a standby, and that a stream begins at its newest snapshot.
pub(crate) fn increment(
    is: DatasetRole,
    newest: Option<Guid>,
    from: Option<Guid>,
) -> Result<(), Cause> {
    role(is, DatasetRole::Standby)?;
    if from != newest {
        return Err(Cause::Diverged { newest, from });
    }
    if from.is_none() { Err(Cause::Exists) } else { Ok(()) }
}

/// Checks that a stream contains a whole template, and that this template is not sealed here yet.
pub(crate) fn template(is_sealed: bool, from: Option<Guid>, to: &Snapshot) -> Result<(), Cause> {
    if is_sealed {
        return Err(Cause::Exists);
    }
    if from.is_some() || to.name != template_name() {
        return Err(invalid_stream("it does not contain a complete template"));
    }
    Ok(())
}

/// Checks that a snapshot is neither held nor the newest one.
pub(crate) fn prunable(
    guid: Guid,
    holds: &BTreeMap<String, Guid>,
    newest: Option<Guid>,
) -> Result<(), Cause> {
    if let Some((tag, _)) = holds.iter().find(|(_, held)| **held == guid) {
        return Err(Cause::Held(format!("snapshot {guid} is held by the tag `{tag}`")));
    }
    if newest == Some(guid) {
        return Err(Cause::Held(format!("snapshot {guid} is the newest one")));
    }
    Ok(())
}
