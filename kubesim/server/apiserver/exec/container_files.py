"""The files and environment variables that ``kubectl exec`` sees in a simulated container. They are computed from the Pod's spec.

There are a few files in /etc, the mounted volumes, and the files that earlier commands wrote. ConfigMap, Secret, projected and downward API
volumes show their current content, and an emptyDir shows what the simulated containers write to it. A file that a command writes to a
volume lasts as long as the Pod; any other lasts until the container restarts.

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

FileKey = tuple[str, str, str]  # (Pod UID, "volume/NAME" or a container ID, the path within that volume or container)
WRITTEN_BYTES_MAX = 64 << 20
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
DIRECTORIES = ("/bin", "/dev", "/etc", "/home", "/proc", "/root", "/run", "/tmp", "/usr", "/var")
WRITABLE_VOLUME_TYPES = frozenset(("emptyDir", "ephemeral", "hostPath", "persistentVolumeClaim"))
CONTAINER_LISTS = ("initContainers", "containers", "ephemeralContainers")
_MAP_KEY_PATH = re.compile(r"metadata\.(labels|annotations)\['(.+)'\]")


class WrittenFiles:
    """The files that commands have written, in all containers of a server."""

    def __init__(self, pod_exists: Callable[[str], bool]) -> None:
        self.files: dict[FileKey, bytes | None] = {}  # None marks a removed file
        self._pod_exists = pod_exists  # takes a Pod's UID

    def put(self, key: FileKey, data: bytes | None) -> bool:
        """Store a file, after dropping those of deleted Pods. Return False if it would exceed ``WRITTEN_BYTES_MAX``."""
        for uid in {uid for uid, _, _ in self.files}:
            if not self._pod_exists(uid):
                self.files = {file_key: content for file_key, content in self.files.items() if file_key[0] != uid}
        other_bytes = sum(len(content or b"") for file_key, content in self.files.items() if file_key != key)
        if other_bytes + len(data or b"") > WRITTEN_BYTES_MAX:
            return False
        self.files[key] = data
        return True


class ContainerFiles:
    """The files of one container by absolute path. Reads are O(files of the container)."""

    def __init__(self, server: ApiServer, kubelets: Kubelets, written: WrittenFiles, pod: Object, container: str) -> None:
        self._server = server
        self._kubelets = kubelets
        self._written = written
        self.pod = pod
        self.container = next(each for group in CONTAINER_LISTS for each in pod["spec"].get(group) or () if each["name"] == container)
        statuses = (pod.get("status") or {}).get("containerStatuses") or ()
        self._container_id = next((each.get("containerID", "") for each in statuses if each["name"] == container), "")
        self._volumes = {each["name"]: each for each in pod["spec"].get("volumes") or ()}

    def all(self) -> dict[str, bytes]:
        """Return the content of every file, by absolute path."""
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
            sub_path = (mount.get("subPath") or "").strip("/")
            for path, data in self._volume_files(self._volumes.get(mount["name"], {}), root):
                if not sub_path:
                    found[posixpath.join(root, path)] = data
                elif path == sub_path:
                    found[root] = data
                elif path.startswith(f"{sub_path}/"):
                    found[posixpath.join(root, path[len(sub_path) + 1 :])] = data
        for key, written in self._written.files.items():
            path = self._visible_path(key)
            if path and written is None:
                found.pop(path, None)
            elif path and written is not None:
                found[path] = written
        return found

    def directories(self, files: Mapping[str, bytes]) -> set[str]:
        """Return the path of every directory, given the result of ``all``."""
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
            if path.startswith(f"{root}/") and (mount.get("readOnly") or not volume.keys() & WRITABLE_VOLUME_TYPES):
                return "Read-only file system"
        return "" if self._written.put(self._file_key(path), data) else "No space left on device"

    def _file_key(self, path: str) -> FileKey:
        uid = self.pod["metadata"]["uid"]
        location = locate(self.container, path, tuple(self._volumes))  # (volume name, path within it), if the path is in a volume
        return (uid, f"volume/{location[0]}", location[1]) if location else (uid, self._container_id, path)

    def _visible_path(self, key: FileKey) -> str:
        """Return the path at which this container sees a written file, or "" if it does not see it."""
        uid, volume_or_container, path = key
        if uid != self.pod["metadata"]["uid"]:
            return ""
        if volume_or_container == self._container_id:
            return path
        for mount in self.container.get("volumeMounts") or ():
            sub_path = (mount.get("subPath") or "").strip("/")
            if volume_or_container == f"volume/{mount['name']}" and (not sub_path or path.startswith(f"{sub_path}/")):
                return posixpath.join(posixpath.normpath(mount["mountPath"]), path[len(sub_path) :].lstrip("/"))
        return ""

    def _volume_files(self, volume: Object, root: str) -> Iterator[tuple[str, bytes]]:
        """Yield (relative path, content) for each file of a volume. ``root``, its mount path, is not used."""
        if "emptyDir" in volume:
            metadata = self.pod["metadata"]
            empty_dirs = self._kubelets.worker(metadata["namespace"], metadata["name"]).empty_dirs or EmptyDirs()
            for path in empty_dirs.paths(volume["name"]):
                lines = empty_dirs.file(volume["name"], path).read(self._server.kernel.now_ns)
                yield path, "".join(f"{line.text}\n" for line in lines).encode()
        for source in (volume, *((volume.get("projected") or {}).get("sources") or ())):
            yield from self._source_files(source)

    def _source_files(self, source: Object) -> Iterator[tuple[str, bytes]]:
        for kind, name_field in (("configMap", "name"), ("secret", "secretName")):
            if kind in source:
                reference = source[kind]
                data = self._read_data(kind, reference.get(name_field) or reference.get("name", ""))
                items = reference.get("items") or [{"key": key, "path": key} for key in sorted(data)]
                yield from ((item["path"], data[item["key"]]) for item in items if item["key"] in data)
        for item in (source.get("downwardAPI") or {}).get("items") or ():
            yield item["path"], self._downward_value(item).encode()

    def _read_data(self, kind: str, name: str) -> dict[str, bytes]:
        """Return the decoded data of a ConfigMap or Secret. ``kind`` is "configMap" or "secret"."""
        resource = "configmaps" if kind == "configMap" else "secrets"
        obj = self._server.peek(resource, self.pod["metadata"]["namespace"], name) or {}
        base64_data = {**(obj.get("binaryData") or {}), **((obj.get("data") or {}) if kind == "secret" else {})}
        text_data = (obj.get("data") or {}) if kind == "configMap" else {}
        return {
            **{key: value.encode() for key, value in text_data.items()},
            **{key: base64.b64decode(value) for key, value in base64_data.items()},
        }

    def _downward_value(self, source: Object) -> str:
        """The value of a fieldRef or a resourceFieldRef."""
        if "fieldRef" in source:
            return self._field_value(source["fieldRef"]["fieldPath"])
        reference = source["resourceFieldRef"]
        group, _, name = reference["resource"].partition(".")
        amount = ((self.container.get("resources") or {}).get(group) or {}).get(name, "0")
        return str(-(-quantity.milli_value(amount) // quantity.milli_value(reference.get("divisor") or "1")))  # rounded up

    def _field_value(self, path: str) -> str:
        pod, status = self.pod, self.pod.get("status") or {}
        map_key = _MAP_KEY_PATH.fullmatch(path)
        if map_key:
            return str((pod["metadata"].get(map_key[1]) or {}).get(map_key[2], ""))
        section, _, name = path.partition(".")
        value = {"metadata": pod["metadata"], "spec": pod["spec"], "status": status}.get(section, {}).get(name, "")
        return "\n".join(f'{key}="{text}"' for key, text in sorted(value.items())) if isinstance(value, dict) else str(value)

    def environment(self) -> dict[str, str]:
        """The environment variables, with references to earlier ones expanded."""
        found = {"PATH": PATH, "HOSTNAME": self.pod["spec"].get("hostname") or self.pod["metadata"]["name"]}
        for source in self.container.get("envFrom") or ():
            for kind in ("configMap", "secret"):
                if f"{kind}Ref" in source:
                    data = self._read_data(kind, source[f"{kind}Ref"].get("name", ""))
                    found |= {source.get("prefix", "") + key: value.decode("utf-8", "replace") for key, value in data.items()}
        for variable in self.container.get("env") or ():
            value_from = variable.get("valueFrom") or {}
            if not value_from:
                text = variable.get("value", "")
                found[variable["name"]] = expand(text, found)
            elif "fieldRef" in value_from or "resourceFieldRef" in value_from:
                found[variable["name"]] = self._downward_value(value_from)
            for kind in ("configMap", "secret"):
                if f"{kind}KeyRef" in value_from:
                    reference = value_from[f"{kind}KeyRef"]
                    data = self._read_data(kind, reference.get("name", ""))
                    if reference["key"] in data:
                        found[variable["name"]] = data[reference["key"]].decode("utf-8", "replace")
        return found
