//! Tests which passkeys the API rejects, and when they end. `scrapd/ui/tests` uses the authenticator of a real browser.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::digest::{SHA256, digest};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING as P256, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};

use super::browser::{OWN, send, sign_in, user};
use super::lab::Lab;

const HOST: &str = "scrap.home.test";
/// The flags of an authenticator: the user is present, is verified, the passkey has a backup, and a new one follows.
const PRESENT: u8 = 0x01;
const VERIFIED: u8 = 0x04;
const SYNCHRONISED: u8 = 0x18;
const ATTESTED: u8 = 0x40;

/// An authenticator with one credential, whose id is its public key.
struct Key(EcdsaKeyPair);

impl Key {
    fn new() -> Self {
        let random = SystemRandom::new();
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(&P256, &random).unwrap();
        Self(EcdsaKeyPair::from_pkcs8(&P256, pkcs8.as_ref(), &random).unwrap())
    }

    fn id(&self) -> &[u8] {
        &self.0.public_key().as_ref()[1..]
    }

    fn response(&self, challenge: &Value, response: Value) -> Value {
        let id = BASE64.encode(self.id());
        let credential = json!({"id": id, "rawId": id, "type": "public-key", "response": response});
        json!({"id": challenge["id"], "credential": credential})
    }

    fn create(&self, challenge: &Value) -> Value {
        let (x, y) = self.id().split_at(32);
        // CBOR: a key for ES256, and an attestation of the format `none`.
        let key = [b"\xa5\x01\x02\x03\x26\x20\x01\x21\x58\x20", x, b"\x22\x58\x20", y].concat();
        let head = authenticator_data(PRESENT | VERIFIED | ATTESTED);
        let data = [&head[..], &[0; 16], &[0, 64], self.id(), &key].concat();
        let length = [u8::try_from(data.len()).unwrap()];
        let object = [&b"\xa3\x63fmt\x64none\x67attStmt\xa0\x68authData\x58"[..], &length, &data];
        let client = client_data("create", challenge, HOST);
        let response = json!({"attestationObject": BASE64.encode(object.concat()), "clientDataJSON": BASE64.encode(client)});
        self.response(challenge, response)
    }

    fn sign(&self, challenge: &Value, origin: &str, flags: u8) -> Value {
        let (data, client) = (authenticator_data(flags), client_data("get", challenge, origin));
        let signed = [&data, digest(&SHA256, client.as_bytes()).as_ref()].concat();
        let signature = self.0.sign(&SystemRandom::new(), &signed).unwrap();
        let response = json!({
            "authenticatorData": BASE64.encode(data),
            "clientDataJSON": BASE64.encode(client),
            "signature": BASE64.encode(signature),
        });
        json!({"passkey": self.response(challenge, response), "device": "Laptop"})
    }
}

fn authenticator_data(flags: u8) -> Vec<u8> {
    [digest(&SHA256, HOST.as_bytes()).as_ref(), &[flags, 0, 0, 0, 0]].concat()
}

fn client_data(kind: &str, challenge: &Value, host: &str) -> String {
    let (challenge, origin) = (&challenge["options"]["challenge"], format!("https://{host}"));
    json!({"type": format!("webauthn.{kind}"), "challenge": challenge, "origin": origin})
        .to_string()
}

async fn post(lab: &Lab, path: &str, cookie: &str, body: Value) -> Value {
    let (status, _, body) =
        send(&lab.nodes[0], "POST", path, &[OWN, ("cookie", cookie)], body).await;
    assert_eq!(status, 201, "{}", String::from_utf8_lossy(&body));
    serde_json::from_slice(&body).unwrap()
}

async fn challenge(lab: &Lab) -> Value {
    post(lab, "/v1/session/challenges", "", json!({"host": HOST})).await
}

