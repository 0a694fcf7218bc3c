"""The controllers of kube-controller-manager: one file each, found by name, run by ``runner.ControllerManager``.

A module (or package) of this folder that exports a factory ``CONTROLLER`` is a controller. ``all_controllers`` makes one of each.
"""

import importlib
import pkgutil
from functools import cache
from typing import Any

from kubesim.controllers.contract import Controller


@cache
def _factories(for_clients: bool, for_cloud: bool) -> list[Any]:
    modules = [importlib.import_module(f"{__name__}.{name}") for name in sorted(found.name for found in pkgutil.iter_modules(__path__))]
    factories = [module.CONTROLLER for module in modules if hasattr(module, "CONTROLLER")]
    return [each for each in factories if (for_clients or not each.is_for_clients) and (for_cloud or not each.is_for_cloud)]


def all_controllers(for_clients: bool = False, for_cloud: bool = False) -> list[Controller]:
    """Make every controller of this folder, in the order of their module names. Raises ValueError when two have one name.

    ``for_clients``: with those that only write what clients outside can see; ``for_cloud``: with those of a cloud.
    """
    controllers: list[Controller] = [factory() for factory in _factories(for_clients, for_cloud)]
    names = [controller.name for controller in controllers]
    if len(set(names)) < len(names):
        raise ValueError(f"two controllers have one name: {names}")
    return controllers
