"""Runs ``go build`` and ``go test`` with the virtual clock: a file of the runtime and two packages that let kubesim control the time.

They are added through Go's ``-overlay`` flag, with a file that imports them, so the toolchain and the source tree stay unchanged.
"""

import json
import os
import re
import shlex
import subprocess
import sys
import tempfile
import zlib
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from kubesim._base.filesystem import cache_folder
from kubesim.types import Object

SOURCE_MODULE = "kubesim.dev/overlay"  # as in go.mod
CLOCK_FOLDER = "_kubesimclock"  # with the underscore, ./... does not match it
PLATFORMS = ("linux/amd64", "linux/arm64", "darwin/arm64")
LINKNAME_CHECK_VERSION = (1, 23)  # from this version on, the linker needs a flag to let a package name the runtime's symbols
# By file of the runtime: a pattern and its replacement. nanotime calls the virtual clock, and each form of time.now gets another name.
RENAME_NOW = r"//go:linkname time_now time\.now\nfunc time_now\(", "func kubesimRealNow("
RUNTIME_EDITS = {
    "time_nofake.go": (r"return nanotime1\(\)", "return kubesimNanotime()"),
    "timestub.go": RENAME_NOW,
    "timeasm.go": RENAME_NOW,
    "time_linux_amd64.s": (r"TEXT time·now\b", "TEXT runtime·kubesimRealNow"),
}


class GoCommand(NamedTuple):
    """A command line of ``go``, and its environment."""

    arguments: list[str]
    env: dict[str, str]


class Unsupported(Exception):
    """Why a program cannot get the virtual clock."""


def build(arguments: Sequence[str], warn: Callable[[str], object]) -> int:
    """Run ``go build`` and return its exit status. If the clock cannot be added, build without it and warn. Raises OSError."""
    with tempfile.TemporaryDirectory(prefix="kubesim-") as folder:
        try:
            command = build_command([*arguments], Path(folder))
            result = subprocess.run(command.arguments, env=command.env, stderr=subprocess.PIPE, text=True, check=False)
            if result.returncode and not _is_error_in_source(result.stderr):
                raise Unsupported(f"it does not compile with this Go version or package: {result.stderr.strip()}")
        except Unsupported as reason:
            status = subprocess.run(["go", "build", *arguments], check=False).returncode
            if status == 0:
                warn(f"the program is built without the virtual clock, because {reason}")
            return status
    sys.stderr.write(result.stderr)
    return result.returncode


def _is_error_in_source(output: str) -> bool:
    """Whether a build has failed only for the user's own code, so that one without the clock would fail too."""
    is_about_clock = re.search(r"kubesim_?clock|^# runtime$", output, re.MULTILINE)
    return re.search(r"\.go:\d+:\d+: ", output) is not None and not is_about_clock


def build_command(arguments: list[str], folder: Path) -> GoCommand:
    """Return the ``go build`` that adds the clock to each main package, and write its overlay to ``folder``. Raises Unsupported."""
    command = _ClockCommand(arguments, folder)
    packages = [package for package in _list_packages(command.chdir_flag, arguments) if package["Name"] == "main"]
    if not packages:
        raise Unsupported("no main package is named")
    for package in packages:
        command.import_clock(package, "main", "kubesim_clock.go")
    return command.finish("build")


def go_test_command(arguments: list[str], selection: Sequence[str], folder: Path) -> GoCommand:
    """As ``build_command``, for ``go test``. ``selection`` has those of the arguments that select the packages."""
    command = _ClockCommand(arguments, folder)
    packages = [package for package in _list_packages(command.chdir_flag, selection) if _test_package(package)]
    if not packages:
        raise Unsupported("no package with tests is named")
    for package in packages:
        command.import_clock(package, _test_package(package), "kubesim_clock_test.go")
    return command.finish("test")


