//! Reads typed values from the tree.
//!
//! **Invariant:** a function returns nothing for an absent or empty value, and for a wrong one after it has recorded
//! the error.

use scrap_schema::strict::nearest;
use scrap_schema::unit::{Bytes, Span};

use crate::Reader;
use crate::load::join;
use crate::text::Text;
use crate::yaml::{Node, Value};

/// Returns whether a table of words that are separated by spaces contains a word.
pub(crate) fn is_among(word: &str, table: &str) -> bool {
    table.split_whitespace().any(|it| it == word)
}

/// Returns a hint with the most similar word, or else the given one.
pub(crate) fn suggest<'w>(word: &str, known: impl Iterator<Item = &'w str>, hint: &str) -> String {
    let similar = (word.len() <= 64).then(|| nearest(word, known.take(256))).flatten();
    similar.map_or_else(|| hint.to_owned(), |similar| format!("did you mean `{similar}`?"))
}

impl Reader<'_> {
    pub(crate) fn expect_map(&mut self, node: &Node) {
        if matches!(node.value, Value::Scalar(_) | Value::List(_)) {
            let message = format!("line {} must begin a mapping", node.line);
            self.refuse(node, &message, "write `key: value` in indented lines, without `-`");
        }
    }

    /// Refuses the keys of a block that are neither in the table nor extensions.
    pub(crate) fn check_keys(&mut self, block: &Node, known: &str) {
        self.expect_map(block);
        for (key, node) in block.entries() {
            if !key.starts_with("x-") && !is_among(key, known) {
                let hint =
                    suggest(key, known.split_whitespace(), "check its indentation, or remove it");
                self.refuse(node, &format!("unknown key `{key}`"), &hint);
            }
        }
    }

    /// Returns the block at the end of a dotted path. It may have the keys `used`, and the keys `unused` with a notice.
    pub(crate) fn block<'n>(
        &mut self,
        parent: &'n Node,
        path: &str,
        used: &str,
        unused: &str,
    ) -> Option<&'n Node> {
        let block = path.split('.').try_fold(parent, Node::get)?;
        self.check_keys(block, &format!("{used} {unused}"));
        self.unused(block, &format!("{path}."), unused);
        Some(block)
    }

    /// Returns the definition of a name in a top-level section.
    pub(crate) fn declared<'n>(
        &mut self,
        root: &'n Node,
        section: &str,
        name: &str,
        at: &Node,
    ) -> Option<&'n Node> {
        let found = root.get(section).and_then(|all| all.entry(name));
        if found.is_none() {
            let names = root.get(section).into_iter().flat_map(Node::entries).map(|it| it.0);
            let hint = suggest(name, names, &format!("add it to the top-level key `{section}`"));
            self.invalid(at, &format!("`{name}` is not among the `{section}`"), &hint);
        }
        found
    }

    pub(crate) fn entries<'n>(&mut self, block: &'n Node, key: &str) -> Vec<(&'n str, &'n Node)> {
        let node = block.get(key).inspect(|node| self.expect_map(node));
        node.into_iter().flat_map(Node::entries).collect()
    }

    pub(crate) fn items<'n>(&mut self, block: &'n Node, key: &str) -> &'n [Node] {
        let Some(node) = block.get(key) else { return &[] };
        let Value::List(items) = &node.value else {
            self.refuse(node, &format!("`{key}` must be a list"), "begin each entry with `- `");
            return &[];
        };
        items
    }

    /// Returns the texts of a list with their nodes.
    pub(crate) fn strings<'n>(&mut self, block: &'n Node, key: &str) -> Vec<(String, &'n Node)> {
        let items = self.items(block, key).iter();
        items.filter_map(|item| Some((self.scalar(item)?, item))).collect()
    }

    /// Returns a scalar, even if it is empty.
    pub(crate) fn text<'n>(&mut self, node: &'n Node) -> Option<&'n Text> {
        match &node.value {
            Value::Scalar(text) => return Some(text),
            Value::Null => (),
            Value::List(_) | Value::Map(_) => {
                let message = format!("line {} must have a single value", node.line);
                self.refuse(node, &message, "put a text that contains `: ` or `[` into quotes");
            }
        }
        None
    }

    pub(crate) fn scalar(&mut self, node: &Node) -> Option<String> {
        self.text(node).map(Text::plain).filter(|text| !text.is_empty())
    }

    pub(crate) fn string(&mut self, block: &Node, key: &str) -> Option<String> {
        self.scalar(block.get(key)?)
    }

    /// Returns a path for [`crate::Files::read`].
    pub(crate) fn path(&mut self, node: &Node) -> Option<String> {
        let written = self.scalar(node)?;
        Some(self.expand_home(&locate(node, &written)))
    }

    pub(crate) fn expand_home(&self, path: &str) -> String {
        let home = path.strip_prefix('~').and_then(|it| Some((it, self.process_variable("HOME")?)));
        home.map_or_else(|| path.to_owned(), |(rest, home)| join(&home, &format!(".{rest}")))
    }

    /// Parses a scalar. `what` is its kind with an article, and an example.
    pub(crate) fn parsed<T>(
        &mut self,
        node: Option<&Node>,
        (what, example): (&str, &str),
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        let text = self.scalar(node?)?;
        let value = parse(&text);
        if value.is_none() {
            let hint = format!("write for example `{example}`");
            self.invalid(node?, &format!("`{text}` is not {what}"), &hint);
        }
        value
    }

    pub(crate) fn flag(&mut self, block: &Node, key: &str) -> Option<bool> {
        self.parsed(block.get(key), ("a boolean", "true"), |text| match &*text.to_lowercase() {
            "true" | "yes" | "y" | "on" => Some(true),
            "false" | "no" | "n" | "off" => Some(false),
            _ => None,
        })
    }

    pub(crate) fn is_on(&mut self, block: &Node, key: &str) -> bool {
        self.flag(block, key) == Some(true)
    }

    pub(crate) fn integer(&mut self, node: Option<&Node>) -> Option<i64> {
        self.parsed(node, ("a whole number", "1"), |text| text.parse().ok())
    }

    /// Returns a size, unless it stands for no limit.
    pub(crate) fn size(&mut self, block: &Node, key: &str) -> Option<Bytes> {
        self.parsed(block.get(key), ("a size", "512m"), size).filter(|size| size.0 > 0)
    }

    pub(crate) fn duration(&mut self, block: &Node, key: &str) -> Option<Span> {
        self.parsed(block.get(key), ("a duration", "1m30s"), duration)
    }
}

