//! Finds and runs `ip` and `iptables-restore`.

use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, bail};

/// Where such programs are even when an ordinary user's PATH does not say so.
const ALSO: [&str; 4] = ["/usr/sbin", "/sbin", "/usr/local/sbin", "/usr/bin"];

/// The path of a program.
///
/// # Errors
/// When it is not installed, with the command that installs it.
pub(crate) fn find(name: &str) -> anyhow::Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let places = std::env::split_paths(&path).chain(ALSO.iter().map(PathBuf::from));
    let found = places.map(|place| place.join(name)).find(|file| is_program(file));
    found.with_context(|| {
        let package = if name == "ip" { "iproute2" } else { "iptables" };
        format!("{name} is not installed\nhint: apt-get install {package}")
    })
}

fn is_program(file: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt;
    file.metadata().is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
}

/// Runs a program to its end, with this text as its stdin.
///
/// # Errors
/// When it cannot be started or fails, with the first lines that it said.
pub(crate) fn run(command: Command, input: &str) -> anyhow::Result<()> {
    Started::new(command)?.feed(input)
}

/// A program that waits for its input. Without one it is ended.
#[derive(Debug)]
pub(crate) struct Started {
    name: String,
    child: Child,
}

impl Started {
    /// Starts it.
    ///
    /// # Errors
    /// When it cannot be started.
    pub(crate) fn new(mut command: Command) -> anyhow::Result<Started> {
        let name = Path::new(command.get_program()).file_name().unwrap_or_default().display().to_string();
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let child = command.spawn().with_context(|| format!("start {name}"))?;
        Ok(Started { name, child })
    }

    /// Gives it its input and waits for its end.
    ///
    /// # Errors
    /// When it fails, with the first lines that it said.
    pub(crate) fn feed(mut self, input: &str) -> anyhow::Result<()> {
        let name = &self.name;
        if let Some(mut stdin) = self.child.stdin.take() {
            // A program that fails early may not read all; its exit code and words say why.
            let _ = stdin.write_all(input.as_bytes());
        }
        let mut words = Vec::new();
        if let Some(mut stderr) = self.child.stderr.take() {
            stderr.read_to_end(&mut words).with_context(|| format!("what {name} says"))?;
        }
        let status = self.child.wait().with_context(|| format!("wait for {name}"))?;
        if !status.success() {
            let words = String::from_utf8_lossy(&words);
            let words: Vec<&str> =
                words.lines().map(str::trim).filter(|line| !line.is_empty()).take(3).collect();
            bail!("{name} failed ({status}): {}", words.join("; "));
        }
        Ok(())
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        // One that has ended is not harmed.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
