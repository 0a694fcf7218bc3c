"""Runs a command with other files at fixed paths, in a user and mount namespace of its own. That needs no privileges, but Linux's consent.

This file runs as a script without site-packages, so that it starts at once: ``mounts.py SECRETS HOSTS COMMAND...``. The folder ``SECRETS``
becomes /var/run/secrets, and the file ``HOSTS`` /etc/hosts; either may be empty. No file outside the namespace changes.
"""

import ctypes
import os
import sys

CLONE_NEWNS, CLONE_NEWUSER = 0x20000, 0x10000000
MS_BIND_RECURSIVELY = 0x1000 | 0x4000
_libc = ctypes.CDLL(None, use_errno=True)


def _check(result: int, what: str) -> None:
    if result:
        sys.exit(f"{what}: {os.strerror(ctypes.get_errno())}")


def _enter_namespace() -> None:
    maps = {"setgroups": "deny", "uid_map": f"{os.geteuid()} {os.geteuid()} 1", "gid_map": f"{os.getegid()} {os.getegid()} 1"}
    _check(_libc.unshare(CLONE_NEWUSER | CLONE_NEWNS), "unshare")
    for name, text in maps.items():
        with open(f"/proc/self/{name}", "w") as file:
            file.write(text)


def _bind(source: str, target: str) -> None:
    _check(_libc.mount(os.fsencode(source), os.fsencode(target), None, MS_BIND_RECURSIVELY, None), f"mount {target}")


def _mount_secrets(secrets: str) -> None:
    """Cover /run with a writable folder that has the same entries, since the mount point may not exist."""
    run = os.path.realpath("/var/run")
    covered = f"/proc/self/fd/{os.open(run, os.O_RDONLY)}"
    sources = {name: f"{covered}/{name}" for name in os.listdir(run)} | {"secrets": f"/proc/self/fd/{os.open(secrets, os.O_RDONLY)}/."}
    _check(_libc.mount(b"tmpfs", os.fsencode(run), b"tmpfs", 0, None), f"mount {run}")
    for name, source in sources.items():
        target = f"{run}/{name}"
        if os.path.islink(source):
            os.symlink(os.readlink(source), target)
            continue
        if os.path.isdir(source):
            os.mkdir(target)
        else:
            open(target, "w").close()
        _bind(source, target)


def main(secrets: str, hosts: str, *command: str) -> None:
    """Mount the files, and replace this process with the command, if there is one."""
    _enter_namespace()
    if hosts:
        _bind(hosts, "/etc/hosts")
    if secrets:
        _mount_secrets(secrets)
    if command:
        try:
            os.execvp(command[0], command)
        except OSError as error:
            sys.exit(f"{command[0]}: {error.strerror}")


if __name__ == "__main__":
    main(*sys.argv[1:])
