"""The environment and filesystem of a simulated container: its volumes, /etc, and files written by earlier commands.

ConfigMap, Secret, projected and downward API volumes show their current content; an emptyDir shows what the container model writes. Files
that commands write are overlaid on their volume or container for the lifetime of the Pod.

Upstream: pkg/kubelet/kubelet_pods.go, pkg/volume/{configmap,secret,projected,downwardapi}, pkg/fieldpath.
"""

import base64
import posixpath
import re
from collections.abc import Callable, Iterator, Mapping

from kubesim.api import quantity
from kubesim.apiserver.server import ApiServer
from kubesim.kubelet.container_config import expand
from kubesim.kubelet.interfaces.volumes import EmptyDirs, locate
from kubesim.kubelet.kubelets import Kubelets
from kubesim.types import Object

Key = tuple[str, str, str]  # the Pod's uid, a volume or a container's number, the path in it
WRITTEN_BYTES_MAX = 64 << 20
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
DIRECTORIES = ("/bin", "/dev", "/etc", "/home", "/proc", "/root", "/run", "/tmp", "/usr", "/var")
WRITABLE = frozenset(("emptyDir", "ephemeral", "hostPath", "persistentVolumeClaim"))
GROUPS = ("initContainers", "containers", "ephemeralContainers")
_MAPPED = re.compile(r"metadata\.(labels|annotations)\['(.+)'\]")


class Written:
    """What commands have written, for all containers of a server. None stands for a file that was removed."""

    def __init__(self, is_there: Callable[[str], bool]) -> None:
        self.files: dict[Key, bytes | None] = {}
        self._is_there = is_there  # whether there is a Pod of this uid

    def put(self, key: Key, data: bytes | None) -> bool:
        """Store a file. Returns False if the storage limit is reached."""
        for uid in {uid for uid, _, _ in self.files}:
            if not self._is_there(uid):
                self.files = {each: value for each, value in self.files.items() if each[0] != uid}
        size = sum(len(value or b"") for each, value in self.files.items() if each != key)
        if size + len(data or b"") > WRITTEN_BYTES_MAX:
            return False
        self.files[key] = data
        return True