/// Opens a link and adds a passkey. Returns the cookie, the authenticator and the token of the passkey.
async fn enrol(lab: &Lab, link: Value) -> (String, Key, Value) {
    let code = lab.post("/v1/session/links", &link.to_string()).await.ok(201).json()["code"].take();
    let cookie = sign_in(&lab.nodes[0], json!({"code": code, "device": "iPhone"})).await.unwrap();
    let begin = json!({"host": HOST, "register": true});
    let key = Key::new();
    let mut body = key.create(&post(lab, "/v1/session/challenges", &cookie, begin).await);
    body["device"] = json!("iPhone");
    let token = post(lab, "/v1/session/passkeys", &cookie, body).await;
    (cookie, key, token)
}

async fn use_passkey(lab: &Lab, key: &Key) -> Result<String, u16> {
    sign_in(&lab.nodes[0], key.sign(&challenge(lab).await, HOST, PRESENT | VERIFIED)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn passkey_outlasts_a_sign_out_and_has_the_permissions_of_its_link() {
    let lab = Lab::one().await;
    let (cookie, key, _) = enrol(&lab, json!({"role": "owner", "grains": {"owner": "ana"}})).await;
    send(&lab.nodes[0], "DELETE", "/v1/session", &[OWN, ("cookie", &cookie)], Value::Null).await;
    assert_eq!(user(&lab.nodes[0], &cookie).await, Value::Null);
    let mut client = user(&lab.nodes[0], &use_passkey(&lab, &key).await.unwrap()).await;
    assert!(client["name"].take().as_str().unwrap().ends_with(" (Laptop)"));
    let expected = json!({
        "name": null, "role": "owner", "grains": {"owner": "ana"}, "device": "Laptop",
        "mayAddPasskey": true, "hasPasskey": true,
    });
    assert_eq!(client, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn passkey_and_its_sessions_end_with_the_session_that_has_added_it() {
    let lab = Lab::one().await;
    let (_, key, token) = enrol(&lab, json!({"role": "admin", "expires": "1h"})).await;
    let cookie = use_passkey(&lab, &key).await.unwrap();
    let tokens = lab.get("/v1/tokens").await.json();
    let until = |it: &Value| serde_json::from_value(it["until"].clone()).unwrap();
    let limit = scrap_host::os::clock::wall() + scrap_schema::unit::Span::from_secs(3_600);
    assert!(tokens.as_array().unwrap().iter().all(|it| limit >= until(it)), "{tokens}");
    let parent = format!("/v1/tokens/{}", token["parent"].as_str().unwrap());
    lab.send("DELETE", &parent, &[], "").await.ok(204);
    assert_eq!(user(&lab.nodes[0], &cookie).await, Value::Null);
    assert_eq!(use_passkey(&lab, &key).await, Err(401));
}

#[tokio::test(flavor = "multi_thread")]
async fn response_is_rejected_if_it_is_repeated_foreign_or_without_a_pin() {
    let lab = Lab::one().await;
    let ((_, key, _), node) = (enrol(&lab, json!({"role": "admin"})).await, &lab.nodes[0]);
    let accepted = key.sign(&challenge(&lab).await, HOST, PRESENT | VERIFIED);
    sign_in(node, accepted.clone()).await.unwrap();
    let mut other_key = Key::new().sign(&challenge(&lab).await, HOST, PRESENT | VERIFIED);
    for field in ["id", "rawId"] {
        other_key["passkey"]["credential"][field] = json!(BASE64.encode(key.id()));
    }
    let other_page = key.sign(&challenge(&lab).await, "app.home.test", PRESENT | VERIFIED);
    let without_pin = key.sign(&challenge(&lab).await, HOST, PRESENT);
    for body in [accepted, other_key, other_page, without_pin] {
        assert_eq!(sign_in(node, body.clone()).await, Err(401), "{body}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn passkey_works_when_its_synchronisation_begins_and_ends() {
    let lab = Lab::one().await;
    let (_, key, _) = enrol(&lab, json!({"role": "admin"})).await;
    for flags in [PRESENT | VERIFIED | SYNCHRONISED, PRESENT | VERIFIED] {
        sign_in(&lab.nodes[0], key.sign(&challenge(&lab).await, HOST, flags)).await.unwrap();
    }
}
