"""Encode objects as YAML in the style of sigs.k8s.io/yaml, for API responses and kubeconfigs.

Keys are sorted, and a string is double-quoted if it would otherwise be read as another type, such as a number or a boolean.
"""

import re
from typing import Any

import yaml


class _Dumper(yaml.CSafeDumper):
    pass


def _represent_string(dumper: Any, value: str) -> yaml.Node:
    if "\n" in value:
        return dumper.represent_scalar("tag:yaml.org,2002:str", value, style="|")
    as_unquoted = (True, False)  # PyYAML's ``implicit`` argument: (the scalar is plain, the scalar is quoted)
    is_read_as_string = dumper.resolve(yaml.ScalarNode, value, as_unquoted) == "tag:yaml.org,2002:str" and not _NUMBER.fullmatch(value)
    return dumper.represent_scalar("tag:yaml.org,2002:str", value, style=None if is_read_as_string and value not in _ALWAYS_QUOTED else '"')


# What Go parses as a number. This includes forms that PyYAML takes for strings, such as 1e3, 0o17 and 089.
_NUMBER = re.compile(r"[-+]?(?:(?:\.[0-9][0-9_]*|[0-9][0-9_]*(?:\.[0-9_]*)?)(?:[eE][-+]?[0-9]+)?|0[oOxXbB][0-9a-fA-F_]+)")
_ALWAYS_QUOTED = frozenset(("y", "Y", "n", "N", "=", "<<"))  # YAML 1.1's one-letter booleans, its value key and its merge key
_Dumper.add_representer(str, _represent_string)
_Dumper.add_multi_representer(dict, _Dumper.represent_dict)
_Dumper.add_multi_representer(list, _Dumper.represent_list)
_Dumper.ignore_aliases = lambda self, data: True  # type: ignore[method-assign]


def dump(value: Any) -> bytes:
    """The YAML text of a JSON-shaped value.

    >>> dump({"b": "1", "a": None})
    b'a: null\\nb: "1"\\n'
    """
    return yaml.dump(value, Dumper=_Dumper, default_flow_style=False, allow_unicode=True).encode()
