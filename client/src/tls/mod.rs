//! Mutual TLS for clients, peers and the HTTP API (docs/store/cluster.md).
//!
//! A certificate identifies a node by its id, as a DNS name such as `n1`, rather than by an address. It
//! therefore stays valid behind proxies and after a move. The handshake verifies the chain, and the name is
//! checked as soon as the other side has claimed an id, before any request or Raft message is exchanged.
//!
//! ```no_run
//! # use std::path::Path;
//! # use ordeal_client::{Client, ClientConfig, tls::ClientTls};
//! ClientTls::load(Path::new("ca.pem"), Path::new("client.pem"), Path::new("client-key.pem"))?.install();
//! let client = Client::new(ClientConfig::new(["127.0.0.1:7101"]))?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod node;
mod stream;

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, PoisonError, RwLock};

use clap::Args;
use encoding_rs_io::DecodeReaderBytesBuilder;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{AlertDescription, DigitallySignedStruct, RootCertStore, SignatureScheme};

pub use node::{NodeTls, NodeTlsArgs};
pub use stream::Stream;

use crate::wire::NodeId;

#[expect(deprecated, reason = "the post-quantum provider takes minutes to compile")]
static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));
static INSTALLED: RwLock<Option<ClientTls>> = RwLock::new(None);

/// A certificate, key or CA file that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{path:?}: {reason}")]
pub struct TlsError {
    path: PathBuf,
    reason: String,
    hint: String,
}

impl TlsError {
    /// A suggested remedy.
    #[must_use]
    pub fn hint(&self) -> &str {
        &self.hint
    }

    fn new(path: &Path, reason: String, hint: &str) -> TlsError {
        TlsError { path: path.to_owned(), reason, hint: hint.to_owned() }
    }
}

/// A client's certificate and the CAs that it trusts.
#[derive(Debug, Clone)]
pub struct ClientTls(Arc<rustls::ClientConfig>);

impl ClientTls {
    /// Reads the trusted CAs, the client's certificate chain and its key from PEM files.
    ///
    /// # Errors
    /// If a file is unreadable or invalid, or the key does not belong to the certificate.
    pub fn load(ca: &Path, cert: &Path, key: &Path) -> Result<ClientTls, TlsError> {
        Ok(ClientTls::new(read_roots(&[ca])?, read_identity(cert, key)?, Vec::new()))
    }

    /// Makes every connection that this process opens from now on use TLS with these settings.
    pub fn install(self) {
        *INSTALLED.write().unwrap_or_else(PoisonError::into_inner) = Some(self);
    }

