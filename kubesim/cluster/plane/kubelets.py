"""Build a cluster's simulated kubelets from its configuration, with the CSI plugin that mounts their volumes."""

from dataclasses import replace

from kubesim.client.contract import Link
from kubesim.client.informer import InformerFactory
from kubesim.cluster.config import ClusterConfig
from kubesim.kernel.loop import Kernel
from kubesim.kubelet.adoption import AdoptingAgent
from kubesim.kubelet.config import KubeletConfig, VolumePlugin
from kubesim.kubelet.interfaces.csi import CsiPlugin
from kubesim.kubelet.interfaces.trust_bundles import TrustBundlePlugin
from kubesim.kubelet.kubelets import Kubelets
from kubesim.kubelet.saved import model_hash
from kubesim.snapshot.model import Snapshot


def make_kubelets(config: ClusterConfig, kernel: Kernel, link: Link) -> Kubelets:
    """Return a ``Kubelets`` that uses the API client ``link``. It is not started and has no nodes yet."""
    factory = InformerFactory(link)
    csi = CsiPlugin(kernel, factory, lambda node: kubelets.nodes.get(node))  # noqa: PLW0108 - kubelets is bound below
    # A dump has no trust bundles, although its Pods found theirs.
    has_bundles = config.release.has("ClusterTrustBundle") and config.snapshot is None
    plugins: dict[str, VolumePlugin] = {**csi.plugins, "projected": TrustBundlePlugin(factory if has_bundles else None)}
    settings = config.kubelet or KubeletConfig()
    version = config.release.git_version if settings.version == KubeletConfig.version else settings.version
    plugins |= settings.volume_plugins
    settings = replace(settings, model=config.model or settings.model, volume_plugins=plugins, version=version)
    kubelets = Kubelets(kernel, link, settings, factory)
    kubelets.reachability_listeners.append(csi.on_reachability)
    kubelets.existing_images = config.images or ()
    kubelets.resizes_pod_resources = config.release.allows("InPlacePodLevelResourcesVerticalScaling")
    if config.release.has("UnknownProbePortIsNamed"):
        kubelets.unknown_port_error = 'port "{}" not found'
    kubelets.resizes_preempt = config.release.has("InPlacePodVerticalScalingSchedulerPreemption")
    return kubelets


def adopt_nodes(kubelets: Kubelets, snapshot: Snapshot) -> None:
    """Start a kubelet for each node of a dump or a saved cluster. The informers must have listed its objects."""
    if snapshot.kinds is not None:  # it comes from a real cluster
        from kubesim.snapshot.start_ups import DumpedStartUps

        kubelets.behaviour_overrides.append(snapshot.derived(DumpedStartUps))
    draws = snapshot.draws.get("pods")
    if draws and snapshot.draws.get("model") != model_hash(kubelets.model):
        draws = {uid: {**entry, "exits": {}} for uid, entry in draws.items()}
    # ``held`` has the uids of the objects that must stay as they were dumped.
    kubelets.adopt_nodes(
        snapshot.held,
        snapshot.down_nodes,
        is_dump=snapshot.has_dumped_nodes,
        disconnected=snapshot.disconnected_nodes,
        saved_draws=draws,
    )
    for name, conditions in snapshot.simulated_pressure.items():
        if isinstance(agent := kubelets.nodes.get(name), AdoptingAgent):
            agent.adopt_pressure(conditions)
