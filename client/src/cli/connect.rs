//! The flags that say where a cluster is and how to authenticate to it.

use clap::Args;

use crate::local::LocalCluster;
use crate::tls::ClientTlsArgs;

#[derive(Debug, Clone, Args)]
pub(super) struct ConnectArgs {
    /// Comma-separated node addresses; one is enough to discover the others [default: those of the cluster
    /// that runs in $ORDEAL_CLUSTER or ./ordeal-cluster]
    #[arg(long, global = true, env = "ORDEAL_ENDPOINTS", value_delimiter = ',', value_name = "HOST:PORT,…")]
    endpoints: Vec<String>,
    #[command(flatten)]
    tls: ClientTlsArgs,
}

impl ConnectArgs {
    /// Installs the TLS settings and returns the endpoints, or an error and a hint.
    pub(super) fn resolve(self) -> Result<Vec<String>, (String, String)> {
        let given = self.endpoints.iter().map(|endpoint| endpoint.trim().to_owned());
        let mut endpoints: Vec<String> = given.filter(|endpoint| !endpoint.is_empty()).collect();
        let mut tls = self.tls;
        if endpoints.is_empty() {
            let local = find_local()?;
            endpoints = local.endpoints;
            if tls == ClientTlsArgs::default() {
                tls = local.tls;
            }
        }
        tls.install().map_err(|error| (error.to_string(), error.hint().to_owned()))?;
        Ok(endpoints)
    }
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
