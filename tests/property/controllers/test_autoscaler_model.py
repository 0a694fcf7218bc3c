"""While the demand changes, a HorizontalPodAutoscaler follows the documented formula, its stabilization window and its policy."""

from fractions import Fraction
from math import ceil

import pytest

from kubesim import Cluster
from kubesim.kernel.time import SECOND
from kubesim.observe.listener import WriteListener
from kubesim.testing import builders
from kubesim.testing.generate.choices import OneOf
from tests.property.controllers.templates import with_drawn_template
from tests.property.seeded import drawing, for_seeds

REPLICAS_MAX, PERIOD_SECONDS = 7, 60
# Each asks for 100 millicores a Pod.
TARGET = OneOf({"type": "Utilization", "averageUtilization": 50}, {"type": "AverageValue", "averageValue": "100m"})
METRIC = OneOf(
    {"type": "Resource", "resource": {"name": "cpu", "target": TARGET}},
    {"type": "ContainerResource", "containerResource": {"name": "cpu", "container": "main", "target": TARGET}},
)
RULES = {"stabilizationWindowSeconds": OneOf(0, 120), "policies": [{"type": "Pods", "value": OneOf(1, 2), "periodSeconds": PERIOD_SECONDS}]}


def sizes_towards(millicores, replicas, step):
    """Yield each new size, until the usage is within a tenth of the target. Without a policy, the first recommendation stands."""
    wanted = min(ceil(millicores / 100), REPLICAS_MAX)
    while replicas != wanted and abs(Fraction(millicores, 100 * replicas) - 1) > Fraction(1, 10):
        if step:
            replicas = min(max(wanted, replicas - step), replicas + step)
            yield replicas
        while not step and replicas != wanted:
            replicas = min(wanted, max(2 * replicas, 4))
            yield replicas


def deployment_for(metric, draw):
    """The containers that the metric reads request 200m together. A sidecar counts for the whole Pod, and an init container does not."""
    deployment = with_drawn_template(builders.deployment("web", 1, cpu="200m"), draw)
    spec = deployment["spec"]["template"]["spec"]
    main, *others = [*spec["containers"], *(each for each in spec.get("initContainers", ()) if "restartPolicy" in each)]
    for container in others:
        container["resources"] = {"requests": {"cpu": "50m"}}
    if metric["type"] == "Resource":
        main["resources"]["requests"]["cpu"] = f"{200 - 50 * len(others)}m"
    return deployment


@pytest.mark.sampled(1 / 2)
@for_seeds(20)
def test_an_autoscaler_scales_when_and_as_far_as_in_the_model(seed):
    draw = drawing(seed)
    cluster, scalings = Cluster(nodes=1, seed=seed), []
    options = draw(OneOf({}, *[{"behavior": {"scaleUp": RULES, "scaleDown": RULES}}] * 2))
    metric = draw(METRIC)
    cluster.apply(deployment_for(metric, draw), builders.autoscaler("web", REPLICAS_MAX, metrics=[metric], **options))
    cluster.set_demand("Deployment", "web", cpu="100m")

    def note_scaling(time_ns, request, deployment, revision):
        if request.subresource == "scale":
            scalings.append((time_ns / SECOND, deployment["spec"]["replicas"]))

    cluster.run_for("10m").apiserver.audit.append(WriteListener(note_scaling, "deployments.apps"))
    for _ in range(6):
        replicas = cluster.get("Deployment", "web")["spec"]["replicas"]
        # A utilization has whole percents, so 2 millicores a Pod are the smallest step beyond the tolerance.
        at_the_tolerance = OneOf(*(replicas * each for each in (88, 90, 110, 112)))
        millicores = draw(OneOf(50, 150, 212, 350, 425, 570, 900, *[at_the_tolerance] * 4))
        is_up = millicores > 100 * replicas
        window, step = (0 if is_up else 300), None
        if options:
            rules = options["behavior"]["scaleUp" if is_up else "scaleDown"]
            window, step = rules["stabilizationWindowSeconds"], rules["policies"][0]["value"]
        due = cluster.kernel.now_ns / SECOND + window
        scalings.clear()
        cluster.set_demand("Deployment", "web", cpu=f"{millicores}m")
        cluster.run_for("15m")
        assert [size for _, size in scalings] == list(sizes_towards(millicores, replicas, step)), (options, replicas, millicores)
        for time, _ in scalings:
            assert due - 15 <= time <= due + 30, (options, replicas, millicores)  # it is evaluated every 15 s
            due = time + (PERIOD_SECONDS if step else 0)
