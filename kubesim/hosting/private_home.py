"""A ``HOME`` for the child processes of a hosted program, in which ``~/.kube/config`` leads to the simulated cluster.

Everything else in it is a link to the entry of that name in the user's home. So a change of a file, or within a folder, reaches the
user's home at once. What a process creates or renames at the top is carried over later. A removal there is never repeated, since a link
may also be missing because something has cleaned the temporary folder.
"""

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

    def update_links(self) -> None:
        """Link the entries that are new in the user's home, and drop the links to those that are gone."""
        with suppress(OSError):  # an account may have no home
            wanted = set(os.listdir(self._users_home))
            present = set(os.listdir(self._path))
            for name in wanted - present:
                (self._path / name).symlink_to(self._users_home / name)
            for name in present - wanted:
                if _target_of(self._path / name) == self._users_home / name:
                    (self._path / name).unlink()

    def environment(self, variables: dict[str, str]) -> dict[str, str]:
        """Return ``variables`` with this folder as ``HOME``."""
        # Go's build cache is keyed by the paths of the modules, so `go run` would compile them again for each new home.
        go_path = self._users_home / "go"
        defaults = {"GOPATH": str(go_path)} if (go_path / "pkg" / "mod").is_dir() else {}
        return {**defaults, **variables, "HOME": str(self._path)}

    def carry_over(self) -> None:
        """Repeat in the user's home what the processes have created or renamed at the top of this folder."""
        _carry_over(self._path, self._users_home)


def _target_of(path: Path) -> Path | None:
    return path.readlink() if path.is_symlink() else None


def _carry_over(private_home: Path, users_home: Path) -> None:
    _repeat_renames(private_home, users_home)  # first, since a new file may have taken the former name
    for entry in [*private_home.iterdir()]:
        destination = users_home / entry.name
        if entry.name != DEFAULT_KUBECONFIG.parent.name and _target_of(entry) != destination:
            with suppress(OSError):  # the user's home may be read-only
                _move(entry, destination)


def _repeat_renames(private_home: Path, users_home: Path) -> None:
    """Rename each entry of the user's home whose link has been renamed."""
    set_aside = {}  # in two steps, since one entry may get the former name of another
    for link in [*private_home.iterdir()]:
        original = _target_of(link)
        if original and original.parent == users_home and _target_of(private_home / original.name) != original:
            with suppress(OSError):
                set_aside[link.name] = original.rename(users_home / f"{link.name}.{private_home.name}")
                link.unlink()
    for name, entry in set_aside.items():
        with suppress(OSError):  # if a folder has that name, the entry keeps its interim one
            entry.replace(users_home / name)


def _move(entry: Path, destination: Path) -> None:
    """Move a new entry at the top of a private home to the top of the user's."""
    target = _target_of(entry)
    if target and target.is_relative_to(entry.parent):  # as after `ln -s ~/a ~/b`. The link must outlast the private home
        entry.unlink()
        entry.symlink_to(destination.parent / target.relative_to(entry.parent))
    if entry.is_dir(follow_symlinks=False) and destination.is_dir():
        shutil.copytree(entry, destination, symlinks=True, dirs_exist_ok=True)
        shutil.rmtree(entry)
    else:
        entry.move(destination)


def _remove(private_home: Path, users_home: Path, pid: int) -> None:
    if os.getpid() == pid:  # a forked child leaves the folder to its parent
        with suppress(OSError):
            _carry_over(private_home, users_home)
        shutil.rmtree(private_home, ignore_errors=True)
