//! The open challenges for passkeys. Only the memory of the leader contains them, so each is accepted at most once.

use std::collections::BTreeMap;
use std::sync::Mutex;

use scrap_host::os::clock;
use scrap_host::os::sync::lock;
use scrap_schema::id::Name;
use scrap_schema::time::BootTime;
use scrap_schema::unit::Span;
use webauthn_rs::prelude as webauthn;

const CHALLENGE_LIFETIME: Span = Span::from_secs(300);
/// Maximum number of open challenges. A new one replaces the oldest.
const CHALLENGES_MAX: usize = 1_000;

/// The open challenges by their id. Newer ids are greater.
#[derive(Default)]
pub(crate) struct Challenges(Mutex<BTreeMap<String, Challenge>>);

struct Challenge {
    host: String,
    ceremony: Ceremony,
    ends: BootTime,
}

/// What a challenge is for.
pub(crate) enum Ceremony {
    /// The session with this token adds a passkey.
    Register(Name, webauthn::PasskeyRegistration),
    SignIn(webauthn::DiscoverableAuthentication),
}

impl Challenges {
    /// Adds a challenge for a host name, and returns its id.
    pub(crate) fn add(&self, host: String, ceremony: Ceremony) -> String {
        let id = uuid::Uuid::now_v7().simple().to_string();
        let mut open = lock(&self.0);
        if open.len() >= CHALLENGES_MAX {
            open.pop_first();
        }
        let ends = clock::boot_time() + CHALLENGE_LIFETIME;
        open.insert(id.clone(), Challenge { host, ceremony, ends });
        id
    }

    /// Removes a challenge. Returns it with its host name, unless it has expired.
    pub(crate) fn take(&self, id: &str) -> Option<(String, Ceremony)> {
        let challenge = lock(&self.0).remove(id)?;
        (challenge.ends > clock::boot_time()).then_some((challenge.host, challenge.ceremony))
    }
}
