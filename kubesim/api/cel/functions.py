"""All CEL functions and methods: the standard ones, cel-go's string, list and optional extensions, and the Kubernetes libraries.

Each module registers its functions in ``table`` on import.

Upstream: cel-spec langdef.md, cel-go ext, apiserver/pkg/cel/library.
"""

from kubesim.api.cel import authorizer, conversions, formats, lists, network, operators, printing, texts, times, versions
from kubesim.api.cel.table import FUNCTIONS, METHODS

MODULES = (operators, conversions, texts, printing, formats, lists, times, versions, network, authorizer)  # imported to register them

__all__ = ["FUNCTIONS", "METHODS", "MODULES"]
