//! How clients reach a manual cluster: its HTTP gateway, its published endpoints and `ordeal cluster env`.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;

use anyhow::Context;
use clap::Args;
use ordeal_client::local::LocalCluster;
use ordeal_client::tls::NodeTls;
use ordeal_client::{ClientConfig, http};

use super::{control, forward, quote};
use crate::node_id::NodeId;
use crate::run::progress::say;
use crate::system::ordeal::certificates::Certificates;

/// Holds the last default address of the gateway, which the next start tries first.
const HTTP_ADDRESS: &str = "http-address";

/// The HTTP flags of `ordeal cluster up`.
#[derive(Debug, Default, Args)]
pub(super) struct HttpArgs {
    /// Serve the HTTP API at this address [default: a free loopback port]
    #[arg(long, value_name = "IP:PORT", conflicts_with = "system")]
    http: Option<SocketAddr>,
    /// Do not serve the HTTP API.
    #[arg(long, conflicts_with = "http")]
    pub(super) no_http: bool,
}

/// Starts the gateway and publishes the endpoints until the returned file is closed. The calling process must
/// be in the host's network namespace.
pub(super) fn publish(
    dir: &Path,
    members: &BTreeMap<NodeId, String>,
    args: &HttpArgs,
    certificates: Option<&Certificates>,
) -> anyhow::Result<File> {
    let mut cluster = LocalCluster::default();
    cluster.endpoints = members.values().cloned().collect();
    cluster.tls = certificates.map(Certificates::of_client).unwrap_or_default();
    cluster.tls.install()?;
    if !args.no_http {
        let listener = listen(dir, args.http)?;
        let address = listener.local_addr()?;
        let load = |certificates: &Certificates| NodeTls::load(&certificates.of_node(NodeId(1)), NodeId(1));
        let tls = certificates.map(load).transpose()?.flatten();
        if tls.is_none() && !address.ip().is_loopback() {
            say(&format!("warning: anyone who can reach {address} can read and change all data; add --tls"));
        }
        cluster.http = Some(format!("{}://{address}", if tls.is_some() { "https" } else { "http" }));
        http::serve(listener, ClientConfig::new(&cluster.endpoints), tls).context("start the HTTP API")?;
    }
    cluster.publish(dir).with_context(|| format!("write the endpoints to {}", dir.display()))
}

/// Returns the cluster that runs in `dir`.
pub(super) fn find(dir: &Path) -> anyhow::Result<LocalCluster> {
    let found = LocalCluster::find(dir).map_err(|error| control::unreachable(dir, &error))?;
    found.ok_or_else(|| control::not_running(dir))
}

/// Shell commands that set the variables of this cluster.
pub(super) fn exports(cluster: &LocalCluster) -> String {
    let mut text = format!("export ORDEAL_ENDPOINTS={}\n", cluster.endpoints.join(","));
    text.extend(cluster.http.iter().map(|url| format!("export ORDEAL_HTTP={}\n", quote(url))));
    let tls = &cluster.tls;
    for (name, path) in [("ORDEAL_CACERT", &tls.cacert), ("ORDEAL_CERT", &tls.cert), ("ORDEAL_KEY", &tls.key)]
    {
        match path {
            Some(path) => text += &format!("export {name}={}\n", quote(path)),
            // Left over from another cluster.
            None if std::env::var_os(name).is_some() => text += &format!("unset {name}\n"),
            None => {}
        }
    }
    text
}

fn listen(dir: &Path, requested: Option<SocketAddr>) -> anyhow::Result<TcpListener> {
    if let Some(address) = requested {
        let failed = || format!("--http {address}\nhint: choose another address, or give --no-http");
        return forward::bind_again(&address.to_string()).with_context(failed);
    }
    let path = dir.join(HTTP_ADDRESS);
    let listener = std::fs::read_to_string(&path)
        .and_then(|address| forward::bind_again(&address))
        .or_else(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))
        .context("bind a loopback port")?;
    std::fs::write(&path, listener.local_addr()?.to_string())
        .with_context(|| format!("write {}", path.display()))?;
    Ok(listener)
}
