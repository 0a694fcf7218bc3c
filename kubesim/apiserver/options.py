"""Parses and validates a request's query parameters, with upstream's messages. ``requests.py`` lists the resulting options.

Upstream: apimachinery/pkg/apis/meta/v1/validation and apiserver/pkg/endpoints/handlers.
"""

from collections.abc import Mapping
from typing import Any

from kubesim.api import field
from kubesim.api.errors import FieldError, bad_request, invalid

Options = dict[str, Any]
MANAGER_BYTES_MAX = 128
VALIDATIONS = ("", "Ignore", "Strict", "Warn")
OPTION_KINDS = {"create": "CreateOptions", "update": "UpdateOptions", "patch": "PatchOptions"}
LIST_PARAMETERS = ("labelSelector", "fieldSelector", "limit", "continue", "resourceVersion", "resourceVersionMatch")
DELETE_PARAMETERS = ("gracePeriodSeconds", "propagationPolicy", "orphanDependents")
_FALSE = ("false", "0", "", "False", "FALSE", "f", "F")
INT64_MAX = 2**63 - 1


def is_true(text: str | None) -> bool:
    """Whether a query value means true, which is anything but an absent or empty value or a spelling of "false" or "0"."""
    return text is not None and text not in _FALSE


def integer(text: str) -> int:
    """Parse an integer parameter. Raises ApiError 400 with Go's message."""
    digits = text[1:] if text[:1] in ("-", "+") else text
    if not (digits.isascii() and digits.isdecimal()):
        raise bad_request(f"strconv.ParseInt: parsing {field.quote(text)}: invalid syntax")
    if not -INT64_MAX - 1 <= int(text) <= INT64_MAX:
        raise bad_request(f"strconv.ParseInt: parsing {field.quote(text)}: value out of range")
    return int(text)


def manager_of(user_agent: str) -> str:
    """The default field manager of a client: the program name in its User-Agent."""
    name = user_agent.partition("/")[0]
    return "".join(letter for letter in name if letter.isprintable())[:MANAGER_BYTES_MAX] or "unknown"


def write_options(verb: str, query: Mapping[str, str], user_agent: str = "", patch_type: str = "") -> Options:
    """The options of a create, update or patch. Raises ApiError 422 (400 for a bad boolean)."""
    options: Options = {"defaultManager": manager_of(user_agent)}
    errors: list[FieldError] = []
    force = query.get("force")
    if verb == "patch" and patch_type != "apply" and force is not None:
        errors.append(field.forbidden("force", "may not be specified for non-apply patch"))
    manager = query.get("fieldManager", "")
    if patch_type == "apply" and not manager:
        errors.append(field.required("fieldManager", "is required for apply patch"))
    errors += _manager_errors(manager)
    dry_run = query.get("dryRun")
    if dry_run and dry_run != "All":
        errors.append(field.not_supported("dryRun", [dry_run], ("All",)))
    validation = query.get("fieldValidation", "")
    if validation and validation not in VALIDATIONS:
        errors.append(field.not_supported("fieldValidation", validation, VALIDATIONS))
    if errors:
        raise invalid(OPTION_KINDS[verb], "", errors, "meta.k8s.io")
    if manager:
        options["fieldManager"] = manager
    if dry_run:
        options["dryRun"] = True
    if validation:
        options["fieldValidation"] = validation
    if is_true(force):
        options["force"] = True
    return options


def _manager_errors(manager: str) -> list[FieldError]:
    if len(manager.encode()) > MANAGER_BYTES_MAX:
        return [field.too_long("fieldManager", MANAGER_BYTES_MAX)]
    position = 0  # in bytes, as Go counts
    for letter in manager:
        if not letter.isprintable():
            return [field.invalid("fieldManager", manager, f"invalid character U+{ord(letter):04X} (at position {position})")]
        position += len(letter.encode())
    return []


def list_options(query: Mapping[str, str]) -> Options:
    """The options of a list or deletecollection. Raises ApiError 400 if ``limit`` or ``timeoutSeconds`` is not a number."""
    options: Options = {name: query[name] for name in LIST_PARAMETERS if query.get(name)}
    for name in ("limit", "timeoutSeconds"):
        if query.get(name):
            number = integer(query[name])
            if name in options:  # ``timeoutSeconds`` is only validated
                options[name] = number
    return options


def delete_options(query: Mapping[str, str], body: Mapping[str, Any]) -> Options:
    """The options of a delete: those of its body, or of its query when it has none. Raises ApiError 400 or 422."""
    if body:
        options = {name: value for name, value in body.items() if name not in ("kind", "apiVersion", "dryRun") and value is not None}
        dry_run = body.get("dryRun")
    else:
        options = {name: query[name] for name in DELETE_PARAMETERS if query.get(name)}
        if "gracePeriodSeconds" in options:
            options["gracePeriodSeconds"] = integer(options["gracePeriodSeconds"])
        if "orphanDependents" in options:
            options["orphanDependents"] = is_true(options["orphanDependents"])
        dry_run = [query["dryRun"]] if query.get("dryRun") else None
    if dry_run and dry_run != ["All"]:
        raise invalid("DeleteOptions", "", [field.not_supported("dryRun", dry_run, ("All",))], "meta.k8s.io")
    if dry_run or query.get("dryRun") == "All":
        options["dryRun"] = True
    return options
