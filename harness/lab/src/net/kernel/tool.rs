//! Finds and runs `ip`, `ss` and `iptables-restore`.

use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, bail};

/// Directories that an ordinary user's `PATH` may omit.
const SYSTEM_DIRS: [&str; 4] = ["/usr/sbin", "/sbin", "/usr/local/sbin", "/usr/bin"];

/// Returns the path of a program.
///
/// # Errors
/// If it is not installed. The hint names the package.
pub(crate) fn find(name: &str) -> anyhow::Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(SYSTEM_DIRS.iter().map(PathBuf::from));
    let found = dirs.map(|dir| dir.join(name)).find(|file| is_program(file));
    found.with_context(|| {
        let package = if ["ip", "ss"].contains(&name) { "iproute2" } else { "iptables" };
        format!("{name} is not installed\nhint: apt-get install {package}")
    })
}

fn is_program(file: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt;
    file.metadata().is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
}

/// Runs a program to completion with `input` as its stdin.
///
/// # Errors
/// If it cannot start or fails. The error has the first lines of its stderr.
pub(crate) fn run(command: Command, input: &str) -> anyhow::Result<()> {
    PendingCommand::new(command)?.feed(input)
}

/// A running program that waits for its input. It is killed on drop.
#[derive(Debug)]
pub(crate) struct PendingCommand {
    name: String,
    child: Child,
}

impl PendingCommand {
    /// Spawns the program.
    ///
    /// # Errors
    /// If it cannot start.
    pub(crate) fn new(mut command: Command) -> anyhow::Result<PendingCommand> {
        let name = Path::new(command.get_program()).file_name().unwrap_or_default().display().to_string();
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let child = command.spawn().with_context(|| format!("start {name}"))?;
        Ok(PendingCommand { name, child })
    }

    /// Writes `input` to the program and waits for it to exit.
    ///
    /// # Errors
    /// If it fails. The error has the first lines of its stderr.
    pub(crate) fn feed(mut self, input: &str) -> anyhow::Result<()> {
        let name = &self.name;
        if let Some(mut stdin) = self.child.stdin.take() {
            // A program that fails early may not read everything. Its exit code and stderr give the reason.
            let _ = stdin.write_all(input.as_bytes());
        }
        let mut message = Vec::new();
        if let Some(mut stderr) = self.child.stderr.take() {
            stderr.read_to_end(&mut message).with_context(|| format!("read the stderr of {name}"))?;
        }
        let status = self.child.wait().with_context(|| format!("wait for {name}"))?;
        if !status.success() {
            let message = String::from_utf8_lossy(&message);
            let message: Vec<&str> =
                message.lines().map(str::trim).filter(|line| !line.is_empty()).take(3).collect();
            bail!("{name} failed ({status}): {}", message.join("; "));
        }
        Ok(())
    }
}

impl Drop for PendingCommand {
    fn drop(&mut self) {
        // Killing a process that was already reaped has no effect.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
