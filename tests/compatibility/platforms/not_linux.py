"""Remove Linux-only features from this process. The macOS and Windows simulations both start with this."""

import ctypes
import errno
import multiprocessing.context
import os
import resource
import select
import selectors
import signal
import socket
import sys
import sysconfig
import time
from fnmatch import filter as matching

LINUX_PATHS = ("/proc/", "/sys/", "/dev/full/", "/dev/shm/", "/dev/net/")


def remove(module, patterns):
    """Remove the names that match one of these shell patterns."""
    for pattern in patterns.split():
        for name in matching(list(vars(module)), pattern):
            delattr(module, name)
            if name in getattr(module, "__all__", ()):
                module.__all__.remove(name)


def _is_hidden(path):
    return isinstance(path, str | os.PathLike) and f"{os.fspath(path)}/".startswith(LINUX_PATHS)


def _hiding(function):
    def call(path, *arguments, **options):
        return function("/no/such/path" if _is_hidden(path) else path, *arguments, **options)

    for supported in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
        if function in supported:
            supported.add(call)
    return call


def _audit(event, arguments):
    if event in {"open", "os.listdir", "os.scandir"} and _is_hidden(arguments[0]):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), arguments[0])
    if event == "ctypes.dlsym" and arguments[1] in {"prctl", "tgkill", "memfd_create"}:
        raise AttributeError(f"{arguments[1]}: symbol not found")


sysconfig.get_config_vars()  # The name of their file depends on sys.platform, which the simulations change.
ctypes.CDLL(None)  # So does how ctypes loads libraries.
remove(
    os, "fdatasync sched_[gs]et* eventfd* EFD_* pipe2 waitid pidfd_* memfd_* posix_fa* POSIX_FADV_* O_DIRECT O_TMPFILE"
)
remove(select, "epoll EPOLL* POLLRDHUP")
remove(resource, "prlimit RUSAGE_THREAD")
remove(signal, "SIGRT* SIGPWR sigtimedwait sigwaitinfo pidfd_*")
remove(socket, "TCP_KEEPIDLE TCP_USER_TIMEOUT TCP_QUICKACK TCP_CORK TCP_INFO SO_PEERCRED")
remove(time, "CLOCK_BOOTTIME pthread_getcpuclockid")
remove(errno, "EUCLEAN")
os.stat, os.access, os.readlink = map(_hiding, (os.stat, os.access, os.readlink))
sys.addaudithook(_audit)
selectors.DefaultSelector = selectors.PollSelector
remove(selectors, "EpollSelector")
# Unlike set_start_method(), this still lets a program choose.
multiprocessing.context._default_context._default_context = multiprocessing.get_context("spawn")  # noqa: SLF001
