"""Simulate macOS in every Python process that has this directory on its PYTHONPATH:

    PYTHONPATH=$PWD/tests/compatibility/platforms/macos make test

The kernel and all other programs are still those of Linux.
"""

import errno
import fcntl
import os
import sys
from importlib.machinery import SourceFileLoader
from types import ModuleType

not_linux = ModuleType("not_linux")
SourceFileLoader("not_linux", os.path.join(os.path.dirname(__file__), "../not_linux.py")).exec_module(not_linux)


def _fcntl(descriptor, command, *arguments, real=fcntl.fcntl, sync=os.fsync):
    return sync(descriptor) if command == fcntl.F_FULLFSYNC else real(descriptor, command, *arguments)


def _audit(event, arguments):
    if event in {"socket.bind", "socket.connect"}:
        match arguments[1]:
            case str(path) if len(path) >= 104:
                raise OSError("AF_UNIX path too long")
            case (str(host), _) if host.startswith("127.") and host != "127.0.0.1":
                raise OSError(errno.EADDRNOTAVAIL, "Can't assign requested address")


sys.platform = "darwin"
sys.addaudithook(_audit)
not_linux.remove(fcntl, "F_?ETPIPE_SZ F_OFD_*")
fcntl.F_FULLFSYNC = 51
fcntl.fcntl = _fcntl
# urllib imports this on macOS.
sys.modules["_scproxy"] = ModuleType("_scproxy")
vars(sys.modules["_scproxy"]).update(_get_proxies=dict, _get_proxy_settings=lambda: {"exclude_simple": False})
# Its Linux build does not load under another platform name. It is optional for the packages that use it.
sys.modules["psutil"] = None
