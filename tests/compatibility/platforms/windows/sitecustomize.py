"""Simulate Windows in every Python process that has this directory on its PYTHONPATH.

It removes the modules, functions and constants that Windows lacks, and imitates its select(), rename() and event loop.
Paths, the console and the kernel are still those of Linux.
"""

import asyncio
import errno
import os
import select
import signal
import socket
import stat
import sys
import time
from importlib import import_module
from importlib.machinery import SourceFileLoader
from types import ModuleType

# These have their own implementation on Windows. Here they keep private copies of what they need.
for _name in (
    "subprocess",
    "shutil",
    "multiprocessing.connection",
    "multiprocessing.util",
    "multiprocessing.popen_fork",
    "multiprocessing.resource_tracker",
):
    _user = import_module(_name)
    for _module in (os, signal):
        _copy = ModuleType(_module.__name__)
        vars(_copy).update(vars(_module))
        setattr(_user, _module.__name__, _copy)

not_linux = ModuleType("not_linux")
SourceFileLoader("not_linux", os.path.join(os.path.dirname(__file__), "../not_linux.py")).exec_module(not_linux)


def _select(reading, writing, failing, *timeout, real=select.select):
    files = [*reading, *writing, *failing]
    if not files:
        raise OSError(10022, "An invalid argument was supplied")
    if not all(stat.S_ISSOCK(os.fstat(file if isinstance(file, int) else file.fileno()).st_mode) for file in files):
        raise OSError(10038, "An operation was attempted on something that is not a socket")
    return real(reading, writing, failing, *timeout)


def _rename(source, target, real=os.rename):
    if os.path.exists(target):
        raise FileExistsError(errno.EEXIST, "Cannot create a file when that file already exists", target)
    real(source, target)


def _open(path, *arguments, real=os.open, **options):
    if os.path.isdir(path):
        raise PermissionError(errno.EACCES, "Permission denied", path)
    return real(path, *arguments, **options)


def _refusing_sockets(real):
    def call(descriptor, argument):
        if stat.S_ISSOCK(os.fstat(descriptor).st_mode):
            raise OSError(errno.EBADF, "Bad file descriptor")
        return real(descriptor, argument)

    return call


def _not_implemented(*arguments):
    raise NotImplementedError


# Not "win32", for which libraries would load the DLLs of Windows.
sys.platform = "simulated-windows"
sys.modules.update(dict.fromkeys(("fcntl", "resource", "termios", "pty", "tty", "pwd", "grp", "readline", "uvloop")))
sys.modules["psutil"] = None  # It refuses this platform, and redis-py imports it through OpenTelemetry's SDK.
socket.socketpair.__defaults__ = (socket.AF_UNIX, socket.SOCK_STREAM, 0)
not_linux.remove(
    os,
    "fork* register_at_fork pread* pwrite* readv writev get*[ug]id getpgrp setsid setpg* killpg "
    "tc[gs]etpgrp *chown fchmod *statvfs sysconf uname getloadavg nice mkfifo openpty lockf sync wait wait[34] WNOHANG "
    "O_CLOEXEC O_NONBLOCK O_NOCTTY O_DIRECTORY O_NOFOLLOW O_*SYNC ctermid",
)
not_linux.remove(
    signal,
    "SIGHUP SIGQUIT SIGKILL SIGUSR? SIGCHLD SIGPIPE SIG*ALRM SIGPROF SIGSTOP SIGCONT SIGTSTP SIGTT* SIGWINCH SIGBUS "
    "SIGTRAP SIGSYS SIGX* SIG_*BLOCK SIG_SETMASK pthread_* alarm pause ?etitimer ITIMER_* sigwait siginterrupt",
)
not_linux.remove(select, "poll POLL* PIPE_BUF")
not_linux.remove(socket, "AF_UNIX MSG_DONTWAIT MSG_NOSIGNAL SO_REUSEPORT")
not_linux.remove(time, "clock_* CLOCK_* tzset")
select.select = _select
os.rename = _rename
os.open = _open
os.read, os.write = map(_refusing_sockets, (os.read, os.write))
for _name in ("add_reader", "add_writer", "remove_reader", "remove_writer", "add_signal_handler"):
    setattr(asyncio.SelectorEventLoop, _name, _not_implemented)
