//! How clients reach a local cluster: its HTTP gateway, its Unix sockets, its published endpoints and
//! `ordeal cluster env`.

use std::collections::BTreeMap;
use std::fs::{File, Metadata, Permissions};
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::UnixListener;
use std::path::Path;

use anyhow::Context;
use clap::Args;
use ordeal_base::files;
use ordeal_builtin::adapter::certificates::Certificates;
use ordeal_client::audience::Audience;
use ordeal_client::local::LocalCluster;
use ordeal_client::tls::NodeTls;
use ordeal_client::wire::NodeId;
use ordeal_client::{ClientConfig, http};
use ordeal_history::display::counted;
use ordeal_output::progress::say;
use ordeal_system::file::FILE_NAME;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};

use super::{control, dir_flag, forward, is_default_dir, ports, print, quote, socket_path, status};

/// Holds the last default address of the gateway, which the next start tries first.
const HTTP_ADDRESS: &str = "http-address";
/// Holds its own inode and creation time, which no copy preserves.
const ADDRESS_OWNER: &str = "address-owner";
pub(super) const TLS_VARIABLES: [&str; 3] = ["ORDEAL_CACERT", "ORDEAL_CERT", "ORDEAL_KEY"];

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
    reserved: BTreeMap<NodeId, String>,
    (args, system): (&HttpArgs, Option<String>),
    certificates: Option<&Certificates>,
    audience: Audience,
) -> anyhow::Result<File> {
    let mut cluster = LocalCluster::default();
    cluster.endpoints = members.values().cloned().collect();
    cluster.system = system;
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
        // The gateway tries the addresses of later nodes once all of these have left.
        let config = ClientConfig { dial: reserved, ..ClientConfig::new(&cluster.endpoints) };
        http::serve(listener, config, tls, audience == Audience::Anyone).context("start the HTTP API")?;
    }
    cluster.publish(dir).with_context(|| format!("write the endpoints to {}", dir.display()))
}

/// Creates a Unix socket to which only this user and root can connect, whatever the umask and the directory's mode.
pub(super) fn listen_privately(dir_handle: &File, name: &str) -> io::Result<UnixListener> {
    let path = socket_path(dir_handle, name);
    let socket =
        rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    rustix::net::bind(&socket, &SocketAddrUnix::new(&path)?)?;
    // Nobody can connect before it listens.
    std::fs::set_permissions(&path, Permissions::from_mode(0o600))?;
    rustix::net::listen(&socket, nix::libc::SOMAXCONN)?;
    Ok(socket.into())
}

/// Returns the cluster that runs in `dir`.
pub(super) fn find(dir: &Path) -> anyhow::Result<LocalCluster> {
    let found = LocalCluster::find(dir).map_err(|error| control::unreachable(dir, &error))?;
    found.ok_or_else(|| control::not_running(dir))
}

/// Prints how to reach the cluster.
pub(super) fn announce(dir: &Path, cluster: &LocalCluster) -> anyhow::Result<()> {
    let nodes = counted(cluster.endpoints.len(), "node");
    print(&format!("up: {nodes} in {}\n{}", dir.display(), exports(dir, cluster)))?;
    if dir.join(FILE_NAME).exists() {
        ports::read(dir).iter().for_each(|it| say(&status::published(&it.name, it.port, &it.address)));
        say(&format!(
            "hint: the endpoints are the nodes' client ports; see: ordeal cluster status{}",
            dir_flag(dir)
        ));
    } else {
        say(&format!("hint: try: {}ordeal kv put greeting hello", prefix(dir)));
    }
    Ok(())
}

/// Shell commands that set the variables of this cluster.
pub(super) fn exports(dir: &Path, cluster: &LocalCluster) -> String {
    let mut text = format!("export ORDEAL_ENDPOINTS={}\n", cluster.endpoints.join(","));
    if std::env::var_os("ORDEAL_CLUSTER").is_some_and(|named| !named.is_empty() && Path::new(&named) != dir) {
        let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
        text += &format!("export ORDEAL_CLUSTER={}\n", quote(dir));
    }
    let tls = [&cluster.tls.cacert, &cluster.tls.cert, &cluster.tls.key].map(|path| path.as_ref().map(quote));
    let http = ("ORDEAL_HTTP", cluster.http.as_ref().map(quote));
    for (name, value) in [http].into_iter().chain(TLS_VARIABLES.into_iter().zip(tls)) {
        match value {
            Some(value) => text += &format!("export {name}={value}\n"),
            // Left over from another cluster.
            None if std::env::var_os(name).is_some() => text += &format!("unset {name}\n"),
            None => {}
        }
    }
    text
}

/// The words before an `ordeal kv` command that make it reach the cluster in `dir`, whatever variables are left over
/// from another one.
pub(super) fn prefix(dir: &Path) -> String {
    let stale = ["ORDEAL_ENDPOINTS"].into_iter().chain(TLS_VARIABLES);
    let unset: Vec<String> =
        stale.filter(|name| std::env::var_os(name).is_some()).map(|name| format!("-u {name} ")).collect();
    let env = if unset.is_empty() { String::new() } else { format!("env {}", unset.concat()) };
    if is_default_dir(dir) {
        return env;
    }
    format!("{env}ORDEAL_CLUSTER={} ", quote(dir))
}

/// Makes a copy of a cluster's directory choose new ports, so that the original's saved endpoints do not lead to
/// it. `ports` is the file that has those of the nodes.
pub(super) fn forget_addresses_of_original(dir: &Path, ports: &str) -> anyhow::Result<()> {
    let path = dir.join(ADDRESS_OWNER);
    let fingerprint = |file: Metadata| format!("{} {:?}\n", file.ino(), file.created().ok());
    let is_older_than_its_inode = |file: Metadata| file.created().ok() > file.modified().ok();
    let is_copy = match std::fs::read_to_string(&path) {
        Ok(recorded) => path.metadata().map(fingerprint).is_ok_and(|found| found != recorded),
        // Earlier releases did not write it.
        Err(_) => [ports, HTTP_ADDRESS]
            .iter()
            .any(|name| dir.join(name).metadata().is_ok_and(is_older_than_its_inode)),
    };
    if is_copy {
        say("warning: this directory is a copy, so its endpoints differ from the original's");
        for name in [ports, HTTP_ADDRESS] {
            let _absent = std::fs::remove_file(dir.join(name));
        }
    }
    // A new file each time, so that an older one that is written over it does not match.
    files::replace_with(&path, files::ORDINARY, |file| {
        file.write_all(fingerprint(file.metadata()?).as_bytes())
    })
    .with_context(|| format!("write {}", path.display()))
}

fn listen(dir: &Path, requested: Option<SocketAddr>) -> anyhow::Result<TcpListener> {
    if let Some(address) = requested {
        let failed = || format!("--http {address}\nhint: choose another address, or give --no-http");
        return forward::rebind(&address.to_string()).with_context(failed);
    }
    let path = dir.join(HTTP_ADDRESS);
    let listener = std::fs::read_to_string(&path)
        .and_then(|address| forward::rebind(&address))
        .or_else(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))
        .context("bind a loopback port")?;
    std::fs::write(&path, listener.local_addr()?.to_string())
        .with_context(|| format!("write {}", path.display()))?;
    Ok(listener)
}