class Files:
    """The files of one container by absolute path. Reads are O(files of the container)."""

    def __init__(self, server: ApiServer, kubelets: Kubelets, written: Written, pod: Object, container: str) -> None:
        self._server = server
        self._kubelets = kubelets
        self._written = written
        self.pod = pod
        self.container = next(each for group in GROUPS for each in pod["spec"].get(group) or () if each["name"] == container)
        statuses = (pod.get("status") or {}).get("containerStatuses") or ()
        self._life = next((each.get("containerID", "") for each in statuses if each["name"] == container), "")
        self._volumes = {each["name"]: each for each in pod["spec"].get("volumes") or ()}

    def all(self) -> dict[str, bytes]:
        """Every file with its content."""
        metadata, status = self.pod["metadata"], self.pod.get("status") or {}
        host = self.pod["spec"].get("hostname") or metadata["name"]
        search = f"{metadata['namespace']}.svc.cluster.local svc.cluster.local cluster.local"
        texts = {
            "/etc/hostname": f"{host}\n",
            "/etc/hosts": f"# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n{status.get('podIP', '')}\t{host}\n",
            "/etc/resolv.conf": f"search {search}\noptions ndots:5\n",
        }
        found = {path: text.encode() for path, text in texts.items()}
        for mount in self.container.get("volumeMounts") or ():
            root = posixpath.normpath(mount["mountPath"])
            part = (mount.get("subPath") or "").strip("/")
            for path, data in self._of_volume(self._volumes.get(mount["name"], {}), root):
                if not part:
                    found[posixpath.join(root, path)] = data
                elif path == part:
                    found[root] = data
                elif path.startswith(f"{part}/"):
                    found[posixpath.join(root, path[len(part) + 1 :])] = data
        for key, written in self._written.files.items():
            path = self._seen_at(key)
            if path and written is None:
                found.pop(path, None)
            elif path and written is not None:
                found[path] = written
        return found

    def directories(self, files: Mapping[str, bytes]) -> set[str]:
        """Every directory."""
        found = {"/", *DIRECTORIES, *(posixpath.normpath(mount["mountPath"]) for mount in self.container.get("volumeMounts") or ())}
        for path in (*files, *found):
            while path != "/":
                path = posixpath.dirname(path)
                found.add(path)
        return found - set(files)

    def write(self, path: str, data: bytes | None) -> str:
        """Write a file, or remove it with None. Returns an error message, or ""."""
        for mount in self.container.get("volumeMounts") or ():
            root, volume = posixpath.normpath(mount["mountPath"]), self._volumes.get(mount["name"], {})
            if path.startswith(f"{root}/") and (mount.get("readOnly") or not volume.keys() & WRITABLE):
                return "Read-only file system"
        return "" if self._written.put(self._key(path), data) else "No space left on device"

    def _key(self, path: str) -> Key:
        uid = self.pod["metadata"]["uid"]
        place = locate(self.container, path, tuple(self._volumes))
        return (uid, f"volume/{place[0]}", place[1]) if place else (uid, self._life, path)

    def _seen_at(self, key: Key) -> str:
        """The path at which this container sees a written file, "" when it does not."""
        uid, place, path = key
        if uid != self.pod["metadata"]["uid"]:
            return ""
        if place == self._life:
            return path
        for mount in self.container.get("volumeMounts") or ():
            part = (mount.get("subPath") or "").strip("/")
            if place == f"volume/{mount['name']}" and (not part or path.startswith(f"{part}/")):
                return posixpath.join(posixpath.normpath(mount["mountPath"]), path[len(part) :].lstrip("/"))
        return ""

    def _of_volume(self, volume: Object, root: str) -> Iterator[tuple[str, bytes]]:
        if "emptyDir" in volume:
            metadata = self.pod["metadata"]
            volumes = self._kubelets.worker(metadata["namespace"], metadata["name"]).empty_dirs or EmptyDirs()
            for path in volumes.paths(volume["name"]):
                lines = volumes.file(volume["name"], path).read(self._server.kernel.now_ns)
                yield path, "".join(f"{line.text}\n" for line in lines).encode()
        for source in (volume, *((volume.get("projected") or {}).get("sources") or ())):
            yield from self._of_source(source)

    def _of_source(self, source: Object) -> Iterator[tuple[str, bytes]]:
        for kind, name_field in (("configMap", "name"), ("secret", "secretName")):
            if kind in source:
                chosen = source[kind]
                data = self._data(kind, chosen.get(name_field) or chosen.get("name", ""))
                items = chosen.get("items") or [{"key": key, "path": key} for key in sorted(data)]
                yield from ((item["path"], data[item["key"]]) for item in items if item["key"] in data)
        for item in (source.get("downwardAPI") or {}).get("items") or ():
            yield item["path"], self._downward(item).encode()

    def _data(self, kind: str, name: str) -> dict[str, bytes]:
        """The keys of a ConfigMap or Secret."""
        resource = "configmaps" if kind == "configMap" else "secrets"
        obj = self._server.peek(resource, self.pod["metadata"]["namespace"], name) or {}
        packed = {**(obj.get("binaryData") or {}), **((obj.get("data") or {}) if kind == "secret" else {})}
        plain = (obj.get("data") or {}) if kind == "configMap" else {}
        return {**{key: value.encode() for key, value in plain.items()}, **{key: base64.b64decode(value) for key, value in packed.items()}}

    def _downward(self, source: Object) -> str:
        """The value of a fieldRef or a resourceFieldRef."""
        if "fieldRef" in source:
            return self._field(source["fieldRef"]["fieldPath"])
        reference = source["resourceFieldRef"]
        group, _, name = reference["resource"].partition(".")
        amount = ((self.container.get("resources") or {}).get(group) or {}).get(name, "0")
        return str(-(-quantity.milli_value(amount) // quantity.milli_value(reference.get("divisor") or "1")))

    def _field(self, path: str) -> str:
        pod, status = self.pod, self.pod.get("status") or {}
        mapped = _MAPPED.fullmatch(path)
        if mapped:
            return str((pod["metadata"].get(mapped[1]) or {}).get(mapped[2], ""))
        section, _, name = path.partition(".")
        value = {"metadata": pod["metadata"], "spec": pod["spec"], "status": status}.get(section, {}).get(name, "")
        return "\n".join(f'{key}="{text}"' for key, text in sorted(value.items())) if isinstance(value, dict) else str(value)

    def environment(self) -> dict[str, str]:
        """The environment variables, with references to earlier ones expanded."""
        found = {"PATH": PATH, "HOSTNAME": self.pod["spec"].get("hostname") or self.pod["metadata"]["name"]}
        for source in self.container.get("envFrom") or ():
            for kind in ("configMap", "secret"):
                if f"{kind}Ref" in source:
                    data = self._data(kind, source[f"{kind}Ref"].get("name", ""))
                    found |= {source.get("prefix", "") + key: value.decode("utf-8", "replace") for key, value in data.items()}
        for variable in self.container.get("env") or ():
            given = variable.get("valueFrom") or {}
            if not given:
                text = variable.get("value", "")
                found[variable["name"]] = expand(text, found)
            elif "fieldRef" in given or "resourceFieldRef" in given:
                found[variable["name"]] = self._downward(given)
            for kind in ("configMap", "secret"):
                if f"{kind}KeyRef" in given:
                    reference = given[f"{kind}KeyRef"]
                    data = self._data(kind, reference.get("name", ""))
                    if reference["key"] in data:
                        found[variable["name"]] = data[reference["key"]].decode("utf-8", "replace")
        return found
