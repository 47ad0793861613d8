//! Tests with tokens that `signed.json` contains, with the public keys that verify them. The private keys were
//! deleted. The tokens of algorithms are valid until 2100, and the client secret is `secret`.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;

use super::*;

const REQUIRED: [&str; 4] = ["iss", "aud", "exp", "sub"];

#[derive(Deserialize)]
struct Signed {
    keys: Vec<Value>,
    tokens: BTreeMap<String, String>,
}

fn signed() -> Signed {
    serde_json::from_str(include_str!("signed.json")).unwrap()
}

fn verifier(algorithms: &[&str]) -> TokenVerifier {
    let keys = signed().keys.into_iter().filter_map(|key| serde_json::from_value(key).ok());
    TokenVerifier {
        issuer: "https://id.example.org".to_owned(),
        client: "scrap".to_owned(),
        secret: Some("secret".to_owned()),
        algorithms: algorithms.iter().map(|name| name.parse().unwrap()).collect(),
        keys: keys.collect(),
    }
}

const ALGORITHMS: [&str; 12] = [
    "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA", "HS256",
    "HS384", "HS512",
];

#[test]
fn every_algorithm_is_verified() {
    let tokens = signed().tokens;
    for name in ALGORITHMS {
        let token = &tokens[name];
        let claims = verifier(&ALGORITHMS).claims(token, &REQUIRED);
        assert_eq!(claims.unwrap_or_else(|error| panic!("{name}: {error}"))["sub"], "u1");

        // The signature of another token does not fit.
        let (text, _) = token.rsplit_once('.').unwrap();
        let (_, signature) = tokens["expired"].rsplit_once('.').unwrap();
        let forged = verifier(&ALGORITHMS).claims(&format!("{text}.{signature}"), &REQUIRED);
        assert_eq!(forged, Err(TokenError::Signature), "{name}");

        let others: Vec<&str> = ALGORITHMS.into_iter().filter(|other| *other != name).collect();
        let rejected = verifier(&others).claims(token, &REQUIRED);
        assert_eq!(rejected, Err(TokenError::Algorithm(name.parse().unwrap())));
    }
}

#[test]
fn token_that_is_not_for_this_login_is_rejected() {
    let tokens = signed().tokens;
    let cases = [
        ("expired", TokenError::Expired),
        ("other issuer", TokenError::Issuer),
        ("other audience", TokenError::Audience),
        ("other key", TokenError::Signature),
        ("unpublished key", TokenError::NoKey),
        ("public key as secret", TokenError::Signature),
    ];
    for (name, expected) in cases {
        assert_eq!(verifier(&ALGORITHMS).claims(&tokens[name], &REQUIRED), Err(expected), "{name}");
    }
    for name in ["unsigned", "without exp", "access token"] {
        let error = verifier(&ALGORITHMS).claims(&tokens[name], &REQUIRED).unwrap_err();
        assert!(matches!(error, TokenError::Invalid(_)), "{name}: {error}");
    }
}

#[test]
fn type_of_a_token_can_have_the_long_form() {
    verifier(&ALGORITHMS).claims(&signed().tokens["long type"], &REQUIRED).unwrap();
}

#[test]
fn key_for_another_purpose_is_not_used() {
    let mut verifier = verifier(&ALGORITHMS);
    for key in &mut verifier.keys {
        key.common.key_algorithm = Some(KeyAlgorithm::RSA_OAEP);
    }
    let rejected = verifier.claims(&signed().tokens["RS256"], &REQUIRED);
    assert_eq!(rejected, Err(TokenError::NoKey));
}

#[test]
fn client_without_a_secret_accepts_no_token_signed_with_one() {
    let public = TokenVerifier { secret: None, ..verifier(&ALGORITHMS) };
    assert_eq!(public.claims(&signed().tokens["HS256"], &REQUIRED), Err(TokenError::NoSecret));
}

#[test]
fn key_with_leading_zeros_is_accepted() {
    let mut verifier = verifier(&ALGORITHMS);
    for key in &mut verifier.keys {
        if let jsonwebtoken::jwk::AlgorithmParameters::RSA(rsa) = &mut key.algorithm {
            let modulus = URL_SAFE_NO_PAD.decode(&rsa.n).unwrap();
            rsa.n = URL_SAFE_NO_PAD.encode([vec![0], modulus].concat());
        }
    }
    verifier.claims(&signed().tokens["RS256"], &REQUIRED).unwrap();
}
