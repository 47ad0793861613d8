//! Makes the rules for `ingress` of several manifests comparable. A project joins adjacent ports to a range, so a new
//! port would otherwise replace the rule of its neighbour.
//!
//! **Invariant:** splitting opens and closes no port.

use std::collections::BTreeSet;

use scrap_schema::spec::{Ingress, Ports};
use serde_json::{Value, json};

use super::three_way::{ITEMS_MAX, put};

const INGRESS: &str = "/spec/ingress";

/// The lists of rules that were split, each with the form in which it was written.
pub(super) struct Forms(Vec<(Vec<Value>, Value)>);

/// Splits the ranges of the manifests at the ends of all other ranges. Invalid rules stay as they are.
pub(super) fn align(manifests: [&mut Value; 3]) -> Forms {
    let parse = |manifest: &Value| {
        let rules = serde_json::from_value::<Vec<Ingress>>(manifest.pointer(INGRESS)?.clone());
        rules.ok().filter(|it| it.len() <= ITEMS_MAX / 8)
    };
    let parsed = manifests.map(|manifest| (parse(manifest), manifest));
    let ranges = parsed.iter().flat_map(|(rules, _)| rules).flatten().filter_map(Ingress::range);
    let starts: BTreeSet<u16> =
        ranges.flat_map(|(first, last)| [Some(first), last.checked_add(1)]).flatten().collect();
    let mut forms = Vec::new();
    for (rules, manifest) in parsed {
        let Some(rules) = rules else { continue };
        let parts: Vec<Value> = rules.iter().flat_map(|it| split(it, &starts)).collect();
        forms.push((parts.clone(), manifest["spec"]["ingress"].take()));
        put(manifest, INGRESS, Some(Value::Array(parts)));
    }
    Forms(forms)
}

fn split(rule: &Ingress, starts: &BTreeSet<u16>) -> Vec<Value> {
    let ports = rule.ports.filter(|it| rule.port.is_none() && it.first <= it.last);
    let Some(Ports { first, last }) = ports else { return vec![json!(rule)] };
    let firsts = || starts.range(first..=last).copied();
    let lasts = firsts().skip(1).map(|next| next - 1).chain([last]);
    let part = |(first, last): (u16, u16)| {
        let ports = (first < last).then_some(Ports { first, last });
        json!(Ingress { port: ports.is_none().then_some(first), ports, ..rule.clone() })
    };
    firsts().zip(lasts).map(part).collect()
}

impl Forms {
    /// Gives the rules of a manifest the form of the first manifest that had the same ones.
    pub(super) fn restore(self, manifest: &mut Value) {
        let Some(Value::Array(rules)) = manifest.pointer(INGRESS) else { return };
        let has_same = |parts: &[Value]| {
            parts.len() == rules.len() && parts.iter().all(|it| rules.contains(it))
        };
        if let Some((_, written)) = self.0.into_iter().find(|(parts, _)| has_same(parts)) {
            put(manifest, INGRESS, Some(written));
        }
    }
}
