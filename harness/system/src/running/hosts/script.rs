//! Writes the POSIX shell scripts that run on a host, and reads their output. It has no I/O.
//!
//! A run first *claims* a node. That takes a lock file, and starts the *guard*: a shell in the background, which waits for
//! the run to renew its claim. A fault leaves a marker file before it begins. If no renewal comes within the time limit, the
//! guard undoes the faults that have markers, and frees the lock. The end of a run does the same at once.
//!
//! A partition drops only packets between two nodes that have one of the system's ports. So it cannot cut the way to the host,
//! whichever that is.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::net::{IpAddr, SocketAddr};

use anyhow::Context;

use crate::running::NodeAction;

/// The exit code of a claim while another run has the node.
pub(super) const BUSY: i32 = 75;
/// The exit code of any later script once the guard has ended the claim.
pub(super) const EXPIRED: i32 = 76;

/// The user's commands for one node, each quoted for the shell.
#[derive(Debug, Default, Clone)]
pub struct Commands {
    pub kill: Option<String>,
    pub start: Option<String>,
    pub pause: Option<String>,
    pub resume: Option<String>,
}

/// The scripts of one run for one node.
pub(super) struct Scripts {
    pub(super) commands: Commands,
    /// It names the lock and the chain, since several nodes may share a host.
    pub(super) address: SocketAddr,
    /// The address at which the other nodes know it.
    pub(super) peer: IpAddr,
    pub(super) run: u64,
    pub(super) limit_seconds: u64,
}

/// Joins words into a command in which each stays one argument.
pub fn quote(words: &[String]) -> anyhow::Result<String> {
    shlex::try_join(words.iter().map(String::as_str)).ok().context("an argument contains a NUL character")
}

/// Returns a script that runs a command until the shell's input ends.
pub(super) fn follow(command: &str) -> String {
    format!(
        r#"{command} 3<&- &
follower=$!
(while read -r _; do :; done; kill $follower) <&3 >/dev/null 2>&1 &
watcher=$!
wait $follower
code=$?
kill $watcher 2>/dev/null
exit $code"#
    )
}

/// Returns the packets that the listed rules have dropped, by their sender.
pub(super) fn parse_drops(listing: &str) -> BTreeMap<IpAddr, u64> {
    let mut drops = BTreeMap::new();
    for rule in listing.lines() {
        let value = |flag| rule.split_whitespace().skip_while(|word| *word != flag).nth(1);
        let sender = value("-s").and_then(|network| network.split('/').next()?.parse().ok());
        let packets = value("-c").and_then(|count| count.parse::<u64>().ok());
        if let Some((sender, packets)) = sender.zip(packets) {
            *drops.entry(sender).or_default() += packets;
        }
    }
    drops
}

impl Scripts {
    /// Returns the name of the lock file in the host's temporary directory.
    pub(super) fn lock_name(&self) -> String {
        format!("ordeal-{}-{}", self.address.ip(), self.address.port())
    }

    pub(super) fn claim(&self, has_partitions: bool) -> String {
        let (iptables, chain, limit) = (self.iptables(), self.chain(), self.limit_seconds);
        let mut script = format!(
            r#"{prelude}
[ ! -s "$lock" ] || kill -0 "$(cat "$lock")" 2>/dev/null || rm -f "$lock"
[ ! -e "$lock" ] || exit {BUSY}
(set -C; : >"$lock") || {{ [ ! -e "$lock" ] || exit {BUSY}; exit 1; }}
mkdir -m 700 "$dir" || {{ rm -f "$lock"; exit 1; }}
{finish}
(
  trap '' HUP
  trap finish TERM
  waited=0
  while [ -d "$dir" ] && [ $waited -lt {limit} ]; do
    sleep 1
    waited=$((waited + 1))
    if [ -e "$dir/renewed" ]; then rm -f "$dir/renewed"; waited=1; fi
  done
  finish
) >/dev/null 2>&1 &
echo $! >"$lock""#,
            prelude = self.prelude(),
            finish = self.finish(),
        );
        if has_partitions {
            // A chain of this name may be left from a host whose guard was killed.
            script += &format!(
                "\n: >\"$dir/chain\"\n{} || exit 1\n\
                 {iptables} -w -C INPUT -j {chain} 2>/dev/null || {iptables} -w -I INPUT -j {chain}",
                self.replace_rules("")
            );
        }
        script
    }

    pub(super) fn renew(&self) -> String {
        format!("{}\n(: >\"$dir/renewed\") 2>/dev/null || exit {EXPIRED}", self.prelude())
    }

    pub(super) fn release(&self) -> String {
        format!("{}\n{}\nfinish >/dev/null 2>&1", self.prelude(), self.finish())
    }

