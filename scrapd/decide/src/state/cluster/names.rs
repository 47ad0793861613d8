//! Replaces ids in messages by names, because operators know the names only.

use scrap_schema::id::{GrainId, NodeId, TemplateId};

use super::Cluster;

impl Cluster {
    /// Replaces the ids of grains and templates in a message by their names, and the number of a node after the word
    /// `node` by its name.
    #[must_use]
    pub fn with_names(&self, message: &str) -> String {
        let is_separator = |character: char| !character.is_ascii_alphanumeric();
        let mut named = String::with_capacity(message.len());
        let mut previous = "";
        for part in message.split_inclusive(is_separator) {
            let word = part.strip_suffix(is_separator).unwrap_or(part);
            match self.name_of(word, previous) {
                Some(name) => named.push_str(&name),
                None => named.push_str(word),
            }
            named.push_str(part.get(word.len()..).unwrap_or_default());
            previous = word;
        }
        named
    }

    /// Returns the name of the object with this id. A node is only a number, so the word before it counts.
    fn name_of(&self, id: &str, previous: &str) -> Option<String> {
        if previous == "node" {
            let node = self.nodes.get(&NodeId(id.parse().ok()?));
            return node.map(|node| node.name.to_string());
        }
        let grain = id.parse::<GrainId>().ok().and_then(|id| self.grains.get(&id));
        let template = || id.parse::<TemplateId>().ok().and_then(|id| self.templates.get(&id));
        let grain = grain.map(|grain| &grain.name);
        grain.or_else(|| template().map(|template| &template.name)).map(ToString::to_string)
    }
}

#[cfg(test)]
mod tests {
    use crate::fixture::{TestCluster, WEB};

    #[test]
    fn ids_in_messages_become_names() {
        let mut world = TestCluster::nodes(2);
        world.grain(WEB, "web", 1, &[2]);
        for (message, expected) in [
            (
                format!("cannot hold a snapshot of grains/{WEB}: busy"),
                "cannot hold a snapshot of grains/web: busy",
            ),
            (format!("send {WEB} to node 2, epoch 1"), "send web to node n2, epoch 1"),
            ("node 7 has 2 copies".to_owned(), "node 7 has 2 copies"),
            ("é node 1".to_owned(), "é node n1"),
        ] {
            assert_eq!(world.cluster.with_names(&message), expected);
        }
    }
}
