"""The Job kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

The apiserver generates a Job's selector and Pod labels from its name and UID.

Upstream: pkg/registry/batch/job/strategy.go.
"""

from collections.abc import Sequence
from dataclasses import replace

from kubesim.api import field, names, selectors
from kubesim.api.conditions import is_true
from kubesim.api.errors import FieldError
from kubesim.api.go.go_dump import POD_SPEC, as_struct
from kubesim.api.kinds.contract import Column, Strategy
from kubesim.api.kinds.parts.cells import SELECTOR_COLUMN, TEMPLATE_COLUMNS
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import empty_status, get_in, keep_all_but_status, keep_status, map_spec
from kubesim.api.kinds.parts.job_spec import INDEXED, SUCCESS_POLICY, default_job_spec, job_selector_errors, job_spec_errors
from kubesim.api.kinds.parts.job_status import job_status_errors
from kubesim.api.kinds.parts.metadata import IMMUTABLE, immutable_errors, metadata_errors, metadata_update_errors
from kubesim.api.kinds.parts.table import human_duration
from kubesim.api.kinds.parts.workload import selector_matches_template_errors
from kubesim.api.meta import with_metadata, without_keys
from kubesim.api.release import Release
from kubesim.kernel.time import SECOND, parse_time
from kubesim.types import Object

CONTROLLER_UID, JOB_NAME = "batch.kubernetes.io/controller-uid", "batch.kubernetes.io/job-name"


def _default(job: Object) -> Object:
    defaulted = map_spec(job, default_job_spec)
    labels = get_in(defaulted, "spec", "template", "metadata", "labels")
    if labels and not defaulted["metadata"].get("labels"):
        return with_metadata(defaulted, labels=labels)
    return defaulted


def _prepare_create(job: Object) -> Object:
    """Generate the Job's selector, unless ``manualSelector`` is set."""
    prepared = empty_status(job)
    return prepared if get_in(job, "spec", "manualSelector") else _with_selector(prepared)


def _with_selector(job: Object) -> Object:
    """Add the generated labels and selector. Values that the user set are kept, and validated later."""
    spec = job["spec"]
    template = spec.get("template") or {}
    metadata = template.get("metadata") or {}
    generated = _generated_labels(job)
    own_labels = metadata.get("labels") or {}
    labels = own_labels | without_keys(generated, *own_labels)
    label_selector = spec.get("selector") or {}
    match_labels = {CONTROLLER_UID: generated[CONTROLLER_UID], **(label_selector.get("matchLabels") or {})}
    job_labels = job["metadata"].get("labels")
    # ``_default``, like upstream, gives a Job without labels the very dict of its template, which the ``is`` test detects.
    # Upstream then adds the generated labels to that shared map, so the Job gets them too.
    if not job_labels or job_labels is metadata.get("labels"):
        job = with_metadata(job, labels=labels)
    return {
        **job,
        "spec": {
            **spec,
            "selector": {**label_selector, "matchLabels": match_labels},
            "template": {**template, "metadata": {**metadata, "labels": labels}},
        },
    }


def _generated_labels(job: Object) -> dict[str, str]:
    uid, name = job["metadata"].get("uid", ""), job["metadata"].get("name", "")
    return {"controller-uid": uid, "job-name": name, CONTROLLER_UID: uid, JOB_NAME: name}


def _without_shared_labels(job: Object) -> Object:
    """Return the Job to use for metadata validation.

    If its labels are the template's own dict, they were only defaulted. They are then left out, so that only the template reports errors.
    """
    labels = job["metadata"].get("labels")
    if not labels or labels is not get_in(job, "spec", "template", "metadata", "labels"):
        return job
    return with_metadata(job, labels=None)


def _generated_selector_errors(job: Object) -> list[FieldError]:
    """Return errors for labels or a selector that differ from the generated ones."""
    spec = job["spec"]
    if spec.get("manualSelector") or spec.get("selector") is None:
        return []
    generated = _generated_labels(job)
    labels = get_in(spec, "template", "metadata", "labels") or {}
    errs: list[FieldError] = []
    for key, value in generated.items():
        path = f"spec.template.metadata.labels[{key}]"
        if key not in labels:
            errs.append(field.required(path, f"must be '{value}'"))
        elif labels[key] != value:
            errs.append(field.invalid(path, dict(sorted(labels.items())), f"must be '{value}'"))
    if not _selects(spec["selector"], generated):
        errs.append(field.invalid("spec.selector", spec["selector"], "`selector` not auto-generated"))
    return errs


def _selects(selector_: Object, labels: dict[str, str]) -> bool:
    """Return whether the LabelSelector ``selector_`` matches ``labels``. A malformed selector counts as a match."""
    try:
        return selectors.from_object(selector_).matches(labels)
    except ValueError:  # reported by another check
        return True


def _hostname_errors(job: Object) -> list[FieldError]:
    """Validate that the name of an Indexed Job gives valid Pod hostnames."""
    name, completions = job["metadata"].get("name", ""), job["spec"].get("completions") or 0
    longest = f"{name}-{completions - 1}"  # the hostname of the last index; check_dns_label returns its problems, if any
    if job["spec"].get("completionMode") != INDEXED or completions <= 0 or not names.check_dns_label(longest):
        return []
    return [field.invalid("metadata.name", name, f"will not able to create pod with invalid DNS label: {longest}")]


def _validate(job: Object) -> Sequence[FieldError]:
    errs = metadata_errors(_without_shared_labels(job)) + _generated_selector_errors(job)
    return errs + _spec_errors(job["spec"]) + _hostname_errors(job)