/// Returns a path of a node as seen from the folder of the project. A path in the home folder keeps its `~`.
pub(crate) fn locate(node: &Node, path: &str) -> String {
    // `${PWD}` means the folder of the project. Its name must not become part of the grain.
    if let Value::Scalar(text) = &node.value
        && let Some((folder, Some("PWD"))) = text.pieces().next()
        && let Some(rest) = path.strip_prefix(folder)
    {
        return join("", &format!("./{rest}"));
    }
    match path.strip_prefix('~') {
        Some(rest) => format!("~{}", join("/", rest)),
        None => join(&node.source.folder, path),
    }
}

/// Multiplies a decimal number that is not negative.
pub(crate) fn scale(number: &str, factor: f64) -> Option<u64> {
    let product = number.parse::<f64>().ok()? * factor;
    (0.0..1e18).contains(&product).then(|| product.round() as u64)
}

/// Parses a size such as `1.5g` or `128MB`. All units are powers of 1024.
pub(crate) fn size(text: &str) -> Option<Bytes> {
    let text = if text == "-1" { "0".to_owned() } else { text.to_lowercase() };
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = text.strip_prefix(number)?;
    let unit = unit.strip_suffix("ib").or(unit.strip_suffix('b')).unwrap_or(unit);
    let power = ["", "k", "m", "g", "t"].iter().zip(0..).find(|(name, _)| **name == unit)?.1;
    scale(number.trim_end(), 1024_f64.powi(power)).map(Bytes)
}

/// Parses a duration such as `1m30s`.
fn duration(text: &str) -> Option<Span> {
    const UNITS: [(&str, f64); 8] = [
        ("ns", 1e-6),
        ("us", 1e-3),
        ("ms", 1.0),
        ("s", 1e3),
        ("m", 6e4),
        ("h", 36e5),
        ("d", 864e5),
        ("w", 6048e5),
    ];
    let (mut rest, mut total) = (if text == "0" { "" } else { text }, 0_u64);
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(char::is_alphabetic)?);
        let (unit, factor) = UNITS.iter().find(|(unit, _)| after.starts_with(unit))?;
        total = total.checked_add(scale(number, *factor)?)?;
        rest = after.strip_prefix(unit)?;
    }
    Some(Span::from_ms(total))
}
