//! Generates a CA and the certificates of a local cluster (docs/store/cluster.md).

use std::fs::{DirBuilder, File};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::Context;
use ordeal_client::tls::{ClientTlsArgs, NodeTlsArgs};
use ordeal_client::wire::NodeId;
use rcgen::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use tempfile::TempDir;

use super::OrdealSystem;

/// A directory with `NAME.pem` and `NAME-key.pem` for `ca`, `client` and each node.
#[derive(Debug)]
pub struct Certificates {
    dir: PathBuf,
    /// The parent of `dir`, if it is deleted with this value.
    _temporary: Option<TempDir>,
}

impl Certificates {
    /// Makes the nodes of a system and this process's clients use TLS.
    pub fn secure(self, system: OrdealSystem) -> anyhow::Result<OrdealSystem> {
        self.of_client().install()?;
        Ok(OrdealSystem { certificates: Some(std::sync::Arc::new(self)), ..system })
    }

    /// Uses the certificates in `dir`, or generates them if it does not exist. They never expire.
    pub fn open(dir: &Path, nodes: &[NodeId]) -> anyhow::Result<Certificates> {
        if !dir.exists() {
            // Renamed when complete, so that an interruption leaves no partial set.
            let partial = dir.with_extension("new");
            generate(&partial, nodes)
                .and_then(|()| Ok(std::fs::rename(&partial, dir)?))
                .with_context(|| format!("generate certificates in {}", dir.display()))?;
        }
        Ok(Certificates { dir: std::path::absolute(dir)?, _temporary: None })
    }

    /// Signs a certificate for a new node with the CA in `dir`, unless the node has one.
    pub fn add_node(dir: &Path, node: NodeId) -> anyhow::Result<()> {
        if dir.join(format!("{node}-key.pem")).exists() {
            return Ok(());
        }
        let path = dir.join("ca-key.pem");
        let key = std::fs::read_to_string(&path).with_context(|| {
            format!("read {}\nhint: without it, put {node}.pem and {node}-key.pem there", path.display())
        })?;
        issue_for_node(dir, &Issuer::new(ca_parameters(), KeyPair::from_pem(&key)?), node)
    }

    /// Generates certificates for one run.
    pub(crate) fn temporary(nodes: &[NodeId]) -> anyhow::Result<Certificates> {
        let parent = TempDir::with_prefix("ordeal-tls-").context("create a directory for certificates")?;
        let Certificates { dir, .. } = Certificates::open(&parent.path().join("tls"), nodes)?;
        Ok(Certificates { dir, _temporary: Some(parent) })
    }

    pub fn of_client(&self) -> ClientTlsArgs {
        let file = |name| Some(self.dir.join(name));
        ClientTlsArgs { cacert: file("ca.pem"), cert: file("client.pem"), key: file("client-key.pem") }
    }

    pub fn of_node(&self, node: NodeId) -> NodeTlsArgs {
        let mut args = NodeTlsArgs::default();
        args.cert_file = Some(self.dir.join(format!("{node}.pem")));
        args.key_file = Some(self.dir.join(format!("{node}-key.pem")));
        args.trusted_ca_file = Some(self.dir.join("ca.pem"));
        args
    }
}

fn generate(dir: &Path, nodes: &[NodeId]) -> anyhow::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let key = KeyPair::generate()?;
    write(dir, "ca", &ca_parameters().self_signed(&key)?, &key)?;
    let issuer = Issuer::new(ca_parameters(), key);
    issue(dir, &issuer, "client", &[], &[ClientAuth])?;
    for &node in nodes {
        issue_for_node(dir, &issuer, node)?;
    }
    Ok(())
}

/// Later certificates name their issuer by these, so they must stay as they are.
fn ca_parameters() -> CertificateParams {
    let mut ca = CertificateParams::default();
    ca.distinguished_name.push(DnType::CommonName, "Ordeal cluster CA");
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    ca.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    ca
}

fn issue_for_node(dir: &Path, issuer: &Issuer<'_, KeyPair>, node: NodeId) -> anyhow::Result<()> {
    let name = node.to_string();
    // The loopback names are for HTTP clients, which verify the host.
    issue(dir, issuer, &name, &[&name, "localhost", "127.0.0.1", "::1"], &[ServerAuth, ClientAuth])
}

fn issue(
    dir: &Path,
    issuer: &Issuer<'_, KeyPair>,
    name: &str,
    hosts: &[&str],
    usages: &[ExtendedKeyUsagePurpose],
) -> anyhow::Result<()> {
    let mut params = CertificateParams::new(Vec::from_iter(hosts.iter().map(ToString::to_string)))?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.extended_key_usages = usages.to_vec();
    params.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate()?;
    write(dir, name, &params.signed_by(&key, issuer)?, &key)
}

fn write(dir: &Path, name: &str, certificate: &rcgen::Certificate, key: &KeyPair) -> anyhow::Result<()> {
    let files =
        [(format!("{name}.pem"), certificate.pem()), (format!("{name}-key.pem"), key.serialize_pem())];
    for (name, pem) in files {
        let mut file =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(dir.join(name))?;
        file.write_all(pem.as_bytes())?;
        file.sync_all()?;
    }
    Ok(())
}
