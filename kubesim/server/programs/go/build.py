"""``go build`` with the virtual clock: an overlay adds its files to each main package, so the source tree stays unchanged."""

import json
import re
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

from kubesim.types import Object

SOURCES = ("kubesim_calls.go", "kubesim_clock.go", "kubesim_clock_amd64.s", "kubesim_timers.go")
PLATFORM = "linux/amd64"
CHECKED_LINKNAMES = (1, 23)  # from this version on, the linker needs a flag to let a package name the runtime's symbols


class Unsupported(Exception):
    """Why a program cannot get the virtual clock."""


def build(arguments: Sequence[str], warn: Callable[[str], object]) -> int:
    """Run ``go build`` and return its exit status. If the clock cannot be added, build without it and warn. Raises OSError."""
    with tempfile.TemporaryDirectory(prefix="kubesim-") as folder:
        try:
            command = ["go", "build", *_with_clock([*arguments], Path(folder))]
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


def _with_clock(arguments: list[str], folder: Path) -> list[str]:
    directory = _pop_flag(arguments, "C")
    first = ["-C", directory] if directory else []  # go wants this flag before all others
    settings = json.loads(_go("env", *first, "-json", "GOOS", "GOARCH", "GOVERSION", "GOFLAGS"))
    if (platform := f"{settings['GOOS']}/{settings['GOARCH']}") != PLATFORM:
        raise Unsupported(f"it exists for {PLATFORM} only, and the target is {platform}")
    defaults = shlex.split(settings["GOFLAGS"])
    output = _pop_flag(arguments, "o")
    packages = _main_packages([*first, *arguments])
    overlay = _user_overlay(_pop_flag(arguments, "overlay") or _pop_flag(defaults, "overlay"), directory)
    overlay |= {str(Path(each["Dir"], name)): str(Path(__file__).with_name(name)) for each in packages for name in SOURCES}
    if packages[0]["ImportPath"] == "command-line-arguments":
        output = output or Path(next(each for each in arguments if each.endswith(".go"))).stem
        arguments = _as_package(arguments, packages[0], overlay)
    (folder / "overlay.json").write_text(json.dumps({"Replace": overlay}))
    linker_flags = _pop_flag(arguments, "ldflags") or _pop_flag(defaults, "ldflags")
    if _version(settings["GOVERSION"]) >= CHECKED_LINKNAMES:
        linker_flags = f"{linker_flags} -checklinkname=0".strip()
    return [*first, *(["-o", output] if output else []), f"-overlay={folder / 'overlay.json'}", f"-ldflags={linker_flags}", *arguments]


def _main_packages(arguments: Sequence[str]) -> list[Object]:
    split = 2 if arguments[:1] == ["-C"] else 0
    text = _go("list", *arguments[:split], "-json=Name,Dir,ImportPath,GoFiles,CgoFiles", *arguments[split:])
    listed: list[Object] = json.loads("[" + text.replace("}\n{", "},{") + "]")
    packages = [each for each in listed if each["Name"] == "main"]
    if not packages:
        raise Unsupported("no main package is named")
    if any(each.get("CgoFiles") for each in packages):
        raise Unsupported("the main package uses cgo, which rules out Go assembly; move that code to another package")
    return packages


def _as_package(arguments: list[str], package: Object, overlay: dict[str, str]) -> list[str]:
    """A list of files cannot include assembly. Name their directory instead, and hide its other files in ``overlay``."""
    for path in Path(package["Dir"]).glob("*.go"):
        if path.name not in package["GoFiles"]:
            overlay[str(path)] = ""
    return [*(each for each in arguments if not each.endswith(".go")), package["Dir"]]


def _user_overlay(path: str, directory: str) -> dict[str, str]:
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
    found = re.search(r"go(\d+)\.(\d+)", text)
    return (int(found[1]), int(found[2])) if found else CHECKED_LINKNAMES


def _go(*arguments: str) -> str:
    result = subprocess.run(["go", *arguments], capture_output=True, text=True, check=False)
    if result.returncode:
        raise Unsupported(f"go {arguments[0]} failed: {result.stderr.strip()}")
    return result.stdout