class _ClockCommand:
    """A command line of ``go`` that is being rewritten. It changes ``arguments`` in place. Each method may raise Unsupported."""

    def __init__(self, arguments: list[str], folder: Path) -> None:
        self._arguments = arguments
        self._folder = folder
        directory = _pop_flag(arguments, "C")
        self.chdir_flag = ["-C", directory] if directory else []  # go wants this flag before all others
        names = ("GOOS", "GOARCH", "GOVERSION", "GOFLAGS", "GOROOT", "GOMODCACHE")
        self._settings = json.loads(_run_go("env", *self.chdir_flag, "-json", *names))
        if (platform := f"{self._settings['GOOS']}/{self._settings['GOARCH']}") not in PLATFORMS:
            raise Unsupported(f"it exists for {', '.join(PLATFORMS)} only, and the target is {platform}")
        self._default_flags = shlex.split(self._settings["GOFLAGS"])
        self._output = _pop_flag(arguments, "o")
        self._overlay = _user_overlay(self._take_flag("overlay"), directory)

    def _take_flag(self, name: str) -> str:
        """Remove a flag from the command line, and return its value there, or else that in GOFLAGS."""
        return _pop_flag(self._arguments, name) or _pop_flag(self._default_flags, name)

    def import_clock(self, package: Object, package_name: str, file_name: str) -> None:
        """Add a file that imports the clock to the folder of a package."""
        source = f'package {package_name}\n\nimport _ "{_add_clock(package, self._overlay, self._folder)}"\n'
        _add_file(self._overlay, Path(package["Dir"], file_name), source, self._folder)
        if package["ImportPath"] == "command-line-arguments":  # the user named .go files instead of a package
            last = max(index for index, each in enumerate(self._arguments) if each.endswith(".go"))
            self._arguments.insert(last + 1, str(Path(self._arguments[last]).with_name(file_name)))

    def finish(self, verb: str) -> GoCommand:
        """Add the clock to the runtime, write the overlay, and return the command."""
        go = "go"
        env = dict(os.environ)
        root = Path(self._settings["GOROOT"])
        if self._settings["GOMODCACHE"] and root.is_relative_to(self._settings["GOMODCACHE"]):
            root = _link_to(root)
            go = str(root / "bin/go")
            env |= {"GOROOT": str(root), "GOTOOLCHAIN": "local"}
        _edit_runtime(root / "src/runtime", self._overlay, self._folder)
        overlay_path = self._folder / "overlay.json"
        overlay_path.write_text(json.dumps({"Replace": self._overlay}))
        linker_flags = self._take_flag("ldflags")
        if _version(self._settings["GOVERSION"]) >= LINKNAME_CHECK_VERSION:
            linker_flags = f"{linker_flags} -checklinkname=0".strip()
        output_flag = ["-o", self._output] if self._output else []
        flags = [*self.chdir_flag, *output_flag, f"-overlay={overlay_path}", f"-ldflags={linker_flags}"]
        return GoCommand([go, verb, *flags, *self._arguments], env)


def _link_to(toolchain: Path) -> Path:
    """Return a second path of a downloaded toolchain, since go refuses an overlay beneath GOMODCACHE. Stack traces show it."""
    link = cache_folder() / f"go-{zlib.crc32(bytes(toolchain)):08x}"
    link.parent.mkdir(parents=True, exist_ok=True)
    with suppress(FileExistsError):
        link.symlink_to(toolchain)
    return link


def _edit_runtime(runtime: Path, overlay: dict[str, str], folder: Path) -> None:
    """Add the clock to the runtime. Raises Unsupported."""
    for name, (pattern, replacement) in RUNTIME_EDITS.items():
        text, count = re.subn(pattern, replacement, (runtime / name).read_text("utf-8") if (runtime / name).exists() else "")
        if count != 1 or str(runtime / name) in overlay:
            raise Unsupported(f"runtime/{name} of this Go version is not as expected, or is replaced by another overlay")
        _add_file(overlay, runtime / name, text, folder)
    _add_file(overlay, runtime / "kubesim_clock.go", (Path(__file__).parent / "runtime/clock.go").read_text(), folder)


def _list_packages(chdir_flag: Sequence[str], arguments: Sequence[str]) -> list[Object]:
    """Return what ``go list`` reports about the packages that the arguments name. Raises Unsupported."""
    text = _run_go("list", *chdir_flag, "-json=Name,Dir,ImportPath,Module,TestGoFiles,XTestGoFiles", *arguments)
    return list(json.loads("[" + text.replace("}\n{", "},{") + "]"))  # go prints JSON objects one after another, not an array


def _test_package(package: Object) -> str:
    """Return the name of the Go package that has the tests, or "" if there are none."""
    if package.get("TestGoFiles"):
        return str(package["Name"])
    return f"{package['Name']}_test" if package.get("XTestGoFiles") else ""


def _add_clock(package: Object, overlay: dict[str, str], folder: Path) -> str:
    """Add the clock's packages to the module of ``package``, and return the path to import. Raises Unsupported."""
    module = package.get("Module") or json.loads(_run_go("list", "-C", package["Dir"], "-e", "-json=Module", ".")).get("Module")
    if not module or not module.get("Dir"):
        raise Unsupported("it is in no module; run go mod init")
    here, path = Path(__file__).parent, f"{module['Path']}/{CLOCK_FOLDER}"
    for source in (*here.glob("clock/*.go"), *here.glob("early/*.go")):
        _add_file(
            overlay, Path(module["Dir"], CLOCK_FOLDER, source.relative_to(here)), source.read_text().replace(SOURCE_MODULE, path), folder
        )
    return f"{path}/clock"


def _add_file(overlay: dict[str, str], path: Path, text: str, folder: Path) -> None:
    if str(path) not in overlay:
        overlay[str(path)] = str(folder / f"{len(overlay)}{path.suffix}")
        Path(overlay[str(path)]).write_text(text, "utf-8")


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
