//! Fault injection fixtures: network namespaces whose links can be cut, and disks that can be slowed down.
//!
//! Each node has a namespace with one interface. The interfaces meet at a bridge in a further namespace,
//! outside the machine's packet filters. The machine is attached to the bridge too, for clients.
//!
//! A link is cut by a neighbour entry with an unused hardware address: packets are silently lost, in one
//! direction. That needs no kernel module and no packet filter.
//!
//! A slow disk is a file system in a file that is frozen repeatedly: every write and sync blocks meanwhile,
//! while the process keeps running.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::{io, process};

use pontoon_sqllogictest::server::NodeHost;

/// The prefix of namespace names; the creating process's id follows.
const PREFIX: &str = "pontoon-";
/// An unused hardware address.
const NOWHERE: &str = "02:00:00:00:de:ad";
/// The address block reserved for network benchmarks (RFC 2544). A lab uses one /24 of it.
const NETWORK: &str = "198.18";
/// The size of a disk's sparse file.
const DISK_BYTES: u64 = 4 << 30;
/// Freezes the file system `$1` for most of the time, until it is signalled or process `$2` exits. A sync
/// waits 0.2 s on average.
const FREEZE: &str = r#"
trap 'exit' TERM
while kill -0 "$2" 2>/dev/null; do
    fsfreeze -f "$1"; sleep 0.3; fsfreeze -u "$1"; sleep 0.03
done"#;

/// Network namespaces connected by a bridge. Dropping the lab deletes them.
pub(super) struct Lab {
    /// The namespace of the bridge, and those of the nodes.
    spaces: Vec<String>,
    /// The first three octets of the subnet.
    network: String,
    /// The host's interface to the bridge.
    link: String,
}

impl Lab {
    /// The reason why namespaces cannot be created on this machine; `None` if they can.
    pub(super) fn unavailable_reason() -> Option<String> {
        if tool("id", &["-u"]).is_ok_and(|user| user.trim() != "0") {
            return Some("only root can make network namespaces".to_owned());
        }
        let probe = format!("{PREFIX}{}-probe", process::id());
        let made = ip(&["netns", "add", &probe]);
        let removed = made.and_then(|_| ip(&["netns", "del", &probe]));
        removed.err()
    }

    /// Creates a network with one namespace per node.
    pub(super) fn make(nodes: usize) -> Self {
        remove_stale_namespaces();
        let run = process::id();
        let taken = ip(&["-o", "-4", "addr"]).unwrap();
        let network = (0..256).map(|n| format!("{NETWORK}.{}", (run + n) % 256));
        let mut free = network.filter(|network| !taken.contains(&format!("{network}.")));
        let mut lab = Self {
            spaces: Vec::new(),
            network: free.next().unwrap(),
            link: format!("pt{run}"),
        };
        let hub = format!("{PREFIX}{run}-hub");
        lab.add_space(&hub);
        ip(&["-n", &hub, "link", "add", "bridge", "type", "bridge"]).unwrap();
        ip(&["-n", &hub, "link", "set", "bridge", "up"]).unwrap();
        for node in 0..nodes {
            let space = format!("{PREFIX}{run}-{node}");
            lab.add_space(&space);
            let port = format!("port{node}");
            let pair = ["link", "add", "eth0", "type", "veth", "peer", "name", &port];
            ip(&[&["-n", &space][..], &pair, &["netns", &hub]].concat()).unwrap();
            ip(&["-n", &hub, "link", "set", &port, "master", "bridge", "up"]).unwrap();
            let address = format!("{}/24", lab.address(node));
            ip(&["-n", &space, "addr", "add", &address, "dev", "eth0"]).unwrap();
            ip(&["-n", &space, "link", "set", "eth0", "up"]).unwrap();
        }
        lab.join_machine(&hub);
        lab
    }

    fn add_space(&mut self, name: &str) {
        ip(&["netns", "add", name]).unwrap();
        self.spaces.push(name.to_owned());
        ip(&["-n", name, "link", "set", "lo", "up"]).unwrap();
    }

    fn join_machine(&self, hub: &str) {
        let pair = ["type", "veth", "peer", "name", "machine", "netns", hub];
        ip(&[&["link", "add", &self.link][..], &pair].concat()).unwrap();
        ip(&[
            "-n", hub, "link", "set", "machine", "master", "bridge", "up",
        ])
        .unwrap();
        let address = format!("{}.254/24", self.network);
        ip(&["addr", "add", &address, "dev", &self.link]).unwrap();
        ip(&["link", "set", &self.link, "up"]).unwrap();
    }

    fn address(&self, node: usize) -> String {
        format!("{}.{}", self.network, node + 1)
    }

    fn space(&self, node: usize) -> &str {
        &self.spaces[node + 1]
    }

    /// The address of a node, and the command prefix that runs it in its namespace.
    pub(super) fn node_host(&self, node: usize) -> NodeHost {
        let wrapper = ["ip", "netns", "exec", self.space(node)];
        NodeHost {
            host: self.address(node),
            wrapper: wrapper.map(str::to_owned).to_vec(),
        }
    }

