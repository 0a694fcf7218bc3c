"""A ``HOME`` for a hosted program's operating system processes. It equals the user's, except that ``~/.kube/config`` is simulated."""

import os
import shutil
import tempfile
import weakref
from contextlib import suppress
from pathlib import Path

DEFAULT_KUBECONFIG = Path(".kube", "config")


class PrivateHome:
    """A temporary folder with a link to each entry of ``users_home``, and one from ``.kube/config`` to ``kubeconfig``."""

    def __init__(self, users_home: Path, kubeconfig: str) -> None:
        self._users_home = users_home.absolute()
        self._path = Path(tempfile.mkdtemp(prefix="kubesim-home-"))
        self.close = weakref.finalize(self, _remove, self._path, self._users_home, os.getpid())
        (self._path / DEFAULT_KUBECONFIG.parent).mkdir()
        (self._path / DEFAULT_KUBECONFIG).symlink_to(kubeconfig)

    def with_variables(self, variables: dict[str, str]) -> dict[str, str]:
        """Link the entries that are new in the user's home, and return ``variables`` with those that lead here."""
        with suppress(OSError):  # an account may have no home
            for name in set(os.listdir(self._users_home)) - set(os.listdir(self._path)):
                (self._path / name).symlink_to(self._users_home / name)
        # Go's build cache is keyed by the paths of the modules, so `go run` would compile them again for each new home.
        go_path = self._users_home / "go"
        defaults = {"GOPATH": str(go_path)} if (go_path / "pkg" / "mod").is_dir() else {}
        return {**defaults, **variables, "HOME": str(self._path)}

    def move_back(self) -> None:
        """Move what the processes have created at the top of this folder to the user's home, where they meant it to be."""
        _move_back(self._path, self._users_home)


def _move_back(path: Path, users_home: Path) -> None:
    for entry in [*path.iterdir()]:
        target = users_home / entry.name
        is_our_link = entry.is_symlink() and entry.readlink() == target
        if not is_our_link and entry.name != DEFAULT_KUBECONFIG.parent.name:
            with suppress(OSError):  # the user's home may be read-only
                entry.move(target)


def _remove(path: Path, users_home: Path, pid: int) -> None:
    if os.getpid() == pid:  # a forked child leaves the folder to its parent
        with suppress(OSError):
            _move_back(path, users_home)
        shutil.rmtree(path, ignore_errors=True)
