"""The first process of a local host: it creates the host's namespaces and root file system, then becomes systemd.

It runs as `python3 -I -S init.py BOOT_JSON` in a new PID namespace, and its mounts end with the host. It imports
nothing of bootstrap, so that a boot is fast. power.py writes BOOT_JSON, whose content is the argument `boot`.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import fcntl
import json
import os
import socket
import struct
import sys
import uuid
from pathlib import Path
from typing import Any

# Flags of unshare(2) and setns(2)
NEW_MOUNT = 0x20000
NEW_CGROUP = 0x2000000
NEW_UTS = 0x4000000
NEW_IPC = 0x8000000
NEW_NET = 0x40000000
# Flags of mount(2)
READ_ONLY = 1
NO_SUID = 2
NO_DEV = 4
NO_EXEC = 8
REMOUNT = 32
BIND = 4096
RECURSIVE = 16384
PRIVATE = 1 << 18
SAFE = NO_SUID | NO_DEV | NO_EXEC
DETACH = 2  # MNT_DETACH of umount2(2)

# Name, mode, major, minor. The console is a separate device, because systemd changes its owner, which would affect the
# machine's /dev/null if that were bound. There is no kmsg, because journald would read the machine's log.
DEVICES = (
    ("null", 0o666, 1, 3),
    ("zero", 0o666, 1, 5),
    ("full", 0o666, 1, 7),
    ("random", 0o666, 1, 8),
    ("urandom", 0o666, 1, 9),
    ("tty", 0o666, 5, 0),
    ("fuse", 0o666, 10, 229),
    ("net/tun", 0o666, 10, 200),
    ("console", 0o600, 1, 3),
)
LINKS = {"ptmx": "pts/ptmx", "fd": "/proc/self/fd", "stdin": "fd/0", "stdout": "fd/1", "stderr": "fd/2"}
# Capabilities that namespaces do not restrict: `date -s` on a host would set this machine's clock. See prctl(2).
FORBIDDEN = {"sys_module": 16, "sys_time": 25, "syslog": 34}.values()
DROP = 24  # PR_CAPBSET_DROP
# The directories on a host's disk: two for the overlay of its root, and two for the engine's data in /var/lib.
LAYERS = ("upper", "work", "docker", "containerd")
# Constants of loop(4): the ioctl requests, the first fields of struct loop_info64, and its size.
FREE_LOOP = 0x4C82
CONFIGURE_LOOP = 0x4C0A
LOOP_STATUS = 0x4C05
LOOP_INFO = "QQQQQIIII"
LOOP_INFO_SIZE = 232
AUTOCLEAR = 4
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

libc = ctypes.CDLL(None, use_errno=True)


def call(name: str, *arguments: Any) -> None:
    """Call a function of the C library. Raises OSError with the function's name if it fails."""
    encoded = [os.fsencode(argument) if isinstance(argument, (str, Path)) else argument for argument in arguments]
    if getattr(libc, name)(*encoded) != 0:
        error = ctypes.get_errno()
        raise OSError(error, f"{name}{arguments}: {os.strerror(error)}")


def mount(source: str | Path, target: Path, kind: str | None = None, flags: int = 0, data: str | None = None) -> None:
    """Call mount(2), and create the mount point of a new file system."""
    if kind is not None:
        target.mkdir(parents=True, exist_ok=True)
    call("mount", source, target, kind, ctypes.c_ulong(flags), data)


def bind(source: Path, target: Path, *, read_only: bool = False) -> None:
    """Bind-mount a file or directory, and create the mount point if it is missing."""
    if source.is_dir():
        target.mkdir(parents=True, exist_ok=True)
    elif not target.exists():
        target.parent.mkdir(parents=True, exist_ok=True)
        target.touch()
    mount(source, target, None, BIND | RECURSIVE)
    if read_only:
        mount(source, target, None, BIND | REMOUNT | READ_ONLY)


def enter(boot: dict[str, Any]) -> None:
    """Enter the host's control groups and network namespace, then create the other namespaces.

    The control groups come first, because a new cgroup namespace has its root at the current group.
    """
    for procs_file in boot["doors"]:
        clean(Path(procs_file).parent)
        Path(procs_file).write_text("0")  # 0 means the process that writes
    descriptor = os.open(boot["namespace"], os.O_RDONLY | os.O_CLOEXEC)
    call("setns", descriptor, NEW_NET)
    call("unshare", NEW_MOUNT | NEW_CGROUP | NEW_UTS | NEW_IPC)  # /proc/self/cgroup now starts at the host's group
    mount("none", Path("/"), None, RECURSIVE | PRIVATE)
    socket.sethostname(boot["hostname"])


def clean(group: Path) -> None:
    """Remove the empty control groups of the previous boot, and disable the controllers that they had in cgroup v2.

    A v2 group with controllers enabled for its children accepts no process (EBUSY).
    """
    for path, _, _ in os.walk(group, topdown=False):
        if path != str(group):
            with contextlib.suppress(OSError):
                Path(path).rmdir()
    enabled = group / "cgroup.subtree_control"
    if enabled.exists():
        enabled.write_text(" ".join(f"-{name}" for name in enabled.read_text().split()))