    /// Drops all packets from `from` to `to`.
    pub(super) fn cut(&self, from: usize, to: usize) {
        let (space, to) = (self.space(from), self.address(to));
        let neighbour = ["neigh", "replace", &to, "lladdr", NOWHERE, "dev", "eth0"];
        let cut = [&["-n", space][..], &neighbour, &["nud", "permanent"]].concat();
        ip(&cut).unwrap();
    }

    /// Restores all links.
    pub(super) fn heal(&self) {
        for space in self.spaces.iter().skip(1) {
            ip(&["-n", space, "neigh", "flush", "dev", "eth0", "nud", "all"]).unwrap();
        }
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        // A missing object is no error. The other ends of links go with their namespaces.
        let _ = ip(&["link", "del", &self.link]);
        for space in &self.spaces {
            let _ = ip(&["netns", "del", space]);
        }
    }
}

/// Removes the namespaces of killed runs, with their processes.
fn remove_stale_namespaces() {
    for line in ip(&["netns", "list"]).unwrap_or_default().lines() {
        let name = line.split(' ').next().unwrap_or_default();
        let run = name
            .strip_prefix(PREFIX)
            .and_then(|rest| rest.split('-').next());
        let Some(run) = run.filter(|run| !Path::new("/proc").join(run).exists()) else {
            continue;
        };
        for process in ip(&["netns", "pids", name]).unwrap_or_default().lines() {
            let _ = tool("kill", &["-KILL", process]);
        }
        let _ = ip(&["link", "del", &format!("pt{run}")]);
        let _ = ip(&["netns", "del", name]);
    }
}

/// A file system in a file. Dropping it removes it, so it must be unused by then.
pub(super) struct Disk {
    at: PathBuf,
}

impl Disk {
    /// Mounts a new file system at `at`, from a file beside it. Fails where loop mounts are unavailable.
    pub(super) fn make(at: &Path) -> Result<Self, String> {
        let image = at.with_extension("disk");
        let made = || -> io::Result<()> {
            fs::create_dir(at)?;
            File::create(&image)?.set_len(DISK_BYTES)
        };
        made().unwrap();
        let (path, image) = (at.to_str().unwrap(), image.to_str().unwrap());
        tool("mkfs.ext4", &["-q", "-F", image])?;
        tool("mount", &["-o", "loop", image, path])?;
        fs::remove_dir(at.join("lost+found")).unwrap();
        Ok(Self { at: at.to_owned() })
    }

    /// Blocks every write until [`Self::thaw`].
    pub(super) fn freeze(&self) {
        tool("fsfreeze", &["-f", &self.at.to_string_lossy()]).unwrap();
    }

    /// Lets writes go on, if the disk is frozen.
    pub(super) fn thaw(&self) {
        let _ = tool("fsfreeze", &["-u", &self.at.to_string_lossy()]);
    }

    /// Shrinks the device to one block, so that reads and writes fail.
    pub(super) fn fail(&self) {
        let image = self.at.with_extension("disk");
        let device = tool(
            "losetup",
            &["-n", "-O", "NAME", "-j", image.to_str().unwrap()],
        );
        let file = File::options().write(true).open(&image).unwrap();
        file.set_len(4_096).unwrap();
        tool("losetup", &["--set-capacity", device.unwrap().trim()]).unwrap();
    }

    /// Slows the disk down until the returned guard is dropped.
    pub(super) fn slow(&self) -> SlowGuard {
        let mut command = Command::new("sh");
        command.args(["-c", FREEZE, "sh"]).arg(&self.at);
        command.arg(process::id().to_string()).stdin(Stdio::null());
        SlowGuard {
            at: self.at.clone(),
            freezer: command.spawn().unwrap(),
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = tool("umount", &["-l", &self.at.to_string_lossy()]);
    }
}

/// Keeps a disk slow until it is dropped.
pub(super) struct SlowGuard {
    at: PathBuf,
    freezer: Child,
}

impl Drop for SlowGuard {
    fn drop(&mut self) {
        let _ = tool("kill", &["-TERM", &self.freezer.id().to_string()]);
        let _ = self.freezer.wait();
        // The script may have exited while the file system was frozen.
        let _ = tool("fsfreeze", &["-u", &self.at.to_string_lossy()]);
    }
}

fn ip(args: &[&str]) -> Result<String, String> {
    tool("ip", args)
}

/// Runs a system command, and returns its standard output.
pub(super) fn tool(program: &str, args: &[&str]) -> Result<String, String> {
    let mut command = Command::new(program);
    let done = command.args(args).stdin(Stdio::null()).output();
    let done = done.map_err(|error| format!("{program}: {error}"))?;
    if done.status.success() {
        return Ok(String::from_utf8_lossy(&done.stdout).into_owned());
    }
    let stderr = String::from_utf8_lossy(&done.stderr);
    Err(format!("{program} {}: {}", args.join(" "), stderr.trim()))
}
