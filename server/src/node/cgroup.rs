//! The memory limit of this process's control group, in cgroup v1 or v2.
//!
//! A group is also bound by the limits of the groups above it. A container sees its own group at the mount point,
//! whereas a service of systemd is several levels below.

use std::fs;
use std::path::Path;

/// The least limit of the process's group and of those above it; `None` if there is none.
pub(super) fn memory_limit_bytes() -> Option<usize> {
    limit_in(&|path| fs::read_to_string(path).ok())
}

fn limit_in(read: &dyn Fn(&Path) -> Option<String>) -> Option<usize> {
    let groups = read(Path::new("/proc/self/cgroup"))?;
    let mounts = read(Path::new("/proc/self/mountinfo"))?;
    let has_memory = |list: &str| list.split(',').any(|name| name == "memory");
    let of_mount = |mount: &str| {
        let (place, kind) = mount.split_once(" - ")?;
        let (mut place, mut kind) = (place.split(' '), kind.split(' '));
        let (root, mount_point) = (place.nth(3)?, place.next()?);
        // Above `memory.high` the kernel stalls the process until it has reclaimed the excess.
        let (is_v1, files): (_, &[_]) = match (kind.next()?, kind.nth(1)?) {
            ("cgroup2", _) => (false, &["memory.max", "memory.high"]),
            ("cgroup", options) if has_memory(options) => (true, &["memory.limit_in_bytes"]),
            _ => return None,
        };
        let group = groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            (if is_v1 {
                has_memory(controllers)
            } else {
                controllers.is_empty()
            })
            .then_some(path)
        })?;
        let below_mount = Path::new(group).strip_prefix(root).unwrap_or(Path::new(""));
        let folders = below_mount
            .ancestors()
            .map(|own| Path::new(mount_point).join(own));
        let limits = folders.flat_map(|folder| files.iter().map(move |file| folder.join(file)));
        // A group without a limit has the word "max" there, or a number beyond the machine.
        limits
            .filter_map(|path| read(&path)?.trim().parse::<usize>().ok())
            .min()
    };
    mounts.lines().filter_map(of_mount).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<usize> {
        let all = [
            &[
                ("/proc/self/cgroup", groups),
                ("/proc/self/mountinfo", mounts),
            ],
            files,
        ]
        .concat();
        limit_in(&|path| {
            Some(
                all.iter()
                    .find(|(own, _)| Path::new(own) == path)?
                    .1
                    .to_owned(),
            )
        })
    }

    #[test]
    fn a_service_has_the_least_limit_of_its_groups_in_v2() {
        let mounts = "35 24 0:30 / /sys/fs/cgroup rw shared:9 - cgroup2 cgroup2 rw,nsdelegate\n";
        let files = [
            ("/sys/fs/cgroup/system.slice/db.service/memory.max", "max\n"),
            (
                "/sys/fs/cgroup/system.slice/db.service/memory.high",
                "900\n",
            ),
            ("/sys/fs/cgroup/system.slice/memory.max", "700\n"),
            ("/sys/fs/cgroup/user.slice/memory.max", "100\n"),
        ];
        let groups = "0::/system.slice/db.service\n";
        assert_eq!(limit(groups, mounts, &files), Some(700));
        assert_eq!(limit(groups, mounts, &files[..2]), Some(900));
        assert_eq!(limit(groups, mounts, &files[..1]), None);
        assert_eq!(
            limit("0::/\n", mounts, &[("/sys/fs/cgroup/memory.max", "5\n")]),
            Some(5)
        );
    }

    #[test]
    fn a_group_of_v1_is_found_inside_and_outside_its_container() {
        let groups = "5:cpu,cpuacct:/other\n4:memory:/docker/abc\n0::/\n";
        let mounts = |root| {
            format!(
                "37 36 0:33 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu,cpuacct\n\
                 40 36 0:36 {root} /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n"
            )
        };
        let files = [
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "900\n"),
            (
                "/sys/fs/cgroup/memory/docker/abc/memory.limit_in_bytes",
                "700\n",
            ),
        ];
        assert_eq!(limit(groups, &mounts("/"), &files), Some(700));
        assert_eq!(limit(groups, &mounts("/docker/abc"), &files), Some(900));
    }
}