def _spec_errors(spec: Object) -> list[FieldError]:
    errs = job_spec_errors(spec, "spec")
    selector_errs = job_selector_errors(spec, "spec")
    return errs + (selector_errs or selector_matches_template_errors(spec.get("selector"), spec.get("template") or {}, "spec.template"))


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    errs = metadata_update_errors(new, old)
    after, before = new["spec"], old["spec"]
    if after is before:
        return errs
    errs += _spec_errors(after)  # ValidateJobSpecUpdate validates the whole spec again
    errs += _completions_errors(after, before)
    errs += immutable_errors(after.get("selector"), before.get("selector"), "spec.selector")
    errs += _template_update_errors(new, old)
    for name, struct in _IMMUTABLE_FIELDS.items():
        errs += immutable_errors(after.get(name), before.get(name), f"spec.{name}", struct)
    return errs


_IMMUTABLE_FIELDS = {  # spec field -> the Go type as which an error prints its value, if it is a struct
    "completionMode": "",
    "podFailurePolicy": "io.k8s.api.batch.v1.PodFailurePolicy",
    "backoffLimitPerIndex": "",
    "managedBy": "",
    "successPolicy": SUCCESS_POLICY,
}


def _validate_status(new: Object, old: Object) -> Sequence[FieldError]:
    return metadata_update_errors(new, old) + job_status_errors(new, old)


def _completions_errors(after: Object, before: Object) -> list[FieldError]:
    """Validate a change of ``completions``, which only an Indexed Job allows, and only together with ``parallelism``."""
    count = after.get("completions")
    path = "spec.completions"
    if after.get("completionMode") != INDEXED:
        return immutable_errors(count, before.get("completions"), path)
    if count is None or count == before.get("completions") or count == after.get("parallelism"):
        return []
    return [field.invalid(path, count, "can only be modified in tandem with spec.parallelism")]


_SCHEDULING_FIELDS = ("nodeSelector", "tolerations", "schedulingGates")


def _template_update_errors(new: Object, old: Object) -> list[FieldError]:
    """Reject template changes, except to scheduling directives and resources while the Job is suspended without Pods."""
    after, before = new["spec"].get("template") or {}, old["spec"].get("template") or {}
    if after is before or after == before:
        return []
    status = old.get("status") or {}
    is_unstarted_or_suspended = not status.get("startTime") or is_true(old, "Suspended")
    if not old["spec"].get("suspend") or not is_unstarted_or_suspended or status.get("active"):
        metadata, spec = after.get("metadata") or {}, after.get("spec") or {}
        error_value = {**{key: metadata[key] for key in ("labels", "annotations") if metadata.get(key)}, "Spec": as_struct(spec, POD_SPEC)}
        return [field.invalid("spec.template", error_value, IMMUTABLE)]
    spec = after.get("spec") or {}
    if _immutable_part(spec) == _immutable_part(before.get("spec") or {}):
        return []
    return [field.invalid("spec.template.spec", as_struct(spec, POD_SPEC), IMMUTABLE)]


def _immutable_part(spec: Object) -> Object:
    """Return the part of a Pod spec that is immutable even in a suspended Job."""
    immutable_fields = without_keys(spec, *_SCHEDULING_FIELDS)
    immutable_fields["affinity"] = without_keys(spec.get("affinity") or {}, "nodeAffinity")
    for name in ("containers", "initContainers"):
        immutable_fields[name] = [{**container, "resources": None} for container in spec.get(name) or ()]
    return immutable_fields


def _status_cell(job: Object, now_ns: int) -> str:
    """Return the first condition that is true, or Running. An unfinished Job that is being deleted shows Terminating."""
    if job["metadata"].get("deletionTimestamp") and not is_true(job, "Complete") and not is_true(job, "Failed"):
        return "Terminating"
    condition_types = ("Complete", "Failed", "Suspended", "FailureTarget", "SuccessCriteriaMet")
    return next((condition_type for condition_type in condition_types if is_true(job, condition_type)), "Running")


def _completions_cell(job: Object, now_ns: int) -> str:
    succeeded, completions = get_in(job, "status", "succeeded") or 0, get_in(job, "spec", "completions")
    if completions is not None:
        return f"{succeeded}/{completions}"
    parallelism = get_in(job, "spec", "parallelism") or 0
    return f"{succeeded}/1 of {parallelism}" if parallelism > 1 else f"{succeeded}/1"


def _duration_cell(job: Object, now_ns: int) -> str:
    start, end = get_in(job, "status", "startTime"), get_in(job, "status", "completionTime")
    if not start:
        return ""
    return human_duration(((parse_time(end) if end else now_ns) - parse_time(start)) // SECOND)


STRATEGY = Strategy(
    default=_default,
    prepare_create=_prepare_create,
    prepare_update=keep_status,
    prepare_status=keep_all_but_status,
    validate=_validate,
    validate_update=_validate_update,
    validate_status=_validate_status,
    columns=(
        NAME,
        Column("Status", _status_cell),
        Column("Completions", _completions_cell),
        Column("Duration", _duration_cell),
        AGE,
        *TEMPLATE_COLUMNS,
        SELECTOR_COLUMN,
    ),
    selectable_fields={"status.successful": lambda job: str(get_in(job, "status", "succeeded") or 0)},
)


def _container_resources(job: Object) -> list[Object | None]:
    spec = get_in(job, "spec", "template", "spec") or {}
    return [container.get("resources") for name in ("containers", "initContainers") for container in spec.get(name) or ()]


def _validate_update_with_fixed_resources(new: Object, old: Object) -> Sequence[FieldError]:
    return STRATEGY.validate_update(new, old) or immutable_errors(_container_resources(new), _container_resources(old), "spec.template")


def strategy_in(release: Release) -> Strategy:
    if release.allows("MutablePodResourcesForSuspendedJobs"):
        return STRATEGY
    return replace(STRATEGY, validate_update=_validate_update_with_fixed_resources)