def mount_disk(folder: Path) -> Path:
    """Mount `folder/disk.img` if it exists, and return the directory with the host's own files.

    That is the mount point, or `folder` if the host has no disk image. This also creates the LAYERS in that directory,
    and moves new settings to the host's /etc.
    """
    image = folder / "disk.img"
    files = folder
    if image.exists():
        files = folder / "disk"
        device, descriptor = attach(image)
        mount(device, files, "ext4", 0, "discard,noinit_itable")
        os.close(descriptor)  # the mount keeps the loop device until the host's last process has ended
    for name in LAYERS:
        (files / name).mkdir(exist_ok=True)
    # To simulate a full disk, disk.py fills it with /var/lib/full. That file survives a boot only with this marker.
    if not (folder / "full").exists():
        (files / "upper/var/lib/full").unlink(missing_ok=True)
    with contextlib.suppress(OSError):  # a host with a full disk must boot too; the files are moved at a later boot
        move_settings(folder / "settings", files / "upper/etc")
    return files


def move_settings(settings: Path, etc: Path) -> None:
    """Move the files that host.py has prepared in `settings`, such as `hostname`, to the host's /etc.

    They are moved and not copied, so that later boots keep the changes that were made on the host.
    """
    etc.mkdir(parents=True, exist_ok=True)
    for source in [path for path in settings.rglob("*") if path.is_file()]:
        target = etc / source.relative_to(settings)
        target.parent.mkdir(parents=True, exist_ok=True)
        new = target.with_name(f".{source.name}.new")
        new.write_bytes(source.read_bytes())
        new.chmod(0o644)
        new.replace(target)
        source.unlink()


def attach(image: Path) -> tuple[str, int]:
    """Attach the disk image to a loop device. Returns the device's path, and an open file descriptor for it.

    A device of the previous boot is reused, because two devices for one image would damage it.
    """
    loop = attached(image)
    backing = os.open(image, os.O_RDWR | os.O_CLOEXEC)
    control = os.open("/dev/loop-control", os.O_RDWR | os.O_CLOEXEC)
    while loop is None:
        number = fcntl.ioctl(control, FREE_LOOP)
        name = f"/dev/loop{number}"
        # A container's /dev lacks the devices that were added after its start.
        with contextlib.suppress(FileExistsError):
            os.mknod(name, 0o060600, os.makedev(7, number))
        device = os.open(name, os.O_RDWR | os.O_CLOEXEC)
        info = struct.pack(LOOP_INFO, 0, 0, 0, 0, 0, 0, 0, 0, AUTOCLEAR).ljust(LOOP_INFO_SIZE, b"\0")
        try:
            fcntl.ioctl(device, CONFIGURE_LOOP, struct.pack("II", backing, 0) + info + bytes(64))
            loop = name, device
        except OSError as error:
            os.close(device)
            if error.errno != errno.EBUSY:  # another host has taken the device
                raise
    os.close(control)
    os.close(backing)
    return loop


def attached(image: Path) -> tuple[str, int] | None:
    """Return (path, open descriptor) of the loop device that already uses this file, or None.

    The device stays attached until the caller closes the descriptor.
    """
    wanted = image.stat()
    for path in Path("/sys/block").glob("loop*/loop"):
        name = f"/dev/{path.parent.name}"
        try:
            device = os.open(name, os.O_RDWR | os.O_CLOEXEC)
        except OSError:
            continue  # removed in the meantime
        info = bytearray(LOOP_INFO_SIZE)
        with contextlib.suppress(OSError):
            fcntl.ioctl(device, LOOP_STATUS, info)
            if struct.unpack_from("QQ", info) == (wanted.st_dev, wanted.st_ino):
                return name, device
        os.close(device)
    return None


def disks(boot: dict[str, Any], root: Path) -> None:
    """Mount the host's root: an overlay of the image and its own disk.

    The engine's data is mounted directly, because an overlay cannot be on another overlay.
    """
    disk = mount_disk(Path(boot["disk"]))
    layers = f"lowerdir={boot['image']},upperdir={disk / 'upper'},workdir={disk / 'work'}"
    mount("overlay", root, "overlay", 0, layers)
    for name in ("docker", "containerd"):
        bind(disk / name, root / "var/lib" / name)
    for source, target, read_only in boot["binds"]:
        bind(Path(source), root / target.lstrip("/"), read_only=read_only)