    pub(crate) fn installed() -> Option<ClientTls> {
        INSTALLED.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn new(roots: Arc<RootCertStore>, identity: Arc<CertifiedKey>, protocols: Vec<Vec<u8>>) -> ClientTls {
        let mut config = rustls::ClientConfig::builder_with_provider(Arc::clone(&PROVIDER))
            .with_safe_default_protocol_versions()
            .expect("the provider supports the default versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(ChainVerifier(roots)))
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
        config.alpn_protocols = protocols;
        config.enable_sni = false;
        config.resumption = Resumption::disabled();
        ClientTls(Arc::new(config))
    }
}

/// The TLS flags of a client, named as in etcdctl.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args, serde::Serialize, serde::Deserialize)]
pub struct ClientTlsArgs {
    /// Connect with TLS, and trust nodes whose certificate is signed by a CA in this PEM file
    #[arg(long, global = true, env = "ORDEAL_CACERT", value_name = "FILE", help_heading = "TLS")]
    pub cacert: Option<PathBuf>,
    /// The client's certificate
    #[arg(long, global = true, env = "ORDEAL_CERT", value_name = "FILE", help_heading = "TLS")]
    pub cert: Option<PathBuf>,
    /// The client's private key
    #[arg(id = "tls_key", long = "key", global = true, env = "ORDEAL_KEY", value_name = "FILE")]
    #[arg(help_heading = "TLS")]
    pub key: Option<PathBuf>,
}

impl ClientTlsArgs {
    /// Loads and [installs](ClientTls::install) the files, if any are given.
    ///
    /// # Errors
    /// If only some of the three are given, or one is invalid.
    pub fn install(&self) -> Result<(), TlsError> {
        match (&self.cacert, &self.cert, &self.key) {
            (None, None, None) => Ok(()),
            (Some(ca), Some(cert), Some(key)) => ClientTls::load(ca, cert, key).map(ClientTls::install),
            (Some(given), _, _) | (_, Some(given), _) | (_, _, Some(given)) => Err(TlsError::new(
                given,
                "mutual TLS needs all of --cacert, --cert and --key".to_owned(),
                "`ordeal cluster env` prints them for a local cluster",
            )),
        }
    }
}

/// A plain connection to a node that uses TLS.
#[derive(Debug, thiserror::Error)]
#[error("the node requires TLS (--cacert, --cert and --key)")]
pub(crate) struct Required;

/// Whether an I/O error means that one side rejected the other's certificate, so that retrying is useless.
pub(crate) fn is_rejection(error: &io::Error) -> bool {
    use AlertDescription as Alert;
    let Some(inner) = error.get_ref() else { return false };
    inner.is::<Required>()
        || matches!(
            inner.downcast_ref(),
            Some(
                rustls::Error::InvalidCertificate(_)
                    | rustls::Error::AlertReceived(
                        Alert::BadCertificate
                            | Alert::CertificateExpired
                            | Alert::CertificateRequired
                            | Alert::CertificateUnknown
                            | Alert::DecryptError
                            | Alert::UnknownCA
                            | Alert::UnsupportedCertificate
                    )
            )
        )
}

/// Verifies a server's chain. [`Stream::expect_node`] verifies its name.
#[derive(Debug)]
struct ChainVerifier(Arc<RootCertStore>);

impl ServerCertVerifier for ChainVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        verify_server_chain(leaf, intermediates, &self.0, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, signature, &PROVIDER.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, signature, &PROVIDER.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        PROVIDER.signature_verification_algorithms.supported_schemes()
    }
}

fn verify_server_chain(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &RootCertStore,
    now: UnixTime,
) -> Result<(), rustls::Error> {
    let (leaf, algorithms) = (ParsedCertificate::try_from(leaf)?, PROVIDER.signature_verification_algorithms);
    verify_server_cert_signed_by_trust_anchor(&leaf, roots, intermediates, now, algorithms.all)
}

fn verify_name(leaf: &CertificateDer<'_>, node: NodeId) -> Result<(), rustls::Error> {
    let name = ServerName::try_from(node.to_string()).expect("a node id is a DNS name");
    rustls::client::verify_server_name(&ParsedCertificate::try_from(leaf)?, &name)
}

fn read_roots(paths: &[&Path]) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    for path in paths {
        let invalid =
            |error| TlsError::new(path, format!("invalid CA: {error}"), "name the CA's certificate");
        read_certificates(path)?.into_iter().try_for_each(|ca| roots.add(ca)).map_err(invalid)?;
    }
    Ok(Arc::new(roots))
}

fn read_identity(cert: &Path, key: &Path) -> Result<Arc<CertifiedKey>, TlsError> {
    let chain = read_certificates(cert)?;
    let der = PrivateKeyDer::from_pem_slice(&read(key)?);
    let der = der.map_err(|error| invalid_pem(key, "unencrypted private key", &error))?;
    CertifiedKey::from_der(chain, der, &PROVIDER).map(Arc::new).map_err(|error| {
        let hint = "name an X.509 v3 certificate and the key for which it was issued";
        TlsError::new(key, format!("cannot be used with {cert:?}: {error}"), hint)
    })
}

/// Returns at least one certificate.
fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(path)?).collect();
    all.and_then(|all| if all.is_empty() { Err(pem::Error::NoItemsFound) } else { Ok(all) })
        .map_err(|error| invalid_pem(path, "certificate", &error))
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    /// Several times the size of a system's whole CA bundle.
    const FILE_BYTES_MAX: u64 = 1 << 20;
    let unreadable =
        |error: io::Error| TlsError::new(path, error.to_string(), "check the path and its permissions");
    let file = File::open(path).map_err(unreadable)?.take(FILE_BYTES_MAX);
    // Windows editors may prepend a byte-order mark, or save UTF-16.
    let mut decoder = DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(file);
    let mut bytes = Vec::new();
    decoder.read_to_end(&mut bytes).map_err(unreadable)?;
    Ok(bytes)
}

fn invalid_pem(path: &Path, expected: &str, error: &pem::Error) -> TlsError {
    TlsError::new(path, format!("holds no {expected}: {error}"), "name a PEM file, with a -----BEGIN line")
}
