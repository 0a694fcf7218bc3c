"""Runs ``go build`` for ``kubesim go build``, and links in the virtual clock: Go files that let kubesim control the program's time.

The files are added to each main package through Go's ``-overlay`` flag, so the user's source tree stays unchanged.
"""

import json
import re
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

from kubesim.types import Object

CLOCK_SOURCES = ("kubesim_calls.go", "kubesim_clock.go", "kubesim_clock_amd64.s", "kubesim_timers.go")
PLATFORM = "linux/amd64"
LINKNAME_CHECK_VERSION = (1, 23)  # from this version on, the linker needs a flag to let a package name the runtime's symbols


class Unsupported(Exception):
    """Why a program cannot get the virtual clock."""


def build(arguments: Sequence[str], warn: Callable[[str], object]) -> int:
    """Run ``go build`` and return its exit status. If the clock cannot be added, build without it and warn. Raises OSError."""
    with tempfile.TemporaryDirectory(prefix="kubesim-") as folder:
        try:
            command = ["go", "build", *_arguments_with_clock([*arguments], Path(folder))]
            result = subprocess.run(command, stderr=subprocess.PIPE, text=True, check=False)
            if result.returncode:
                raise Unsupported(f"it does not compile with this Go version or package: {result.stderr.strip()}")
        except Unsupported as reason:
            status = subprocess.run(["go", "build", *arguments], check=False).returncode
            if status == 0:
                warn(f"the program is built without the virtual clock, because {reason}")
            return status
    sys.stderr.write(result.stderr)
    return 0


def _arguments_with_clock(arguments: list[str], folder: Path) -> list[str]:
    """Return the arguments of ``go build`` that add the clock, and write their overlay file to ``folder``. Raises Unsupported."""
    directory = _pop_flag(arguments, "C")
    chdir_flag = ["-C", directory] if directory else []  # go wants this flag before all others
    settings = json.loads(_run_go("env", *chdir_flag, "-json", "GOOS", "GOARCH", "GOVERSION", "GOFLAGS"))
    if (platform := f"{settings['GOOS']}/{settings['GOARCH']}") != PLATFORM:
        raise Unsupported(f"it exists for {PLATFORM} only, and the target is {platform}")
    default_flags = shlex.split(settings["GOFLAGS"])
    output = _pop_flag(arguments, "o")
    packages = _main_packages([*chdir_flag, *arguments])
    overlay = _user_overlay(_pop_flag(arguments, "overlay") or _pop_flag(default_flags, "overlay"), directory)
    overlay |= {str(Path(each["Dir"], name)): str(Path(__file__).with_name(name)) for each in packages for name in CLOCK_SOURCES}
    if packages[0]["ImportPath"] == "command-line-arguments":  # the user named .go files instead of a package
        output = output or Path(next(each for each in arguments if each.endswith(".go"))).stem
        arguments = _replace_files_with_package(arguments, packages[0], overlay)
    (folder / "overlay.json").write_text(json.dumps({"Replace": overlay}))
    linker_flags = _pop_flag(arguments, "ldflags") or _pop_flag(default_flags, "ldflags")
    if _version(settings["GOVERSION"]) >= LINKNAME_CHECK_VERSION:
        linker_flags = f"{linker_flags} -checklinkname=0".strip()
    return [*chdir_flag, *(["-o", output] if output else []), f"-overlay={folder / 'overlay.json'}", f"-ldflags={linker_flags}", *arguments]


def _main_packages(arguments: Sequence[str]) -> list[Object]:
    """Return what ``go list`` reports about the main packages that the arguments name. Raises Unsupported."""
    chdir_length = 2 if arguments[:1] == ["-C"] else 0
    text = _run_go("list", *arguments[:chdir_length], "-json=Name,Dir,ImportPath,GoFiles,CgoFiles", *arguments[chdir_length:])
    listed: list[Object] = json.loads("[" + text.replace("}\n{", "},{") + "]")  # go prints JSON objects one after another, not an array
    packages = [each for each in listed if each["Name"] == "main"]
    if not packages:
        raise Unsupported("no main package is named")
    if any(each.get("CgoFiles") for each in packages):
        raise Unsupported("the main package uses cgo, which rules out Go assembly; move that code to another package")
    return packages


def _replace_files_with_package(arguments: list[str], package: Object, overlay: dict[str, str]) -> list[str]:
    """A list of files cannot include assembly. Name their directory instead, and hide its other files in ``overlay``."""
    for path in Path(package["Dir"]).glob("*.go"):
        if path.name not in package["GoFiles"]:
            overlay[str(path)] = ""
    return [*(each for each in arguments if not each.endswith(".go")), package["Dir"]]


def _user_overlay(path: str, directory: str) -> dict[str, str]:
    """Return the file replacements in the user's own ``-overlay`` file, if there is one."""
    return dict(json.loads(Path(directory, path).read_text()).get("Replace") or {}) if path else {}


def _pop_flag(arguments: list[str], name: str) -> str:
    """Remove a flag, spelled with one or two dashes and with ``=`` or a space. Return its last value."""
    value, index = "", 0
    while index < len(arguments):
        flag, equals, given = arguments[index].partition("=")
        if flag in (f"-{name}", f"--{name}") and (equals or index + 1 < len(arguments)):
            del arguments[index]
            value = given if equals else arguments.pop(index)
        else:
            index += 1
    return value


def _version(text: str) -> tuple[int, ...]:
    """Return the (major, minor) of a version such as "go1.23.4". An unknown format counts as a recent version."""
    found = re.search(r"go(\d+)\.(\d+)", text)
    return (int(found[1]), int(found[2])) if found else LINKNAME_CHECK_VERSION


def _run_go(*arguments: str) -> str:
    result = subprocess.run(["go", *arguments], capture_output=True, text=True, check=False)
    if result.returncode:
        raise Unsupported(f"go {arguments[0]} failed: {result.stderr.strip()}")
    return result.stdout
