//! The WireGuard keys of tunnels. They are derived from the recovery key, so they survive a recovery from backups, and
//! change together with the other keys after a theft. Neither end can compute another key from its own.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use curve25519_dalek::MontgomeryPoint;
use scrap_schema::id::GrainId;
use scrap_schema::spec::Endpoint;

use super::RecoveryKey;

/// The key of one end of a tunnel. Must never be logged.
pub struct TunnelKey([u8; 32]);

impl TunnelKey {
    /// Returns the key of a VPS.
    #[must_use]
    pub fn of_vps(root: &RecoveryKey, endpoint: &Endpoint) -> Self {
        Self(root.derive_key("scrap 2027-01-04 tunnel key of a VPS", &endpoint.to_string()))
    }

    /// Returns the key of a grain. `series` is the id of its backups, which a restore keeps.
    #[must_use]
    pub fn of_grain(root: &RecoveryKey, endpoint: &Endpoint, series: GrainId) -> Self {
        Self(
            root.derive_key(
                "scrap 2027-01-04 tunnel key of a grain",
                &format!("{endpoint} {series}"),
            ),
        )
    }

    /// Returns the private key in Base64.
    #[must_use]
    pub fn reveal(&self) -> String {
        BASE64.encode(self.0)
    }

    /// Returns the public key in Base64.
    #[must_use]
    pub fn public(&self) -> String {
        BASE64.encode(MontgomeryPoint::mul_base_clamped(self.0).as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The files on the VPSs of users contain these keys.
    #[test]
    fn keys_never_change_and_differ_for_each_end() {
        let root: RecoveryKey = ["aaaaa-bbbbb-ccccc-ddddd-eeeee"; 2].join(".").parse().unwrap();
        let [one, other] = ["vps.example.org", "vps.example.org:1"].map(|it| it.parse().unwrap());
        let keys = [
            TunnelKey::of_vps(&root, &one),
            TunnelKey::of_vps(&root, &other),
            TunnelKey::of_grain(&root, &one, GrainId(1)),
            TunnelKey::of_grain(&root, &one, GrainId(2)),
            TunnelKey::of_grain(&root, &other, GrainId(1)),
        ];
        expect_test::expect![[r#"
            DfDMhvw3whj66Iy5/IWzBAoThGZHWvRGIjHAf84CQBw=
            myao/wvHnAU/yiOiIWcZRLUjoVfveEnsupbplsEKAws=
            mmHZXxMdoVDt+m7S4dA9/CDk9XEgL2VZw8K734qoxHs=
            XAUHzuilsvbj7im7Up7iGaIwzONb5ys1GXmXAW6WQxA=
            sT4rWl/zXZo1nM3QCnwW5rYYpYJwkXxoRG9+Y868oAc=
        "#]]
        .assert_eq(&keys.map(|it| it.public() + "\n").concat());
    }
}
