"""The content of the files and folders that a sweep's arguments name, so that an edited input makes another study."""

import hashlib
import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

FILES_MAX = 100_000


def named_contents(arguments: Any, output: Path) -> dict[str, str]:
    """Return a hash per file that a path or a string among the arguments names, itself or through its folder.

    Hidden files, bytecode and the output folder do not count. Raises ValueError for too many files.
    """
    hashes: dict[str, str] = {}
    for name in dict.fromkeys(_names(arguments)):
        for path in _files(name, output.resolve()):
            if len(hashes) == FILES_MAX:
                raise ValueError(f"the folder {name} in the grid has more than {FILES_MAX:,} files; name only the input of the study")
            with open(path, "rb") as file:
                hashes[path] = hashlib.file_digest(file, "blake2b").hexdigest()
    return hashes


def _names(value: Any) -> Iterator[str]:
    if isinstance(value, Path) or (isinstance(value, str) and value.strip("./")):
        yield str(value)
    elif isinstance(value, Mapping) or type(value) in (list, tuple):
        for item in value.values() if isinstance(value, Mapping) else value:
            yield from _names(item)


def _files(name: str, output: Path) -> Iterator[str]:
    if os.path.isfile(name):
        yield name
    for folder, folders, files in os.walk(name) if os.path.isdir(name) and Path(name).resolve() != output else ():
        folders[:] = sorted(each for each in folders if each[0] != "." and each != "__pycache__" and Path(folder, each).resolve() != output)
        yield from filter(os.path.isfile, (os.path.join(folder, each) for each in sorted(files) if each[0] != "."))
