"""Simulate macOS in each Python process that has this folder in PYTHONPATH.

The simulation removes Linux's names, files, programs and socket options, and sets the file limits of macOS. The kernel
is still Linux, so errno numbers stay the same, and selectors use poll instead of kqueue.
"""

import errno
import importlib
import os
import re
import resource
import selectors
import socket
import sys
import sysconfig
from contextlib import suppress

LINUX_NAMES = {
    "errno": r"ENONET|EBADFD|EREMOTEIO|ENOKEY|EKEY.*|ENOMEDIUM|ERESTART|ECOMM|EUCLEAN",
    "fcntl": r"F_[GS]ETPIPE_SZ|F_.*SEAL.*|FICLONE.*",
    "os": r"memfd_create|MFD_.*|eventfd.*|EFD_.*|timerfd_.*|pidfd_open|P_PIDFD|pipe2|splice|copy_file_range|fdatasync"
    r"|sched_[gs]et(affinity|scheduler|param)|SCHED_(BATCH|IDLE)|unshare|setns|CLONE_.*|.*xattr|[gs]etres[ug]id"
    r"|O_(TMPFILE|PATH|DIRECT|NOATIME)|posix_f(allocate|advise)|getrandom",
    "resource": r"prlimit|RUSAGE_THREAD",
    "select": r"epoll|EPOLL.*|POLLRDHUP",
    "selectors": r"EpollSelector",
    "signal": r"SIGRTM.*|SIGPWR|SIGPOLL|pidfd_send_signal|sigtimedwait|sigwaitinfo",
    "socket": r"SOCK_(NONBLOCK|CLOEXEC)|TCP_(INFO|CORK|QUICKACK|KEEPIDLE|USER_TIMEOUT|CONGESTION|SYNCNT)"
    r"|MSG_(ERRQUEUE|MORE|FASTOPEN)|[AP]F_PACKET|SO_(MARK|PEERCRED|PRIORITY|DOMAIN|PROTOCOL)|IP(V6)?_RECVERR",
    "time": r"CLOCK_(BOOTTIME|TAI)",
}
LINUX_FILES = re.compile(r"/(proc|sys|dev/shm|dev/full|dev/net)(/|$)")
LINUX_PROGRAMS = re.compile(
    r"(/usr/s?bin/)?(apt-get|busybox|chrt|dpkg|flock|ip|ldd|nft|nproc|nsenter|setpriv|setsid|sha256sum|timeout|unshare)"
    r"|/bin/(true|false)"
)
PORTABLE_OPTIONS = {
    socket.SOL_SOCKET: {socket.SO_KEEPALIVE, socket.SO_LINGER, socket.SO_RCVBUF, socket.SO_SNDBUF}
    | {socket.SO_REUSEADDR, socket.SO_REUSEPORT},
    socket.IPPROTO_TCP: {socket.TCP_NODELAY, socket.TCP_KEEPCNT, socket.TCP_KEEPINTVL, socket.TCP_MAXSEG},
    socket.IPPROTO_IPV6: {socket.IPV6_V6ONLY},
}
DEFAULT_FILES = 256
MAX_FILES = 10240


def _load_system_modules() -> None:
    """Import the modules that would otherwise look for the libraries of a real Mac."""
    sysconfig.get_config_vars()
    for name in ("ctypes.util", "urllib.request", "uuid"):
        importlib.import_module(name)
    with suppress(ImportError):  # some tests start a Python without meshkit's dependencies
        importlib.import_module("scapy.consts").LINUX = False


def _remove_names() -> None:
    for module_name, pattern in LINUX_NAMES.items():
        module = importlib.import_module(module_name)
        for name in filter(re.compile(pattern).fullmatch, dir(module)):
            delattr(module, name)
            with suppress(AttributeError, ValueError):
                module.__all__.remove(name)
    selectors.DefaultSelector = selectors.PollSelector
    if hasattr(os, "process_cpu_count"):  # needs sched_getaffinity
        os.process_cpu_count = os.cpu_count
    for name in ("shutil", "tempfile"):  # these modules choose their system calls at import
        importlib.reload(importlib.import_module(name))


def _hide_files(event: str, arguments: tuple) -> None:
    is_file = event in {"open", "os.listdir", "os.scandir"} and LINUX_FILES.match(str(arguments[0]))
    is_program = event == "subprocess.Popen" and LINUX_PROGRAMS.fullmatch(str(arguments[0]))
    if is_file or is_program:
        raise FileNotFoundError(errno.ENOENT, "macOS has no such file", str(arguments[0]))


def _restrict_socket_options() -> None:
    set_option = socket.socket.setsockopt

    def set_portable_option(endpoint: socket.socket, level: int, option: int, *value: object) -> None:
        assert option in PORTABLE_OPTIONS.get(level, ()), f"option {option} of level {level} differs on macOS"
        set_option(endpoint, level, option, *value)

    socket.socket.setsockopt = set_portable_option


def _limit_files() -> None:
    get_limit = resource.getrlimit
    set_limit = resource.setrlimit
    _, hard = get_limit(resource.RLIMIT_NOFILE)

    def get_macos_limit(kind: int) -> tuple[int, int]:
        return (get_limit(kind)[0], sys.maxsize) if kind == resource.RLIMIT_NOFILE else get_limit(kind)

    def set_macos_limit(kind: int, limits: tuple[int, int]) -> None:
        if kind == resource.RLIMIT_NOFILE:
            if limits[0] > MAX_FILES:
                raise ValueError("current limit exceeds maximum limit")
            limits = (min(limits[0], hard), hard)
        set_limit(kind, limits)

    set_limit(resource.RLIMIT_NOFILE, (DEFAULT_FILES, hard))
    resource.getrlimit = get_macos_limit
    resource.setrlimit = set_macos_limit


if sys.platform == "linux":
    _load_system_modules()
    _remove_names()
    _restrict_socket_options()
    _limit_files()
    sys.addaudithook(_hide_files)
    sys.platform = "darwin"
