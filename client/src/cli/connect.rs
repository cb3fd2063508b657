//! The flags that say where a cluster is and how to authenticate to it.

use std::time::Duration;

use clap::Args;

use crate::affinity::handshake_all;
use crate::local::LocalCluster;
use crate::tls::ClientTlsArgs;

const ENDPOINTS: &str = "ORDEAL_ENDPOINTS";
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Args)]
pub(super) struct ConnectArgs {
    /// Comma-separated node addresses; one is enough to discover the others [default: $ORDEAL_ENDPOINTS, or those
    /// of the cluster that runs in $ORDEAL_CLUSTER or ./ordeal-cluster]
    #[arg(long, global = true, value_delimiter = ',', value_name = "HOST:PORT,…")]
    endpoints: Vec<String>,
    #[command(flatten)]
    tls: ClientTlsArgs,
}

impl ConnectArgs {
    /// Installs the TLS settings and returns the endpoints, or an error and a hint.
    pub(super) fn resolve(self) -> Result<Vec<String>, (String, String)> {
        let saved = std::env::var_os(ENDPOINTS).filter(|_| self.endpoints.is_empty());
        let given =
            saved.as_ref().map_or(self.endpoints.join(","), |list| list.to_string_lossy().into_owned());
        let given = given.split(',').map(|endpoint| endpoint.trim().to_owned());
        let mut endpoints: Vec<String> = given.filter(|endpoint| !endpoint.is_empty()).collect();
        let mut tls = self.tls;
        if endpoints.is_empty() {
            let local = find_local()?;
            endpoints = local.endpoints;
            if tls == ClientTlsArgs::default() {
                tls = local.tls;
            }
        }
        check_system(&endpoints)?;
        tls.install().map_err(|error| (error.to_string(), error.hint().to_owned()))?;
        if saved.is_some() {
            check_against_directory(&endpoints)?;
        }
        Ok(endpoints)
    }
}

/// Fails if the endpoints are those of a local cluster that runs another system.
fn check_system(endpoints: &[String]) -> Result<(), (String, String)> {
    let dir = LocalCluster::default_dir();
    let local = LocalCluster::find(&dir).ok().flatten();
    let local = local.filter(|local| endpoints.iter().any(|endpoint| local.endpoints.contains(endpoint)));
    let Some(system) = local.and_then(|local| local.system) else { return Ok(()) };
    Err((
        format!("the cluster in {dir:?} runs {}, and this command needs the built-in store", system.escape_debug()),
        "use that system's own client, at an address from `ordeal cluster status` or with `ordeal cluster exec`".to_owned(),
    ))
}

/// Fails if the two variables lead to different running clusters, since either may be left over.
pub fn check_against_directory(saved: &[String]) -> Result<(), (String, String)> {
    let Some(dir) = std::env::var_os("ORDEAL_CLUSTER").filter(|dir| !dir.is_empty()) else { return Ok(()) };
    let Ok(Some(local)) = LocalCluster::find(dir.as_ref()) else { return Ok(()) };
    if saved.iter().any(|endpoint| local.endpoints.contains(endpoint)) {
        return Ok(());
    }
    // The same nodes may have other names.
    let cluster = |endpoints: &[String]| {
        handshake_all(endpoints.iter(), HANDSHAKE_TIMEOUT).next().map(|(_, it)| it.cluster)
    };
    if cluster(saved).is_none_or(|saved| Some(saved) == cluster(&local.endpoints)) {
        return Ok(());
    }
    Err((
        format!("{ENDPOINTS} names another cluster than the one in ORDEAL_CLUSTER={dir:?}"),
        "unset one of the two, or give --endpoints".to_owned(),
    ))
}

fn find_local() -> Result<LocalCluster, (String, String)> {
    let dir = LocalCluster::default_dir();
    let hint = "give --endpoints or set ORDEAL_ENDPOINTS, like --endpoints 127.0.0.1:7101";
    match LocalCluster::find(&dir) {
        Ok(Some(cluster)) => Ok(cluster),
        Ok(None) => Err((
            format!("no endpoints, and no cluster runs in {dir:?}"),
            format!("start one with `ordeal cluster up --detach`, or {hint}"),
        )),
        Err(error) => Err((format!("cannot read the endpoints in {dir:?}: {error}"), hint.to_owned())),
    }
}
