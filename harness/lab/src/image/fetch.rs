//! Gets an image by its reference, from a local Docker or Podman or else from its registry.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{fmt, fs, io};

use anyhow::{Context, anyhow, ensure};

use super::LOCAL_PREFIX;
use super::oci::Versioned;
use super::source::{Location, MANIFEST};

/// A program that has an image.
#[derive(Debug, Clone, Copy)]
pub(super) enum Provider {
    Engine(&'static str),
    Skopeo,
}

/// Refuses a text that a program could take for anything but a reference.
pub(super) fn check_reference(reference: &str) -> anyhow::Result<()> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "._-/:@[]".contains(letter);
    ensure!(
        reference.chars().all(is_allowed) && !local_name(reference).starts_with(['-', '/', '.']),
        "this is not a reference\nhint: write NAME:TAG, docker-archive:FILE or oci:DIR:TAG"
    );
    Ok(())
}

/// Returns the first provider that has the image, and a digest that changes when the image does.
pub(super) fn find(reference: &str) -> anyhow::Result<(Provider, String)> {
    for engine in ["docker", "podman"] {
        if let Ok(id) = output(engine, &["image", "inspect", "--format", "{{.Id}}", local_name(reference)]) {
            return Ok((Provider::Engine(engine), String::from_utf8_lossy(&id).trim().to_owned()));
        }
    }
    ensure!(!reference.starts_with(LOCAL_PREFIX), "neither Docker nor Podman has it");
    let source = registry_name(reference);
    let flag = if is_on_loopback(reference) { "--tls-verify=false" } else { "" };
    let inspect = ["--command-timeout=60s", "inspect", "--raw", flag, &source];
    let manifest = output("skopeo", &inspect).map_err(|error| match error.downcast_ref::<io::Error>() {
        Some(_) => {
            anyhow!("neither Docker nor Podman has it, and skopeo is not installed\nhint: install skopeo")
        }
        None => anyhow!(
            "{error}\nhint: check the name, log in with `skopeo login`, or build the image with Docker"
        ),
    })?;
    Ok((Provider::Skopeo, super::digest(&manifest)))
}

impl Provider {
    /// Writes an image into the empty directory `dir`. `id` is the digest that [`find`] has returned.
    pub(super) fn save(self, reference: &str, id: &str, dir: &Path) -> anyhow::Result<Location> {
        let path = match self {
            Provider::Engine(engine) => {
                let path = dir.join("image");
                // For a name without a tag, Docker would save all tags.
                output(engine, &["save", "--output", &path.to_string_lossy(), id])?;
                path
            }
            Provider::Skopeo => pull(reference, dir)?,
        };
        Ok(Location { path, name: None })
    }
}

impl fmt::Display for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Provider::Engine(engine) => engine,
            Provider::Skopeo => "skopeo",
        })
    }
}

/// Copies an image as its registry has it, and returns its subdirectory of `dir`. A conversion to an OCI layout would drop
/// Docker's own settings, such as the health check.
fn pull(reference: &str, dir: &Path) -> anyhow::Result<PathBuf> {
    let transport = |path: &Path| format!("dir:{}", path.display());
    let pulled = dir.join("pulled");
    let flag = if is_on_loopback(reference) { "--src-tls-verify=false" } else { "" };
    output("skopeo", &["copy", "--remove-signatures", flag, &registry_name(reference), &transport(&pulled)])?;
    let manifest: Versioned =
        serde_json::from_slice(&fs::read(pulled.join(MANIFEST))?).context("its manifest")?;
    if manifest.schema_version > 1 {
        return Ok(pulled);
    }
    // Docker's first format has no file for the configuration. Its second one keeps every setting.
    let converted = dir.join("converted");
    output("skopeo", &["copy", "--format=v2s2", &transport(&pulled), &transport(&converted)])?;
    Ok(converted)
}

fn local_name(reference: &str) -> &str {
    reference.trim_prefix(LOCAL_PREFIX)
}

/// skopeo takes a tag or a digest, but not both.
fn registry_name(reference: &str) -> String {
    let untagged = reference.split_once('@').and_then(|(name, digest)| {
        let (name, _) = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'))?;
        Some(format!("{name}@{digest}"))
    });
    format!("docker://{}", untagged.as_deref().unwrap_or(reference))
}

/// As in Docker, a registry on loopback needs no certificate.
fn is_on_loopback(reference: &str) -> bool {
    let host = reference.split_once('/').and_then(|(host, _)| host.split(':').next()).unwrap_or_default();
    host == "localhost" || host.parse().is_ok_and(|ip: std::net::Ipv4Addr| ip.is_loopback())
}

/// Runs a program, without the arguments that are empty.
fn output(program: &str, args: &[&str]) -> anyhow::Result<Vec<u8>> {
    let args = args.iter().filter(|arg| !arg.is_empty());
    let output = Command::new(program).args(args).stdin(Stdio::null()).output()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    let last = stderr.trim().lines().last().unwrap_or_default();
    let message =
        last.split_once("msg=").map_or(last, |(_, message)| message.trim_matches('"')).replace("\\\"", "\"");
    ensure!(output.status.success(), "{program}: {}", ordeal_history::display::printable(&message));
    Ok(output.stdout)
}
