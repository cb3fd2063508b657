//! Opens a node to clients: TLS, other users, the HTTP gateway, and a warning if either port is exposed without TLS.

use std::net::{SocketAddr, TcpListener};

use ordeal_client::audience::Audience;
use ordeal_client::http;
use ordeal_client::tls::NodeTls;
use tracing::{info, warn};

use super::error::loop_error;
use super::{Server, ServerError};

impl Server {
    /// Requires mutual TLS of clients and peers, and starts the HTTP gateway, where given. Call it before
    /// [`Server::run`]. With both, all clients in this process use the node's certificate. Without TLS, a loopback
    /// port answers only this process's user, unless it `is_shared`.
    ///
    /// # Errors
    /// If the gateway cannot be started.
    pub fn set_access(
        &mut self,
        tls: Option<NodeTls>,
        http: Option<SocketAddr>,
        is_shared: bool,
    ) -> Result<(), ServerError> {
        let address = self.address()?;
        let is_exposed = |address: &SocketAddr| tls.is_none() && !address.ip().to_canonical().is_loopback();
        for address in http.into_iter().chain([address]).filter(is_exposed) {
            warn!(%address, "listening without TLS: anyone who can connect controls all data; hint: --cert-file");
        }
        if let Some(http) = http {
            let listener =
                TcpListener::bind(http).map_err(|source| ServerError::Listen { address: http, source })?;
            let bound = listener.local_addr().map_err(loop_error("HTTP listener"))?;
            let node = self.engine.welcome().node;
            http::serve_node(listener, node, address, tls.clone(), is_shared)
                .map_err(loop_error("HTTP gateway"))?;
            info!(address = %bound, "serving HTTP");
        }
        self.links.tls = tls.as_ref().map(|tls| tls.dialer().clone());
        self.incoming.audience = Audience::of(address, is_shared || tls.is_some());
        self.incoming.tls = tls;
        Ok(())
    }
}
