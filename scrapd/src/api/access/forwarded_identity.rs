//! How a node identifies the client of a request that it forwards to another node.

use axum::http::HeaderValue;

use super::principal::{Principal, PrincipalSource};

/// Header of a request that another node has forwarded.
pub(crate) const HEADER_HOP: &str = "x-scrap-hop";
/// Header of a forwarded request: the identity of its client. The receiving node looks up tokens itself.
pub(crate) const HEADER_CLIENT_IDENTITY: &str = "x-scrap-as";
/// First word of this header for a token. The name and the hash of the secret follow.
pub(crate) const TOKEN: &str = "token";

/// How the client is identified to the next node when a request is forwarded.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum OnBehalfOf {
    /// By the original headers of the request.
    AsIs,
    /// By this value of [`HEADER_CLIENT_IDENTITY`], without the token.
    Header(HeaderValue),
    /// Not from this node: the next one must not read the token, and accepts its hash only from a node that can sign
    /// certificates. Such a node has to forward the request.
    NotFromHere,
}

/// Returns how the client is identified to the next node, depending on which of the two nodes can sign certificates.
/// Only nodes that can sign receive the token, because they could impersonate every client anyway. The others receive
/// its name and hash, and accept them only from a node that can sign.
pub(crate) fn forwarded_identity(
    principal: Option<&Principal>,
    it_signs: bool,
    we_sign: bool,
) -> OnBehalfOf {
    let message = match principal.map(|principal| (&principal.source, principal.role)) {
        Some((PrincipalSource::User(user), Some(role))) => format!("{role} {user}"),
        Some((PrincipalSource::Token(..), _)) if !it_signs && !we_sign => {
            return OnBehalfOf::NotFromHere;
        }
        Some((PrincipalSource::Token(name, digest), _)) if !it_signs => {
            format!("{TOKEN} {name} {digest}")
        }
        Some(_) | None => return OnBehalfOf::AsIs,
    };
    HeaderValue::from_str(&message).map_or(OnBehalfOf::AsIs, OnBehalfOf::Header)
}

#[cfg(test)]
mod tests {
    use scrap_schema::access::Role;
    use scrap_schema::spec::Labels;

    use super::*;

    #[test]
    fn tokens_are_forwarded_only_to_nodes_that_can_sign() {
        let of = |source| {
            let (role, grains, who) = (Some(Role::Operator), Labels::new(), "x".to_owned());
            Principal { role, grains, account: who.clone(), who, source }
        };
        let message = |text| OnBehalfOf::Header(HeaderValue::from_static(text));
        let token = of(PrincipalSource::Token("ana".parse().unwrap(), "5f".to_owned()));
        let cases = [(true, true), (true, false), (false, true), (false, false)];
        let asked = cases.map(|(it, we)| forwarded_identity(Some(&token), it, we));
        let hash = message("token ana 5f");
        assert_eq!(asked, [OnBehalfOf::AsIs, OnBehalfOf::AsIs, hash, OnBehalfOf::NotFromHere]);
        let user = of(PrincipalSource::User(7));
        for (it, we) in cases {
            assert_eq!(forwarded_identity(Some(&user), it, we), message("operator 7"));
        }
    }
}