    /// Returns the script of an action, if the user has given its command.
    pub(super) fn act(&self, action: NodeAction) -> Option<String> {
        let Commands { kill, start, pause, resume } = &self.commands;
        let renew = self.renew();
        let run = run_detached;
        // The guard may end the claim while the command runs.
        let begin = |marker: &str, command: &String, undo: &String| {
            format!(
                "{renew}\n: >\"$dir/{marker}\"\n{}\n\
                 [ -e \"$dir/{marker}\" ] || {{ {undo} >/dev/null 2>&1; exit {EXPIRED}; }}\nexit $code",
                run(command)
            )
        };
        let end = |command: &String| {
            format!("{renew}\n{}\n[ $code = 0 ] || exit $code\n{}", run(command), unmark(action))
        };
        Some(match action {
            NodeAction::Kill => begin("killed", kill.as_ref()?, start.as_ref()?),
            NodeAction::Pause => begin("paused", pause.as_ref()?, resume.as_ref()?),
            NodeAction::Start => end(start.as_ref()?),
            NodeAction::Resume => end(resume.as_ref()?),
        })
    }

    /// Returns a script that tells the guard that an undo, such as a start, is no longer needed.
    pub(super) fn forget(&self, undo: NodeAction) -> String {
        format!("{}\n{}", self.renew(), unmark(undo))
    }

    /// Returns a script that lists the rules so far, and then drops the packets from exactly these senders.
    pub(super) fn cut(&self, senders: &BTreeSet<IpAddr>, ports: &BTreeSet<u16>) -> String {
        let mut rules = String::new();
        for sender in senders {
            for port in ports {
                for matcher in ["tcp --dport", "tcp --sport", "udp --dport", "udp --sport"] {
                    let chain = self.chain();
                    let receiver = self.peer;
                    let _ =
                        write!(rules, " '-A {chain} -s {sender} -d {receiver} -p {matcher} {port} -j DROP'");
                }
            }
        }
        format!("{} || exit 1\n{}", self.list_rules(), self.replace_rules(&rules))
    }

    /// It fails if something has taken the chain out of use, as the reload of a firewall does.
    pub(super) fn list_rules(&self) -> String {
        let iptables = self.iptables();
        let chain = self.chain();
        format!("{}\n{iptables} -w -C INPUT -j {chain} && {iptables} -w -v -S {chain}", self.renew())
    }

    fn replace_rules(&self, rules: &str) -> String {
        let iptables = self.iptables();
        let chain = self.chain();
        format!("printf '%s\\n' '*filter' ':{chain} - [0:0]'{rules} COMMIT | {iptables}-restore -w --noflush")
    }

    fn prelude(&self) -> String {
        let lock = self.lock_name();
        let run = self.run;
        format!("PATH=$PATH:/usr/sbin:/sbin\nlock=${{TMPDIR:-/tmp}}/{lock}\ndir=$lock.{run:x}")
    }

    /// Defines the function that ends the claim. Its rename lets only one caller do that.
    fn finish(&self) -> String {
        let iptables = self.iptables();
        let chain = self.chain();
        let resume = self.commands.resume.as_deref().unwrap_or(":");
        let start = self.commands.start.as_deref().unwrap_or(":");
        format!(
            r#"finish() {{
  mv "$dir" "$dir.ended" || exit 0
  if [ -e "$dir.ended/chain" ]; then
    {iptables} -w -F {chain}; {iptables} -w -D INPUT -j {chain}; {iptables} -w -X {chain}
  fi
  if [ -e "$dir.ended/paused" ]; then {resume}; fi
  if [ -e "$dir.ended/killed" ]; then {start}; fi
  rm -rf "$dir.ended" "$lock"
  exit 0
}}"#
        )
    }

    fn iptables(&self) -> &'static str {
        if self.peer.is_ipv4() { "iptables" } else { "ip6tables" }
    }

    /// A chain's name has at most 28 characters.
    fn chain(&self) -> String {
        format!("ORDEAL-{:08x}", crc32fast::hash(self.lock_name().as_bytes()))
    }
}

/// Runs a command and sets `code`. Its output passes through a file, so that a server which it starts does not depend on
/// the connection.
fn run_detached(command: &str) -> String {
    format!("({command}) >\"$dir/output\" 2>&1\ncode=$?\ncat \"$dir/output\"\nrm -f \"$dir/output\"")
}

fn unmark(undo: NodeAction) -> &'static str {
    if undo == NodeAction::Start { r#"rm -f "$dir/killed" "$dir/paused""# } else { r#"rm -f "$dir/paused""# }
}
