//! The rule for pruning, which `POST /v1/apply` and `scrapctl cluster follow` share.

use crate::id::Name;

/// The annotation with the name of the grain that a clone or a fork was made from. Such a grain inherits labels, but no
/// file has ever defined it, so it is not pruned.
pub const CLONE_OF: &str = "scrap/clone-of";

/// Checks that the files do not look like a mistake, such as a renamed directory. They define the grains `defined`, of
/// which `created` do not exist yet.
///
/// # Errors
/// Returns a message and a hint if pruning would swap a grain for an empty one, or would leave no grain.
pub fn check_prune(
    pruned: &[&Name],
    defined: &[&Name],
    created: &[&Name],
) -> Result<(), (String, String)> {
    let Some(old) = pruned.first() else { return Ok(()) };
    let (message, way) = match created.first() {
        Some(new) => (
            format!("the change removes grain {old} and creates the empty grain {new}"),
            format!("keep the data with `name: {old}` in the moved file"),
        ),
        None if defined.is_empty() => {
            ("the change removes all grains".to_owned(), "restore their files".to_owned())
        }
        None => return Ok(()),
    };
    Err((message, format!("{way}, or first run `scrapctl rm {old}`")))
}