def kernel(boot: dict[str, Any], root: Path) -> None:
    """Mount /proc and /sys. Kernel settings are the machine's and read-only, except those of the host's network."""
    proc = root / "proc"
    mount("proc", proc, "proc", SAFE)
    for name in ("sys", "sysrq-trigger"):  # `echo c >/proc/sysrq-trigger` would crash the machine
        if (proc / name).exists():
            bind(proc / name, proc / name, read_only=True)
    second = root / "run"  # a second, writable mount of /proc, from which sys/net is bound
    mount("proc", second, "proc", SAFE)
    mount(second / "sys/net", proc / "sys/net", None, BIND)
    call("umount2", second, DETACH)
    boot_id = Path(boot["disk"]) / "boot_id"  # each boot of the host gets a new ID, although the kernel keeps running
    boot_id.write_text(f"{uuid.uuid4()}\n")
    bind(boot_id, proc / "sys/kernel/random/boot_id", read_only=True)
    if "memory" in boot:
        memory = Path(boot["disk"]) / "meminfo"
        memory.write_text(limited(Path("/proc/meminfo").read_text(), boot["memory"] // 1024))
        bind(memory, proc / "meminfo", read_only=True)
    mount("sysfs", root / "sys", "sysfs", SAFE | READ_ONLY)  # networkd does not wait for udev if /sys is read-only
    control_groups(root / "sys/fs/cgroup", unified=boot["unified"])


def limited(meminfo: str, limit: int) -> str:
    """Return the text of /proc/meminfo for a host with `limit` KiB. The engine reports this total to the swarm."""
    lines = []
    for line in meminfo.splitlines():
        name, size, *unit = line.split()
        lines.append(f"{name:<16}{min(int(size), limit):>8} {' '.join(unit)}".rstrip() + "\n")
    return "".join(lines)


def control_groups(target: Path, *, unified: bool) -> None:
    """Mount the host's part of each cgroup hierarchy, or with `unified` only cgroup v2."""
    lines = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    v1_hierarchies = [controllers for _, controllers, _ in lines if controllers]
    if unified or not v1_hierarchies:
        mount("cgroup2", target, "cgroup2", SAFE)
        return
    mount("tmpfs", target, "tmpfs", SAFE, "mode=755")
    if len(v1_hierarchies) != len(lines):
        mount("cgroup2", target / "unified", "cgroup2", SAFE)
    for controllers in v1_hierarchies:
        name = controllers.removeprefix("name=")
        options = f"none,{controllers}" if controllers.startswith("name=") else controllers
        mount("cgroup", target / name, "cgroup", SAFE, options)
        if "," in name:  # such as cpu,cpuacct
            for alias in name.split(","):
                (target / alias).symlink_to(name)


def devices(root: Path) -> None:
    """Create /dev with the same devices as in a container, and mount the file systems in memory."""
    dev = root / "dev"
    mount("tmpfs", dev, "tmpfs", NO_SUID, "mode=755")
    (dev / "net").mkdir()
    for name, mode, major, minor in DEVICES:
        os.mknod(dev / name, mode | 0o020000, os.makedev(major, minor))
        (dev / name).chmod(mode)
    for name, to in LINKS.items():
        (dev / name).symlink_to(to)
    mount("devpts", dev / "pts", "devpts", NO_SUID | NO_EXEC, "newinstance,ptmxmode=0666,mode=620,gid=5")
    mount("tmpfs", dev / "shm", "tmpfs", NO_SUID | NO_DEV, "mode=1777")
    mount("mqueue", dev / "mqueue", "mqueue", SAFE)
    mount("tmpfs", root / "run", "tmpfs", NO_SUID | NO_DEV, "mode=755")
    mount("tmpfs", root / "tmp", "tmpfs", NO_SUID | NO_DEV, "mode=1777")


def main(file: str) -> None:
    """Prepare the host that `file` describes, and become its systemd.

    The file has these keys:

    - `doors`: the files `cgroup.procs` through which this process enters the host's control groups.
    - `hostname`, and `namespace`: the path of the host's network namespace.
    - `disk`: the directory with the host's files. `image`: the read-only root file system.
    - `binds`: further mounts as [source, target, read-only].
    - `memory`: the limit in bytes. `unified`: whether the host's systemd supports only cgroup v2.
    - `data`: the device number of its data disk, if it has one.
    """
    os.umask(0o022)
    boot = json.loads(Path(file).read_text())
    root = Path(boot["disk"]) / "root"
    enter(boot)
    disks(boot, root)
    kernel(boot, root)
    devices(root)
    if "data" in boot:
        os.mknod(root / "dev/data", 0o060600, boot["data"])
    os.chdir(root)
    call("pivot_root", ".", ".")  # mounts the old root on top of the new one
    call("umount2", ".", DETACH)  # removes the old root, and with it all paths of the machine
    for capability in FORBIDDEN:
        call("prctl", DROP, ctypes.c_ulong(capability), ctypes.c_ulong(0), ctypes.c_ulong(0), ctypes.c_ulong(0))
    os.execve("/sbin/init", ["/sbin/init"], {"PATH": PATH, "container": "lab", "HOME": "/root", "LANG": "C.UTF-8"})  # noqa: S606


if __name__ == "__main__":
    main(sys.argv[1])
