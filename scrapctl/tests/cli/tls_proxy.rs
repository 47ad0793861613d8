//! Adds TLS to a fake node, and creates the connection string for it.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, mpsc};
use std::thread;

use rcgen::{CertifiedKey, KeyPair, generate_simple_self_signed};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use rustls::version::TLS13;
use scrap_schema::access::Role;
use scrap_wire::{ConnectionString, Token, crypto_provider};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

/// Returns the certificate that all fake nodes use.
fn certificate() -> &'static CertifiedKey<KeyPair> {
    static SHOWN: OnceLock<CertifiedKey<KeyPair>> = OnceLock::new();
    let names = vec!["*.any.scrap.internal".to_owned()];
    SHOWN.get_or_init(|| generate_simple_self_signed(names).unwrap())
}

/// Returns the connection string for these nodes.
pub(crate) fn connection_string(servers: &[&str]) -> String {
    let token = Token::generate(Role::Admin, "tester".parse().unwrap()).unwrap();
    let servers = servers.iter().map(|server| (*server).to_owned()).collect();
    ConnectionString::new("home".parse().unwrap(), servers, &certificate().cert.pem(), Some(token))
        .unwrap()
        .expose_secret()
}

/// Starts a TLS proxy for a node without TLS and returns its address.
pub(crate) fn start_tls_proxy(node: SocketAddr) -> String {
    let key = PrivateKeyDer::Pkcs8(certificate().signing_key.serialize_der().into());
    let config = ServerConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[&TLS13])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate().cert.der().clone()], key)
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let (notify, address) = mpsc::channel();
    thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async move {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            notify.send(listener.local_addr().unwrap()).unwrap();
            loop {
                let (outside, _) = listener.accept().await.unwrap();
                let acceptor = acceptor.clone();
                tokio::spawn(async move {
                    // Ignored: in some tests the client closes the connection.
                    let Ok(mut outside) = acceptor.accept(outside).await else { return };
                    let mut inside = TcpStream::connect(node).await.unwrap();
                    drop(copy_bidirectional(&mut outside, &mut inside).await);
                });
            }
        });
    });
    address.recv().unwrap().to_string()
}
