//! A node's side of TLS. Clients and peers share one port, and peers announce themselves with ALPN.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, RootCertStore, ServerConfig};

use super::{
    ClientTls, PROVIDER, Stream, TlsError, read_identity, read_roots, verify_name, verify_server_chain,
};
use crate::wire::NodeId;

const PEER_PROTOCOL: &[u8] = b"ordeal-peer";

/// The TLS flags of a node, named as in etcd.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "TLS")]
#[non_exhaustive]
pub struct NodeTlsArgs {
    /// Require mutual TLS, with this certificate. It must have the node's id as a DNS name.
    #[arg(long, value_name = "FILE", requires_all = ["key_file", "trusted_ca_file"])]
    pub cert_file: Option<PathBuf>,
    /// The private key of --cert-file.
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    pub key_file: Option<PathBuf>,
    /// The CAs that sign client certificates.
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    pub trusted_ca_file: Option<PathBuf>,
    /// The certificate to show to other nodes [default: --cert-file]
    #[arg(long, value_name = "FILE", requires_all = ["cert_file", "peer_key_file"])]
    pub peer_cert_file: Option<PathBuf>,
    /// The private key of --peer-cert-file.
    #[arg(long, value_name = "FILE", requires = "peer_cert_file")]
    pub peer_key_file: Option<PathBuf>,
    /// The CAs that sign the certificates of other nodes [default: --trusted-ca-file]
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    pub peer_trusted_ca_file: Option<PathBuf>,
}

/// A node's certificates and the CAs that it trusts.
#[derive(Debug, Clone)]
pub struct NodeTls {
    server: Arc<ServerConfig>,
    dialer: ClientTls,
    peer_roots: Arc<RootCertStore>,
}

impl NodeTls {
    /// Reads the files of `node`. Returns `None` if the flags do not enable TLS.
    ///
    /// # Errors
    /// If a file is invalid, or other nodes or clients would reject this node's certificates.
    pub fn load(args: &NodeTlsArgs, node: NodeId) -> Result<Option<NodeTls>, TlsError> {
        let (Some(cert), Some(key), Some(ca)) = (&args.cert_file, &args.key_file, &args.trusted_ca_file)
        else {
            return Ok(None);
        };
        let peer_cert = args.peer_cert_file.as_ref().unwrap_or(cert);
        let peer_ca = args.peer_trusted_ca_file.as_ref().unwrap_or(ca);
        let certificates = Certificates {
            for_clients: read_node_identity(cert, key, node)?,
            for_peers: read_node_identity(peer_cert, args.peer_key_file.as_ref().unwrap_or(key), node)?,
        };
        let peer_roots = read_roots(&[peer_ca])?;
        // A node may also act as a client, so the handshake accepts both CAs. `expect_peer` is stricter.
        let roots = read_roots(&[ca, peer_ca])?;
        let verifier = client_verifier(Arc::clone(&roots));

        let (chain, now) = (&certificates.for_peers.cert, UnixTime::now());
        verify_peer(chain, &peer_roots, node)
            .and_then(|()| verifier.verify_client_cert(&chain[0], &chain[1..], now))
            .map_err(|error| {
                let hint = "it must be current, signed by the peer CA, and allow serverAuth and clientAuth";
                TlsError::new(peer_cert, format!("other nodes would reject it: {error}"), hint)
            })?;
        verify_for_clients(&certificates.for_clients.cert, &roots).map_err(|error| {
            TlsError::new(
                cert,
                format!("clients would reject it: {error}"),
                "it must be current and allow serverAuth",
            )
        })?;

        let identity = Arc::clone(&certificates.for_peers);
        let dialer = ClientTls::new(Arc::clone(&peer_roots), identity, vec![PEER_PROTOCOL.to_vec()]);
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&PROVIDER))
            .with_safe_default_protocol_versions()
            .expect("the provider supports the default versions")
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(certificates));
        // Without resumption, every connection checks that the certificate is still valid.
        server.send_tls13_tickets = 0;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(Some(NodeTls { server: Arc::new(server), dialer, peer_roots }))
    }

    /// The settings with which this node connects to others.
    #[must_use]
    pub fn dialer(&self) -> &ClientTls {
        &self.dialer
    }

    /// Checks that the certificate of an accepted connection allows it to act as the peer `node`.
    ///
    /// # Errors
    /// If it is a client's or another node's certificate.
    pub fn expect_peer<S>(&self, stream: &Stream<S>, node: NodeId) -> io::Result<()> {
        verify_peer(stream.certificates().unwrap_or_default(), &self.peer_roots, node)
            .map_err(io::Error::other)
    }

    pub(super) fn server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.server)
    }
}

#[derive(Debug)]
struct Certificates {
    for_clients: Arc<CertifiedKey>,
    for_peers: Arc<CertifiedKey>,
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_peer = hello.alpn().is_some_and(|mut offered| offered.any(|name| name == PEER_PROTOCOL));
        Some(Arc::clone(if is_peer { &self.for_peers } else { &self.for_clients }))
    }
}

fn read_node_identity(cert: &Path, key: &Path, node: NodeId) -> Result<Arc<CertifiedKey>, TlsError> {
    let identity = read_identity(cert, key)?;
    verify_name(&identity.cert[0], node).map_err(|_| {
        let hint = format!("issue it with the extension subjectAltName=DNS:{node}");
        TlsError::new(cert, format!("is not a certificate of {node}"), &hint)
    })?;
    Ok(identity)
}

fn client_verifier(roots: Arc<RootCertStore>) -> Arc<dyn ClientCertVerifier> {
    let builder = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&PROVIDER));
    builder.build().expect("there is at least one root")
}

/// Checks dates and purposes, which are verified before the issuer. Clients may trust a CA that this node lacks.
fn verify_for_clients(chain: &[CertificateDer<'_>], roots: &RootCertStore) -> Result<(), rustls::Error> {
    use CertificateError as CertError;
    match verify_server_chain(&chain[0], &chain[1..], roots, UnixTime::now()) {
        Err(rustls::Error::InvalidCertificate(
            cause @ (CertError::Expired
            | CertError::ExpiredContext { .. }
            | CertError::NotValidYet
            | CertError::NotValidYetContext { .. }
            | CertError::InvalidPurpose
            | CertError::InvalidPurposeContext { .. }),
        )) => Err(cause.into()),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn verify_peer(
    chain: &[CertificateDer<'_>],
    roots: &RootCertStore,
    node: NodeId,
) -> Result<(), rustls::Error> {
    let (leaf, intermediates) = chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
    verify_name(leaf, node)?;
    verify_server_chain(leaf, intermediates, roots, UnixTime::now())
}
